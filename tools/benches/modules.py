"""How fast users' modules train, against a plain loop over nodes of the same modules.

    python -m tools.benches.modules --only mlp dcgan

Both sides have ten nodes, the same threads and fused Adam, and take turns round by round in one
process. The plain loop is that of `tools.benches.plain`. Neither side exchanges anything.
"""

import argparse
import itertools
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from statistics import median

import numpy as np
import torch
from PIL import Image
from torch import nn

from p2pgan.config.run import RunConfig
from p2pgan.config.training import EngineConfig
from p2pgan.pixels import to_float
from p2pgan.run.own_code.loading import admit
from p2pgan.run.prepare import prepare
from p2pgan.sim.parallel.workers import WorkerPool, trainees
from tools.benches.plain import PlainNode

NODES = 10


def mlp(
    activation: Callable[[], nn.Module] = lambda: nn.LeakyReLU(0.2),
) -> tuple[nn.Module, nn.Module]:
    """The layers of `mlp-digits`."""

    def layers(*widths: int) -> list[nn.Module]:
        pairs = [(nn.Linear(*ends), activation()) for ends in itertools.pairwise(widths)]
        return [*itertools.chain(*pairs)][:-1]

    return (
        nn.Sequential(*layers(32, 128, 128, 64), nn.Tanh(), nn.Unflatten(1, (1, 8, 8))),
        nn.Sequential(nn.Flatten(), *layers(64, 128, 128, 1)),
    )


def dcgan() -> tuple[nn.Module, nn.Module]:
    """Radford et al. 2016 for 64 x 64 in colour, with 64 filters at the image's end."""
    generator = nn.Sequential(
        nn.Unflatten(1, (100, 1, 1)), nn.ConvTranspose2d(100, 512, 4, bias=False)
    )
    for wide, narrow in itertools.pairwise((512, 256, 128, 64, 3)):
        up = nn.ConvTranspose2d(wide, narrow, 4, 2, 1, bias=False)
        generator.extend([nn.BatchNorm2d(wide), nn.ReLU(True), up])
    discriminator = nn.Sequential(nn.Conv2d(3, 64, 4, 2, 1, bias=False), nn.LeakyReLU(0.2, True))
    for narrow, wide in itertools.pairwise((64, 128, 256, 512)):
        down = nn.Conv2d(narrow, wide, 4, 2, 1, bias=False)
        discriminator.extend([down, nn.BatchNorm2d(wide), nn.LeakyReLU(0.2, True)])
    discriminator.extend([nn.Conv2d(512, 1, 4, bias=False), nn.Flatten()])
    return generator.append(nn.Tanh()), discriminator


WORKLOADS = {
    "mlp": (mlp, 16, 100),
    "mlp-silu": (lambda: mlp(nn.SiLU), 16, 100),
    "dcgan": (dcgan, 32, 2),
}
"""Modules, batch, and iterations of a round. No built-in layer is a SiLU: that one takes `vmap`."""


def seconds(work: Callable[[], object]) -> float:
    start = time.perf_counter()
    work()
    return time.perf_counter() - start


def measure(name: str, folder: Path, threads: int, rounds: int) -> str:
    """A row of the table."""
    make, batch, iterations = WORKLOADS[name]
    config = RunConfig(
        nodes=NODES,
        dataset=f"folder:{folder}",
        model=admit("model", make),
        batch_size=batch,
        device="cpu",
        engine=EngineConfig(threads=threads),
    )
    experiment = prepare(config, folder)
    ours = trainees(experiment, experiment.nodes)
    images = torch.from_numpy(to_float(experiment.dataset.images))
    plain = [PlainNode(experiment.model, images, batch, make()) for _ in range(NODES)]
    sides = (lambda: ours.train(iterations), lambda: [node.train(iterations) for node in plain])
    try:
        rates = [[NODES * iterations / seconds(side) for side in sides] for _ in range(1 + rounds)]
    finally:
        if isinstance(ours, WorkerPool):
            ours.close()
    ratios = [one / other for one, other in rates[1:]]  # the first round makes Adam's moments
    one, other = map(median, zip(*rates[1:], strict=True))
    spread = f"{min(ratios):.2f} to {max(ratios):.2f}"
    return f"| {name} | {one:.4g} | {other:.4g} | {median(ratios):.2f} ({spread}) |"


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--only", nargs="+", choices=WORKLOADS, default=list(WORKLOADS))
    parser.add_argument("--threads", type=int, default=torch.get_num_threads())
    parser.add_argument("--rounds", type=int, default=5)
    options = parser.parse_args()
    torch.set_num_threads(options.threads)
    print("| node-iterations a second | p2pgan | plain | ratio |\n| --- | --- | --- | --- |")
    with tempfile.TemporaryDirectory() as folder:
        pixels = np.random.default_rng(0).integers(256, size=(400, 64, 64, 3), dtype=np.uint8)
        for number, image in enumerate(pixels):
            Image.fromarray(image).save(f"{folder}/{number}.png")
        for name in options.only:
            print(measure(name, Path(folder), options.threads, options.rounds), flush=True)


if __name__ == "__main__":
    main()

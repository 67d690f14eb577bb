"""The default model for 64 x 64 images, on one node, against the ceiling and two plain loops.

    python -m tools.benches.sites [--compile | --daemon]

The plain loops have the same networks and the hinge loss, but none of our augmentation, clusters
or energy distance. The tuned one has autocast and channels-last. `--daemon` instead times a real
daemon with one thread and with two.
"""

import sys
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from statistics import median

import numpy as np
import torch
from torch.utils.flop_counter import FlopCounterMode

from p2pgan.config.run import RunConfig
from p2pgan.data.images.arrays import ArrayPart
from p2pgan.data.memory import hold
from p2pgan.gan.cohort import calls_on
from p2pgan.gan.hardware import arithmetic, has_bfloat16
from p2pgan.gan.scoring import resnet
from p2pgan.gan.sites.networks import SiteDiscriminator, new_generator
from p2pgan.run.defaults import best_settings, with_settings
from p2pgan.run.prepare import prepare
from tools.benches import training_share
from tools.benches.worker import convolution_gflops

CPU, BATCH, STEPS = torch.device("cpu"), 6, 12


def ours(threads: int) -> Callable[[int], object]:
    images = np.random.default_rng(0).integers(256, size=(300, 1, 64, 64), dtype=np.uint8)
    held = hold({"": [ArrayPart(images, ())]})
    given = {"dataset": held.name, "algorithm": "centralised", "score.scorer": "random"}
    config = with_settings(RunConfig(), given)
    plan = prepare(with_settings(config, best_settings(config, given, "all nodes", Path())), Path())
    cohort = plan.cohort(plan.nodes, threads=threads)
    cohort.vectors["D"][:, plan.model.discriminator.parameters] = 1  # the warm-up is over
    return cohort.train


def plain(*, is_tuned: bool, is_compiled: bool = False) -> Callable[[int], object]:
    layout = torch.channels_last if is_tuned else torch.contiguous_format
    weights = resnet.read_weights(resnet.fetched(resnet.WEIGHTS, "bench"))
    frozen = resnet.ResNetFeatures(weights, np.random.default_rng(0)).requires_grad_(False)
    frozen.to(memory_format=layout)  # type: ignore[call-overload]
    frozen._scaled = lambda x: resnet.normalised(x).contiguous(memory_format=layout)  # type: ignore[assignment,method-assign]
    maker, judge = new_generator(1, 64, 0), SiteDiscriminator(1, 1, is_projected=True)
    adams = [torch.optim.Adam(net.parameters(), fused=True) for net in (judge, maker)]
    stages, decode = (torch.compile(f) if is_compiled else f for f in (frozen.stages, maker.decode))
    mode = partial(arithmetic, "bfloat16" if is_tuned else "float32", CPU)

    def descend(adam: torch.optim.Adam, terms: list[torch.Tensor]) -> None:
        adam.zero_grad()
        loss = torch.stack([term.mean() for term in terms]).sum()
        torch.autograd.backward(loss, inputs=adam.param_groups[0]["params"])
        adam.step()

    def train(steps: int) -> None:
        for _ in range(steps):
            noise, code = torch.randn(2, BATCH, 64)
            with mode():
                real, fake = stages(torch.rand(BATCH, 1, 64, 64)), stages(decode(noise, code))
                terms = [(1 - one).relu() for one in judge(real, code)]
                terms += [(1 + one).relu() for one in judge([f.detach() for f in fake], code)]
            descend(adams[0], terms)
            with mode():
                terms = [-one for one in judge(fake, code)]
            descend(adams[1], terms)

    return train


def daemon(threads: int) -> float:
    """Returns the iterations per second of a daemon that trains alone, after its warm-up."""
    with tempfile.TemporaryDirectory() as folder:
        images = np.random.default_rng(0).integers(256, size=(300, 64, 64), dtype=np.uint8)
        np.savez(Path(folder, "site.npz"), images=images)
        settings = {
            "nodes": 1,
            "dataset": f"sites:{folder}",
            "model": "projected-64-gray",
            "batch_size": BATCH,
            "train": {"loss": "hinge", "precision": "bfloat16"},
            "daemon": {"threads": threads},
        }
        workload = training_share.Workload(name="", settings=settings, iterations=340, skipped=280)
        return training_share.run(workload, "gossip-sites", Path(folder)).wall


def main() -> None:
    if "--daemon" in sys.argv:
        pairs = [(daemon(2), daemon(1)) for _ in range(3)]
        told = ", ".join(f"{two:.1f} : {one:.1f}" for two, one in pairs)
        print(f"two cores are {median(two / one for two, one in pairs):.2f} times as fast ({told})")
        return
    sides = {"ours": ours(1), "two cores": ours(2)}
    sides |= {"usual loop": plain(is_tuned=False), "tuned loop": plain(is_tuned=True)}
    if "--compile" in sys.argv:
        sides["compiled loop"] = plain(is_tuned=True, is_compiled=True)
    rates: dict[str, list[float]] = {name: [] for name in sides}
    with calls_on(1):
        for _ in range(6):
            for name, train in sides.items():
                start_s = time.perf_counter()
                train(STEPS)
                rates[name].append(STEPS / (time.perf_counter() - start_s))
        dtype = torch.bfloat16 if has_bfloat16(CPU) else torch.float32
        ceiling = convolution_gflops(dtype, 1)
        with FlopCounterMode(display=False) as counter:
            sides["tuned loop"](1)
    rate = {name: median(each[1:]) for name, each in rates.items()}
    for name, own in rate.items():
        print(f"{name}: {own:.2f} iterations a second; ours is {rate['ours'] / own:.2f} times that")
    gflops = rate["ours"] * counter.get_total_flops() / 1e9
    print(f"{gflops:.0f} GFLOP/s, {gflops / ceiling:.2f} of the ceiling in {dtype} ({ceiling:.0f})")


if __name__ == "__main__":
    main()

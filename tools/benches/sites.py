"""The `parts-` model for 64 x 64 images, on one node, against the ceiling and a plain loop.

    python -m tools.benches.sites

The plain loop has the same networks and losses. It uses `torch.optim.Adam` for both networks, lets
autograd differentiate the whole frozen network, and updates the discriminator before the generator.
"""

import time
from collections.abc import Callable
from pathlib import Path
from statistics import median

import numpy as np
import torch
from torch import Tensor
from torch.nn import functional
from torch.utils.flop_counter import FlopCounterMode

from p2pgan.config.run import RunConfig
from p2pgan.data.images.arrays import ArrayPart
from p2pgan.data.memory import hold
from p2pgan.gan.cohort import calls_on
from p2pgan.gan.hardware import has_bfloat16
from p2pgan.gan.scoring import resnet
from p2pgan.gan.sites._assembly import skip_warm_up
from p2pgan.gan.sites._discriminator import PartsDiscriminator
from p2pgan.gan.sites._features import augmented, whitening
from p2pgan.gan.sites._generator import new_parts
from p2pgan.gan.sites._step import WEIGHTS, _distances, _Seen
from p2pgan.run.defaults import best_settings, with_settings
from p2pgan.run.prepare import prepare
from tools.benches.worker import convolution_gflops

CPU, BATCH, STEPS = torch.device("cpu"), 6, 32


def ours(threads: int) -> Callable[[int], object]:
    images = np.random.default_rng(0).integers(256, size=(300, 1, 64, 64), dtype=np.uint8)
    held = hold({"": [ArrayPart(images, ())]})
    given = {
        "dataset": held.name,
        "algorithm": "centralised",
        "revision": 5,  # its default model is that of the plain loop
        "score.scorer": "random",
    }
    config = with_settings(RunConfig(), given)
    plan = prepare(with_settings(config, best_settings(config, given, "all nodes", Path())), Path())
    cohort = plan.cohort(plan.nodes, threads=threads)
    skip_warm_up(plan.model, cohort)
    return cohort.train


def plain() -> Callable[[int], object]:
    weights = resnet.read_weights(resnet.fetched(resnet.WEIGHTS, "bench"))
    frozen = resnet.ResNetFeatures(weights, np.random.default_rng(0)).requires_grad_(False)
    maker, judge = new_parts(1, 64, 0, 1), PartsDiscriminator(1)
    part = {name: one.detach().clone() for name, one in maker.tensors(maker.weights).items()}
    trained = [one.requires_grad_() for one in part.values()]
    adams = [torch.optim.Adam(each, fused=True) for each in (judge.parameters(), trained)]

    def stages(images: Tensor) -> list[Tensor]:
        maps = functional.max_pool2d(frozen.first(resnet.normalised(images)), 3, 2, 1).relu()
        return [fine := frozen.blocks[0](maps), frozen.blocks[2](fine)]

    whitenings = [*map(whitening, stages(torch.rand(8, 1, 64, 64)))]

    def seen(images: Tensor) -> _Seen:
        maps = stages(images)
        pairs = zip(maps, whitenings, strict=True)
        return _Seen(maps, [functional.conv2d(one, *matrix) for one, matrix in pairs])

    def descend(adam: torch.optim.Adam, terms: list[Tensor]) -> None:
        adam.zero_grad()
        loss = torch.stack([term.mean() for term in terms]).sum()
        torch.autograd.backward(loss, inputs=adam.param_groups[0]["params"])
        adam.step()

    def train(steps: int) -> None:
        for _ in range(steps):
            noise, code = torch.randn(2, BATCH, 64)
            real, fake = torch.rand(BATCH, 1, 64, 64), maker.decode(part, noise, code)
            (views,) = augmented(torch.stack([real, fake]), iter(torch.rand(3, 1, 1)))
            of_real, of_fake = seen(views[0].detach()), seen(views[1])
            terms = [(1 - one).relu() for one in judge(of_real.whitened, code)]
            made = [maps.detach() for maps in of_fake.whitened]
            descend(adams[0], terms + [(1 + one).relu() for one in judge(made, code)])
            losses = _distances(real, fake, of_real, of_fake, BATCH)
            terms = [WEIGHTS[name] * loss for name, loss in losses.items()]
            descend(adams[1], terms + [-one for one in judge(of_fake.whitened, code)])

    return train


def main() -> None:
    sides = {"ours": ours(1), "two cores": ours(2), "plain loop": plain()}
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
            sides["plain loop"](1)
    rate = {name: median(each[1:]) for name, each in rates.items()}
    for name, own in rate.items():
        print(f"{name}: {own:.2f} iterations a second; ours is {rate['ours'] / own:.2f} times that")
    gflops = rate["ours"] * counter.get_total_flops() / 1e9
    print(f"{gflops:.0f} GFLOP/s, {gflops / ceiling:.2f} of the ceiling in {dtype} ({ceiling:.0f})")


if __name__ == "__main__":
    main()

"""The default model for 64 x 64 color images, on one node, against the ceiling and a plain loop.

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
from p2pgan.gan.sites._joint.conditioning import standardized
from p2pgan.gan.sites._joint.discriminator import JointDiscriminator
from p2pgan.gan.sites._joint.losses import (
    WEIGHTS,
    Look,
    distances,
    feature_distances,
    pixel_distance,
)
from p2pgan.gan.sites._joint.networks import new_joint
from p2pgan.gan.sites._joint.prior import Flow, prior_loss
from p2pgan.gan.sites._shared.features import augmented, whitening
from p2pgan.run._resolver import best_settings
from p2pgan.run.defaults import with_settings
from p2pgan.run.prepare import prepare
from tools.benches.worker import convolution_gflops

CPU, BATCH, POINTS, STEPS = torch.device("cpu"), 6, 64, 32


def ours(threads: int) -> Callable[[int], object]:
    images = np.random.default_rng(0).integers(256, size=(300, 3, 64, 64), dtype=np.uint8)
    held = hold({"": [ArrayPart(images, ())]})
    given = {
        "dataset": held.name,
        "algorithm": "centralised",
        "score.scorer": "random",
        "batch_size": BATCH,
    }
    config = with_settings(RunConfig(), given)
    plan = prepare(with_settings(config, best_settings(config, given, "all nodes", Path())), Path())
    cohort = plan.cohort(plan.nodes, threads=threads)
    plan.model.family.skip_warm_up(cohort)
    return cohort.train


def plain() -> Callable[[int], object]:
    tensors = resnet.read_weights(resnet.fetched(resnet.WEIGHTS, "bench"))
    frozen = resnet.ResNetFeatures(tensors, np.random.default_rng(0)).requires_grad_(False)
    maker = new_joint(3, 64, 0)
    judge, weights = JointDiscriminator(1, maker.described + maker.CODE), dict(maker.weights)
    adams = [torch.optim.Adam(one.parameters(), fused=True) for one in (judge, maker)]
    whitenings = [*map(whitening, frozen.stages(torch.rand(32, 3, 64, 64)))]
    labels, slots = torch.zeros(BATCH).long(), torch.zeros(POINTS).long()

    def seen(images: Tensor, descriptions: Tensor, uniforms: Tensor) -> list[Tensor]:
        (views,) = augmented(standardized(images, maker.tone(descriptions))[None], iter(uniforms))
        pairs = zip(frozen.stages(views[0]), whitenings, strict=True)
        return [functional.conv2d(one, *matrix) for one, matrix in pairs]

    def descend(adam: torch.optim.Adam, terms: list[Tensor]) -> None:
        adam.zero_grad()
        loss = torch.stack([term.mean() for term in terms]).sum()
        torch.autograd.backward(loss, inputs=adam.param_groups[0]["params"])
        adam.step()

    def iterate() -> None:
        descriptions, uniforms = torch.randn(BATCH, maker.described), torch.rand(3, 1, 1)
        real = torch.rand(BATCH, 3, 64, 64)
        fake = maker.decode(weights, torch.randn(BATCH, maker.NOISE), descriptions, labels)
        of_real, of_fake = (seen(one, descriptions, uniforms) for one in (real, fake))
        code = torch.cat([descriptions, maker.code(labels)], 1)
        terms = [(1 - one).relu() for one in judge(of_real, code)]
        made = [maps.detach() for maps in of_fake]
        descend(adams[0], terms + [(1 + one).relu() for one in judge(made, code)])
        wanted = Look.of(maker, real, descriptions, of_real)
        losses = distances(wanted, Look.of(maker, fake, descriptions, of_fake), [1.0] * 4)
        losses["pixels"] = pixel_distance(real, fake)
        losses |= feature_distances(of_real, of_fake, BATCH)
        points, velocities = torch.randn(2, POINTS, maker.described)
        flow = Flow(points, torch.rand(POINTS, 1), maker.codes(slots, slots), velocities)
        losses["prior"] = prior_loss(maker, weights, flow)
        terms = [WEIGHTS[name] * loss for name, loss in losses.items()]
        descend(adams[1], terms + [-one for one in judge(of_fake, code)])

    return lambda steps: [iterate() for _ in range(steps)]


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

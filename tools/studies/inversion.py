"""Which images has a node learned from? Gradient inversion of what it sends, measured.

python -m tools.studies.inversion --set images=200

The attacker knows the networks that the node began with, and the run's seed, so that it can make
the node's generated images itself. It is also given the labels of the round's first batch. It looks
for real images whose gradient points where the discriminator went (Geiping et al. 2020), and sees:

- `moments, 1 iteration`: the discriminator with Adam's moments (`exchange.moments=travel`), of
  which the first is the gradient itself;
- `weights, 1 iteration`: the discriminator alone: of a first step of Adam, only signs are left;
- `weights, 20 iterations`: the usual round of gossip or FL-GAN;
- `two rounds of gossip`: what a neighbor sends one round after the other, with a mixture between.

What counts is the image of the whole data set that lies nearest to each found one: was it among
those that the node has learned from? Chance is how often a random image with one of the batch's
labels is among them.
"""

from collections.abc import Callable, Mapping
from typing import Annotated, Any, Final, NamedTuple

import numpy as np
import torch
import typer
from torch import Tensor
from torch.nn import functional

from p2pgan.cli.options import data_dir
from p2pgan.config.toml import merge, nested
from p2pgan.gan.losses import loss
from p2pgan.run.experiment import Experiment
from p2pgan.run.prepare import prepare
from tools.studies._settings import with_defaults
from tools.studies.sent import images_of, logits, rounds_of

STEPS: Final = 1500
"""Of the search."""

SOFTNESS: Final = 0.1
"""A sign has no slope: what stands for it is soft around so many mean absolute gradients."""

SIGHTS: Final[Mapping[str, tuple[int, str, int]]] = {
    "moments, 1 iteration": (1, "travel", 1),
    "weights, 1 iteration": (1, "stay", 1),
    "weights, 20 iterations": (20, "stay", 1),
    "two rounds of gossip": (20, "stay", 2),
}
"""Iterations of a round, what becomes of moments, and the round that is looked at."""


class Found(NamedTuple):
    """What came of a search."""

    right: float
    """Share of the found images whose nearest one the node has learned from."""
    chance: float


def attack(experiment: Experiment, sight: str, node: int) -> Found:
    """Looks for a batch of a node's images."""
    every, moments, round_ = SIGHTS[sight]
    network = experiment.model.discriminator
    seen = [sent.rows for _, sent in zip(range(round_ + 1), rounds_of(experiment), strict=False)]
    before, after = seen[round_ - 1], seen[round_]
    size = network.size
    if moments == "travel":
        wanted_P, is_sign = after["D"][node, size : 2 * size], False
    else:
        wanted_P = before["D"][node, :size] - after["D"][node, :size]
        is_sign = every == 1
    name = experiment.nodes[node]
    batches = list(experiment.batches([name])([0], every * round_))
    labels_B = batches[every * (round_ - 1)].labels_NB[0]
    fake = _generated(experiment, before["G"][node], node)
    gradient = _gradient(experiment, before["D"][node, :size], fake, labels_B)
    images = search(gradient, wanted_P, (len(labels_B), *experiment.model.image_shape), is_sign)
    everything = images_of(experiment, np.arange(len(experiment.dataset.images))).flatten(1)
    nearest = torch.cdist(images.flatten(1), everything).argmin(1)
    used = torch.zeros(len(everything), dtype=torch.bool)
    for batch in batches:
        there = batch.images[0] if batch.terms is None else _present(batch.images, batch.terms)
        if len(there):
            used[torch.cdist(there.flatten(1), everything).argmin(1)] = True
    classes = torch.tensor(experiment.dataset.labels)
    chances = torch.stack([used[classes == one].float().mean() for one in labels_B])
    return Found(float(used[nearest].float().mean()), float(chances.mean()))


def _present(images: Tensor, terms: Any) -> Tensor:
    present: Tensor = images[0][terms.present_NB[0] > 0]
    return present


def _generated(experiment: Experiment, row_E: Tensor, node: int) -> tuple[Tensor, Tensor]:
    """The images that the node generates for its first discriminator step, and their labels."""
    generator, batch = experiment.model.generator, experiment.config.batch_size
    assert batch is not None
    latents = next(experiment.latents([experiment.nodes[node]]).draws([0], 1, batch))
    with torch.no_grad():
        views = [view.clone() for view in generator.views(row_E[None, : generator.size])]
        return generator.apply(views, latents.z_NBZ, training=True)[0], latents.labels_NB[0]


def _gradient(
    experiment: Experiment, vector_P: Tensor, fake: tuple[Tensor, Tensor], labels_B: Tensor
) -> Callable[[Tensor], Tensor]:
    """The discriminator's gradient `(P,)` as a function of real images that have these labels."""
    game = loss(experiment.config.train.loss)

    def gradient(real: Tensor) -> Tensor:
        theta_1P = vector_P[None].clone().requires_grad_()
        value = game.real.value(logits(experiment, theta_1P, real, labels_B)).mean()
        value = value + game.fake.value(logits(experiment, theta_1P, *fake)).mean()
        return torch.autograd.grad(value, theta_1P, create_graph=True)[0][0]

    return gradient


def search(
    gradient: Callable[[Tensor], Tensor], wanted_P: Tensor, shape: tuple[int, ...], is_sign: bool
) -> Tensor:
    """Images whose gradient points in that direction.

    Args:
        gradient: of the images.
        wanted_P: the direction.
        shape: of the images.
        is_sign: whether only the signs of the direction mean something.
    """
    rng = np.random.default_rng(0)
    free = torch.from_numpy(rng.normal(0, 0.5, shape)).float().requires_grad_()
    optimiser = torch.optim.Adam([free], 0.05)
    plan = torch.optim.lr_scheduler.CosineAnnealingLR(optimiser, STEPS)
    wanted_P = wanted_P.sign() if is_sign else wanted_P
    for _ in range(STEPS):
        found_P = gradient(free.tanh())
        if is_sign:
            found_P = found_P / (found_P.abs() + SOFTNESS * found_P.detach().abs().mean())
        error = 1 - functional.cosine_similarity(found_P, wanted_P, dim=0)
        optimiser.zero_grad()
        torch.autograd.backward(error)
        optimiser.step()
        plan.step()
    return free.detach().tanh()


def main(
    *,
    setting: Annotated[
        list[str] | None, typer.Option("--set", help="`key=value` of the configuration.")
    ] = None,
    seed: Annotated[list[int] | None, typer.Option(help="Seeds.")] = None,
) -> None:
    """Attacks the first node of a run for every sight and seed."""
    torch.set_num_threads(1)
    given: Mapping[str, Any] = merge(*(nested(*one.split("=", 1)) for one in setting or []))
    typer.echo("| seed | sees | found images that were learned from | by chance |")
    typer.echo("| --- " * 4 + "|")
    for one in seed or [0]:
        for sight, (every, moments, round_) in SIGHTS.items():
            own = {
                "exchange_every": every,
                "iterations": every * round_,
                "exchange": {"moments": moments},
                "seed": one,
                "device": "cpu",
            }
            experiment = prepare(with_defaults(merge(given, own), at="--set"), data_dir())
            found = attack(experiment, sight, 0)
            typer.echo(f"| {one} | {sight} | {found.right:.0%} | {found.chance:.0%} |")


if __name__ == "__main__":
    typer.run(main)

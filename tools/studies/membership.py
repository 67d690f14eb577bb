"""Is this image in your shard? What a curious member of a run can tell, measured.

python -m tools.studies.membership --set images=200 --set iterations=1000

Attackers, each with what it really gets:

- `neighbor`: the discriminator that a node sends in gossip. Members score higher (LOGAN: Hayes et
  al. 2019, white box).
- `calibrated`: the same less the mean of the other nodes' discriminators, which takes out how real
  an image looks to anybody.
- `images`: the generated images that a node sends with `gossip-samples`, once it has trained alone.
  Members are nearer to one of them (Hayes et al., black box; here by pixels).
- `next worker`: MD-GAN's discriminators, as they come from the worker that has trained them.
- `coordinator`: MD-GAN's feedback. It never sees a discriminator, and trains one of its own until
  that gives the same feedback for the same images.

Members are the images of the node's shard, the others test images, which no node has. Scores of
all nodes are put on one scale and pooled. An AUC of 0.5 is guessing, and so are 0.01 true positives
where there are 0.01 false ones. An attacker knows the class of the image that it asks about.
"""

import math
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from typing import Annotated, Any, NamedTuple

import numpy as np
import torch
import typer
from sklearn.metrics import roc_auc_score, roc_curve
from torch import Tensor

from p2pgan.config.toml import config_from, merge, nested
from p2pgan.gan.judges import Opinion
from p2pgan.gan.losses import loss
from p2pgan.gan.md_gan import Batches
from p2pgan.paths import data_dir
from p2pgan.pixels import to_float
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.prepare import prepare
from p2pgan.sim.lockstep.md_gan import MdGanLockstep
from tools.defaults import with_defaults
from tools.studies.sent import images_of, logits, rounds_of, unrecorded

FALSE_POSITIVES = 0.01
OUTSIDERS = 1000
"""Test images, if there are as many."""

HEARD = 100
"""Iterations of feedback that the coordinator learns from, the latest."""

SURROGATE_STEPS = 300


class Leak(NamedTuple):
    """What an attacker can tell."""

    attacker: str
    auc: float
    caught: float
    """Share of members that it names while one in a hundred others is named as well."""


def measured(attacker: str, inside: Sequence[Tensor], outside: Sequence[Tensor]) -> Leak:
    """Pools the scores of several nodes, each on the scale of its outsiders."""
    scores, labels = [], []
    for members, others in zip(inside, outside, strict=True):
        mean, std = others.mean(), others.std().clamp(min=1e-9)
        for part, label in ((members, 1), (others, 0)):
            scores.append(((part - mean) / std).double().numpy())
            labels.append(np.full(len(part), label))
    truth, guess = np.concatenate(labels), np.concatenate(scores)
    false, true, _ = roc_curve(truth, guess)
    caught = float(true[np.searchsorted(false, FALSE_POSITIVES, side="right") - 1])
    return Leak(attacker, float(roc_auc_score(truth, guess)), caught)


def _on_outsiders(experiment: LoadedPlan, vectors_NP: Tensor) -> Tensor:
    """Returns what the discriminators say of images that no node has."""
    images = torch.from_numpy(to_float(experiment.dataset.test_images[:OUTSIDERS]))
    labels_K = torch.tensor(experiment.dataset.test_labels[:OUTSIDERS])
    return logits(experiment, vectors_NP, images, labels_K)


def _on_shard(experiment: LoadedPlan, vectors_NP: Tensor, node: str) -> Tensor:
    """Returns what the discriminators say of a node's images."""
    shard = experiment.shards[node]
    labels_K = torch.tensor(experiment.dataset.labels[shard])
    return logits(experiment, vectors_NP, images_of(experiment, shard), labels_K)


def by_neighbors(experiment: LoadedPlan) -> list[Leak]:
    """From the last discriminators that the nodes of a gossip run send."""
    (last,) = deque(rounds_of(experiment), maxlen=1)
    network = experiment.model.discriminator
    vectors_NP = last.rows["D"][:, : network.size]
    outside_NK = _on_outsiders(experiment, vectors_NP)
    inside = [_on_shard(experiment, vectors_NP, node) for node in experiment.nodes]
    nodes = range(len(inside))
    plain = measured("neighbor", [inside[i][i] for i in nodes], list(outside_NK))
    calibrated = measured(
        "calibrated",
        [_less_others(inside[i], i) for i in nodes],
        [_less_others(outside_NK, i) for i in nodes],
    )
    return [plain, calibrated]


def _less_others(scores_NK: Tensor, node: int) -> Tensor:
    others = torch.cat([scores_NK[:node], scores_NK[node + 1 :]])
    return scores_NK[node] - others.mean(0)


def by_images(experiment: LoadedPlan) -> list[Leak]:
    """From the first images that the nodes send, against test images of the same classes."""
    cohort, dataset = experiment.cohort(experiment.nodes, threads=1), experiment.dataset
    for _ in range(max(1, experiment.rounds_alone)):
        cohort.train(experiment.exchange_every)
    inside: list[Tensor] = []
    outside: list[Tensor] = []
    for index, node in enumerate(experiment.nodes):
        packet, shard = cohort.pack(index, 1), experiment.shards[node]
        values = experiment.config.replay.images * dataset.images[0].size
        pixels = np.frombuffer(packet, np.uint8)[-values:].reshape(-1, *dataset.image_shape)
        sent = torch.from_numpy(to_float(pixels)).flatten(1)
        alike = np.isin(dataset.test_labels, dataset.labels[shard])
        others = torch.from_numpy(to_float(dataset.test_images[alike][:OUTSIDERS]))
        for scores, images in ((inside, images_of(experiment, shard)), (outside, others)):
            scores.append(-torch.cdist(images.flatten(1), sent).amin(1))
    return [measured("images", inside, outside)]


class Heard(NamedTuple):
    """One iteration, seen from the coordinator."""

    images: Tensor
    labels: Tensor
    feedback: Tensor


class Listening(MdGanLockstep):
    """A run of MD-GAN whose coordinator keeps what it hears."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.heard: dict[int, list[Heard]] = {}

    def _learn(self, batches: dict[int, Batches], feedback: dict[int, Opinion]) -> None:
        for slot, given in feedback.items():
            index = self._index(slot, "g")
            images, labels = batches[slot].images[index], batches[slot].labels_KB[index]
            heard = self.heard.setdefault(slot, [])
            heard.append(Heard(images.clone(), labels.clone(), given.gradient.clone()))
            del heard[:-HEARD]
        super()._learn(batches, feedback)


def in_split_runs(experiment: LoadedPlan) -> list[Leak]:
    """From discriminators that move, and from feedback, after the last round."""
    with unrecorded(Listening, experiment) as run:
        for _ in range(experiment.length.rounds):
            run._play_round()  # after the last one nothing moves
    (panel,) = run._panels
    vectors_NP = panel.vectors().clone()
    surrogates_NP = torch.stack([surrogate(experiment, run.heard[slot]) for slot in panel.slots])
    found = []
    for name, rows_NP in (("next worker", vectors_NP), ("coordinator", surrogates_NP)):
        inside = [
            _on_shard(experiment, rows_NP[i : i + 1], worker)[0]
            for i, worker in enumerate(run.places[slot] for slot in panel.slots)
        ]
        found.append(measured(name, inside, list(_on_outsiders(experiment, rows_NP))))
    return found


def surrogate(experiment: LoadedPlan, heard: Sequence[Heard]) -> Tensor:
    """A discriminator `(P,)` whose gradients in images are what was heard."""
    network, rng = experiment.model.discriminator, np.random.default_rng(0)
    images, labels, wanted = map(torch.cat, zip(*heard, strict=True))
    curve = loss(experiment.config.train.loss).fooling
    wanted = wanted * heard[0].images.shape[0]  # each image's own, not the batch's mean
    vector_1P = network.initial_vector(rng, "he")[None].clone().requires_grad_()
    optimiser = torch.optim.Adam([vector_1P], 2e-3)
    scale = wanted.square().mean()
    for _ in range(SURROGATE_STEPS):
        chosen = torch.from_numpy(rng.integers(len(images), size=128))
        x = images[chosen].requires_grad_()
        fooling = curve.value(logits(experiment, vector_1P, x, labels[chosen])).sum()
        (slope,) = torch.autograd.grad(fooling, x, create_graph=True)
        error = (slope - wanted[chosen]).square().mean() / scale
        optimiser.zero_grad()
        torch.autograd.backward(error)
        optimiser.step()
    return vector_1P.detach()[0]


ATTACKS: dict[str, Callable[[LoadedPlan], list[Leak]]] = {
    "gossip": by_neighbors,
    "gossip-samples": by_images,
    "md-gan": in_split_runs,
}
"""By algorithm."""


def main(
    *,
    setting: Annotated[
        list[str] | None, typer.Option("--set", help="`key=value` of the configuration.")
    ] = None,
    seed: Annotated[list[int] | None, typer.Option(help="Seeds.")] = None,
) -> None:
    """Plays a run of each kind for each seed, and attacks it."""
    torch.set_num_threads(1)
    given: Mapping[str, Any] = merge(*(nested(*one.split("=", 1)) for one in setting or []))
    typer.echo("| seed | attacker | AUC | true positives at 1 % false | ε |\n" + "| --- " * 5 + "|")
    for one in seed or [0]:
        for algorithm, attack in ATTACKS.items():
            tables = merge({"device": "cpu"}, given, {"algorithm": algorithm, "seed": one})
            if config_from(tables, at="--set").privacy.is_on and attack is by_images:
                continue  # it is refused
            experiment = prepare(with_defaults(tables, at="--set"), data_dir())
            spent = experiment.epsilon(experiment.config.iterations) or math.inf
            for leak in attack(experiment):
                figures = f"{leak.auc:.3f} | {leak.caught:.3f} | {spent:.3g}"
                typer.echo(f"| {one} | {leak.attacker} | {figures} |")


if __name__ == "__main__":
    typer.run(main)

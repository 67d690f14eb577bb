"""Measures how often sites are warned that their images disagree, rightly and wrongly.

    python -m tools.studies.disagreement IMAGES.npz [--count 10] [--runs 10] [--seed 0]

The file has `images` of 64 pixels and their `labels`. Each trial deals them to three sites, in one
of four honest ways, and is then repeated with two classes exchanged at one site, and with one site
of negatives. It is judged twice: from the images, as in `data check`, and from the prior at the
earliest time at which a run asks it.

To save time, only the prior is trained, by the product's own losses, replay, optimizer and outer
step, with one pair of sites meeting after each round. No gradient of the decoder reaches the prior.
Only the first `--runs` trials are trained on, and of those with negatives only the first.
"""

import argparse
import hashlib
from collections import defaultdict
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import cast

import numpy as np
import torch
from torch import Tensor

from p2pgan.config.run import RunConfig
from p2pgan.gan._moving_average import decay_of
from p2pgan.gan.models import model
from p2pgan.gan.sites._family import Finding
from p2pgan.gan.sites._joint import replay
from p2pgan.gan.sites._joint.conditioning import Describer
from p2pgan.gan.sites._joint.descent import Descent
from p2pgan.gan.sites._joint.disagreement import ITERATIONS_MIN, Classes, findings, taught_classes
from p2pgan.gan.sites._joint.examples import Examples
from p2pgan.gan.sites._joint.family import JointFamily
from p2pgan.gan.sites._joint.momentum import OuterMomentum
from p2pgan.gan.sites._joint.prior import Flow, prior_loss
from p2pgan.gan.sites._shared.lanes import Lanes

SITES, PERIOD, CLASS_MIN, CLASS_MAX = 3, 4, 20, 180
WAYS = ("alike", "uneven classes", "other scanners", "other kinds")
CPU = torch.device("cpu")

Site = tuple[np.ndarray, np.ndarray]
"""A site's images and their labels."""


def dealt(images: np.ndarray, labels: np.ndarray, way: str, rng: np.random.Generator) -> list[Site]:
    """Divides each class among the sites. All sites have the first three classes that are drawn."""
    shards: list[list[int]] = [[] for _ in range(SITES)]
    for number, label in enumerate(rng.permutation(np.unique(labels))):
        places = rng.permutation(np.flatnonzero(labels == label)[:CLASS_MAX])
        shares = np.full(SITES, 1 / SITES)
        if way == "uneven classes":
            shares = (
                rng.dirichlet([0.7] * SITES) * 0.7 + 0.1
                if number < 3
                else rng.dirichlet([0.3] * SITES)
            )
        if way == "other kinds":  # the first site tends to get the dark images of each class
            ranks = images[places].mean((1, 2, 3)).argsort().argsort() / len(places)
            places = places[np.argsort(ranks + rng.normal(0, 0.3, len(places)))]
        cuts = (np.cumsum(shares)[:-1] * len(places)).astype(int)
        for shard, piece in zip(shards, np.split(places, cuts), strict=True):
            shard += piece.tolist() if len(piece) >= CLASS_MIN else []
    sites = [(images[shard], labels[shard]) for shard in shards]
    if way == "other scanners":  # one site's images are brighter, and another's are blurred
        (bright, first), (soft, second) = sites[:2]
        soft = (soft / 2 + (np.roll(soft, 1, 2) / 4 + np.roll(soft, 1, 3) / 4)).astype(np.uint8)
        sites[:2] = ((255 * (bright / 255) ** 0.7).astype(np.uint8), first), (soft, second)
    return sites


def trials(
    sites: list[Site], rng: np.random.Generator
) -> Iterator[tuple[str, list[Site], Callable[[list[Finding]], bool]]]:
    """Yields each trial's name, its sites, and what tells whether its findings are right."""
    yield "honest sites pass", sites, lambda found: not found
    odd = int(rng.integers(SITES))
    images, labels = sites[odd]
    a, b = rng.choice(sorted(set.intersection(*({*one.tolist()} for _, one in sites))), 2, False)
    swapped = np.where(labels == a, b, np.where(labels == b, a, labels))

    def names(found: list[Finding], *looks: dict[int, int]) -> bool:
        return len(found) == 1 and found[0].site == str(odd) and found[0].looks in looks

    others = sites[:odd], sites[odd + 1 :]
    looks = {a: b, b: a}, {a: b}, {b: a}
    yield "swaps are named", [*others[0], (images, swapped), *others[1]], lambda f: names(f, *looks)
    yield "negatives are named", [*others[0], (~images, labels), *others[1]], lambda f: names(f, {})


class Judge:
    """Judges sites from their images, and from a prior that they have trained."""

    def __init__(self, shape: tuple[int, ...], classes: int) -> None:
        name = f"joint-{shape[-1]}{'-gray' if shape[0] == 1 else ''}"
        self.family = JointFamily(JointFamily.build(model(name).kind, classes))
        self.generator = self.family._tuned()
        self.describe, self.stages = self.family.describer(RunConfig(), CPU)
        self.known: dict[bytes, np.ndarray] = {}

    def described(self, images: np.ndarray) -> Tensor:
        """Returns the descriptions of images, each of which is computed only once."""
        keys = [hashlib.md5(one.tobytes()).digest() for one in images]
        if new := [place for place, key in enumerate(keys) if key not in self.known]:
            values = self.describe(images[new]).numpy()
            self.known |= zip((keys[place] for place in new), values, strict=True)
        return torch.from_numpy(np.stack([self.known[key] for key in keys]))

    def examples(self, site: Site) -> Examples:
        shard = np.arange(len(site[1]))
        return Examples(
            images=site[0],
            labels=site[1],
            shard=shard,
            patients=shard,
            least=RunConfig().site.min_patients,
            generator=self.generator,
            describe=cast(Describer, self.described),
            stages=self.stages,
            device=CPU,
        )

    def taught(self, sites: list[Examples], iterations: int, seed: int) -> list[Classes]:
        """Trains the prior, and returns what the first site's moving average says of each site."""
        layer, net, rng = self.family.layer, self.generator, np.random.default_rng(seed)
        first = self.family.model.generator.initial_vector(rng, "he")
        stored = zip(layer.entries, self.family.model.generator.views(first[None]), strict=True)
        prior = [(entry, view[0]) for entry, view in stored if ".prior" in entry.names[0]]
        descents = [Descent([entry for entry, _ in prior], CPU) for _ in sites]
        weights_NP = torch.cat([view.flatten() for _, view in prior]).repeat(SITES, 1)
        drifts_NP, average_P = torch.zeros_like(weights_NP), weights_NP[0].clone()
        momenta = [OuterMomentum() for _ in sites]
        sizes_KS = torch.cat([one.sizes_K1 for one in sites], 1)
        for number in range(iterations // PERIOD):
            for slot, (own, descent) in enumerate(zip(sites, descents, strict=True)):
                weights_P, drift_P = weights_NP[slot], drifts_NP[slot]
                weights_P += momenta[slot].outer_step(weights_P, drift_P, SITES, PERIOD)
                drift_P.zero_()
                tensors = [one.detach().requires_grad_() for one in descent.views(weights_P)]
                # No image is foreign to these clusters, so none is decoded.
                known = replace(own.clusters, reach=np.inf, labels_G=torch.arange(len(sizes_KS)))
                others = [other for other in range(SITES) if other != slot]
                teacher = replay.Teacher(descent.named(tensors) | {"style": first}, others, known)
                for replayed in replay.batches(net, teacher, sizes_KS, PERIOD, rng):
                    labels, points, times, wanted = own.clusters.flow(rng, 64)
                    flow = points, times, net.codes(labels, torch.full_like(labels, slot)), wanted
                    joined = Flow._make(map(torch.cat, zip(flow, replayed.flow, strict=True)))
                    loss = prior_loss(net, descent.named(tensors), joined)
                    gradients = torch.autograd.grad(loss, tensors)
                    descent.step(tensors, gradients, 2e-3, Lanes(1, None))
                    drift_P += descent.change_P
                    if slot == 0:
                        average_P.lerp_(weights_P, 1 - decay_of(0.997, descent.steps))
            pair = [number % SITES, (number + 1) % SITES]
            weights_NP[pair] = weights_NP[pair].mean(0)
        weights = descents[0].named(descents[0].views(average_P))
        return [taught_classes(net, weights, sizes_KS[:, slot], slot) for slot in range(SITES)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("file", type=Path)
    for name, default in {"count": 10, "runs": 10, "seed": 0}.items():
        parser.add_argument(f"--{name}", type=int, default=default)
    given = parser.parse_args()
    arrays = np.load(given.file)
    images, labels = arrays["images"], arrays["labels"].astype(np.int64)
    images = images[:, None] if images.ndim == 3 else images.transpose(0, 3, 1, 2)
    judge = Judge(images.shape[1:], int(labels.max()) + 1)
    right = defaultdict[tuple[str, str], list[bool]](list)
    for seed in range(given.seed, given.seed + given.count):
        rng, way = np.random.default_rng(seed), WAYS[seed % len(WAYS)]
        for name, sites, is_right in trials(dealt(images, labels, way, rng), rng):
            examples = [*map(judge.examples, sites)]
            views = {"data check": [one.summaries for one in examples]}
            if seed - given.seed < (min(1, given.runs) if "negatives" in name else given.runs):
                views["run"] = judge.taught(examples, ITERATIONS_MIN, seed)
            for where, classes in views.items():
                found = findings({str(n): one for n, one in enumerate(classes)}, images.shape[1])
                right[where, name].append(is_right(found))
                if not is_right(found):
                    print(f"seed {seed}, {way}, {where}, against `{name}`: {found}", flush=True)
    for (where, name), verdicts in sorted(right.items()):
        print(f"{where}: {name} in {sum(verdicts)} of {len(verdicts)}")


if __name__ == "__main__":
    main()

"""Measures a generator against one site's images, for an audit.

Every test takes one image of each patient, because the slices of a patient are no independent
evidence.

Shape letters: K generated images, M real ones, F features, D pixels.
"""

import math
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import replace
from functools import cached_property
from typing import Final

import numpy as np
import torch
from torch import Tensor

from p2pgan.config.toml import with_settings
from p2pgan.data.datasets import Dataset
from p2pgan.errors import CheckpointError
from p2pgan.gan.sampler import Sampler, masked_set
from p2pgan.gan.scoring import merit
from p2pgan.gan.scoring.alignment import ALTERATIONS, altered
from p2pgan.gan.scoring.leaks import (
    FALSE_ALARM,
    Attack,
    Attacks,
    FoundCopies,
    chance_of,
    chance_of_preference,
    feature_ratios,
    thumbnails,
)
from p2pgan.gan.scoring.manifold import Manifold, precision_recall
from p2pgan.gan.scoring.membership import by_gaussian, by_nearest_sample
from p2pgan.gan.scoring.power import CopyPower, MembershipPower
from p2pgan.gan.scoring.scorer import Scorer
from p2pgan.gan.scoring.scores import activations
from p2pgan.gan.scoring.search import DUPLICATE_MAX, Matches, in_parts
from p2pgan.gan.scoring.utility import Labels
from p2pgan.images.audit.answers import Row
from p2pgan.images.audit.copying import LOOKED_UP, CopyCheck
from p2pgan.pixels import ImagesU8, to_float, to_uint8
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.results.evaluation import held_out_patients, synthetic_set
from p2pgan.results.site_images import held_out_of, one_of_each
from p2pgan.seeds import EVERYONE, stream

Describe = Callable[[ImagesU8], Tensor]
"""Returns the features `(M, F)` of some images."""

_IN_CRITIC: Final = {
    "the nearest sample, in the second critic's features": by_nearest_sample,
    "the samples' Gaussian, in the second critic's features": by_gaussian,
}

_SEEN_BY_CRITIC: Final = 200
"""The most training or held-out images that the second critic's slow network describes."""

_DESCRIBED, _CALIBRATING = 1000, 1500
"""The most images that get features, and that show which ratios occur by chance."""


_CLASS_MIN: Final = 5
_PLANTED_COPIES, _PLANTED_SHARE, _PLANTED_NOISE = 0.01, 0.2, 12
"""The planted leaks that test the checks: the copies of each alteration for the search, and the
noisy copies for the attacks, both as shares of the samples, and the deviation of that noise."""

_PLANTED_MAX, _PLANTING_STEPS, _PLANTING_S = 16, 400, 20.0
"""Limits of the leak planted in a discriminator: its images, training steps and seconds."""


class Auditor(CopyCheck):
    """Measures the quality and privacy leakage of a generator against one site's real images."""

    def __init__(
        self,
        sampler: Sampler,
        data: Dataset,
        scorer: Scorer,
        count: int,
        others: ImagesU8 | None = None,
        sites: int = 1,
    ) -> None:
        """Draws `count` samples from `sampler`, which should be the site's part of the generator.

        `others` are more samples, which are only searched for copies. `sites` is the number of
        sites in the same audit, which share its rate of false alarms.
        """
        self._sampler, self.data, self._scorer, self._count = sampler, data, scorer, count
        self._rng = rng = stream(sampler.seed, EVERYONE, "audit")
        samples, self._asked = self._drawn()
        if others is not None:
            samples = np.concatenate([samples, others])
        super().__init__(samples, data, rng, _CALIBRATING, sites)
        described = max(200, _DESCRIBED // sites)
        rest = rng.permutation(np.setdiff1d(np.arange(len(data.images)), self._firsts))
        self._described = np.concatenate([self._firsts, rest])[:described]
        """The training images that have features. It begins with one of each patient."""
        self._shown = np.concatenate(
            [
                self._tests,
                rng.permutation(np.setdiff1d(np.arange(len(data.test_images)), self._tests)),
            ]
        )[:LOOKED_UP]
        """The held-out images that have features. It begins with `_tests`."""
        self._described_max = described
        self._members_max = min(LOOKED_UP, len(self._described))

    def _drawn(self) -> tuple[ImagesU8, Labels | None]:
        """Returns the samples in random order, and their classes if all can be asked for."""
        sampler, data, mixed = self._sampler, self.data, self._rng.permutation(self._count)
        with suppress(CheckpointError):
            if 0 < data.classes <= len(sampler.class_names):
                images, labels = synthetic_set(sampler, data.labels, self._count)
                return images[mixed], labels[mixed]
        parts = [to_uint8(x) for _, x in sampler.labelled({None: self._count})]
        return np.concatenate(parts)[mixed], None

    @cached_property
    def _features(self) -> dict[str, Tensor]:
        return {
            "samples": self._described_as(self.samples[: min(self._count, self._described_max)]),
            "training": self._described_as(self.data.images[self._described]),
            "tests": self._described_as(self.data.test_images[self._shown]),
        }

    def _described_as(self, images: ImagesU8) -> Tensor:
        parts = np.split(images, range(250, len(images), 250))
        return torch.cat(
            [activations(self._scorer, torch.from_numpy(to_float(p)))[1] for p in parts]
        )

    def quality(self, names: tuple[str, ...]) -> Iterator[Row]:
        """Yields one row per class with the precision and recall of the generated images.

        Both are measured against held-out images, and the row has the same figures for training
        images as a baseline. `names` are the class names. An image from an unconditional generator
        gets the class of its nearest training image.
        """
        samples_KF, training_MF, tests_MF = self._features.values()
        labels_M = torch.from_numpy(self.data.labels[self._described])
        labels_K = labels_M[torch.cdist(samples_KF, training_MF).argmin(1)]
        labels_K = (
            labels_K if self._asked is None else torch.from_numpy(self._asked[: len(labels_K)])
        )
        for label in sorted({*labels_M.tolist()}):
            held_MF = tests_MF[self.data.test_labels[self._shown] == label]
            generated_KF, real_MF = samples_KF[labels_K == label], training_MF[labels_M == label]
            count = min(len(held_MF), len(generated_KF), len(real_MF))
            scores: list[tuple[float, float] | None] = [None, None]
            if count >= _CLASS_MIN:
                held = Manifold.of(held_MF[:count])
                scores = [precision_recall(held, one[:count]) for one in (generated_KF, real_MF)]
            unnamed = str(label) if labels_M.any() else "all"
            yield {
                "class": names[label] if label < len(names) else unnamed,
                "share": len(generated_KF) / len(samples_KF),
                "real_share": len(real_MF) / len(training_MF),
                "compared": count,
                "samples": scores[0],
                "real": scores[1],
            }

    def closest(self, count: int) -> tuple[ImagesU8, ImagesU8]:
        """Returns the `count` samples that are most like copies, and their training images."""
        found = self._matches["samples"]
        closest = found.ratios_K.argsort()[:count].numpy()
        return self.samples[closest], self.data.images[found.places_K.numpy()[closest]]

    def copies(self) -> dict[str, FoundCopies]:
        """Counts the generated images that are suspiciously close to a training image.

        Real images set the thresholds. There is one count for pixels and one for features.
        """
        samples_KF, training_MF, tests_MF = self._features.values()
        patients_M, firsts = self._patients[self._described], len(self._firsts[: len(training_MF)])
        are_distinct, are_new = self._are_distinct
        training_M = feature_ratios(training_MF, training_MF, patients_M, patients_M)[:firsts]
        tests_M = feature_ratios(tests_MF[: len(are_new)], training_MF, patients_M)
        in_features = FoundCopies.among(
            feature_ratios(samples_KF, training_MF, patients_M),
            torch.cat([training_M[are_distinct[:firsts]], tests_M[are_new]]),
            len(training_MF),
            FALSE_ALARM / self._sites,
            has_exact=False,
        )
        return {"pixels": self._in_pixels(), "features": in_features}

    def _chance_of_preference(self, space: str, threshold: float) -> float:
        if space == "pixels":
            return super()._chance_of_preference(space, threshold)
        held_out, are_new = (one[self._shown] for one in self._new_patients())
        patients_M = self._patients[self._described]
        both_M = torch.cat([patients_M, patients_M.max() + 1 + torch.from_numpy(held_out[are_new])])
        samples_KF, training_MF, tests_MF = self._features.values()
        both_MF = torch.cat([training_MF, tests_MF[are_new]])
        are_near_K = feature_ratios(samples_KF, both_MF, both_M) < threshold
        places_K = torch.cdist(samples_KF, both_MF).argmin(1)
        return chance_of_preference(places_K[are_near_K], both_M, len(patients_M))

    def copy_power(self) -> CopyPower:
        """Plants training images under each alteration, to learn which leaks the search finds."""
        count = max(8, round(_PLANTED_COPIES * self._count))
        planted = [altered(self._telling(count), [name], self._rng) for name in ALTERATIONS]
        ratios_K = self._search.matches(in_parts(np.concatenate(planted))).ratios_K
        by_name = dict(zip(ALTERATIONS, torch.split(ratios_K, count), strict=True))
        rule = self._judged(self._matches["samples"].ratios_K)
        return CopyPower.of(by_name, rule, FALSE_ALARM / self._sites)

    def membership_power(self) -> MembershipPower:
        """Returns what the attacks on samples can see with the patients that they compare."""
        members, controls = (int(are_used.sum()) for _, are_used in self._attacked)
        return MembershipPower.of(members, controls, FALSE_ALARM / self._sites)

    def _telling(self, count: int) -> ImagesU8:
        """Draws `count` of the training images, without the simple ones if possible."""
        among = np.flatnonzero(~self._search.are_simple_M)
        places = self._rng.choice(among if len(among) else len(self._patients), count)
        images: ImagesU8 = self.data.images[places]
        return images

    def _leaked(self, count: int) -> ImagesU8:
        """Returns noisy copies of `count` images, which are drawn from all training images."""
        images = self._telling(count)
        noisy = images + self._rng.normal(0, _PLANTED_NOISE, images.shape)
        return np.asarray(noisy.clip(0, 255).round(), np.uint8)

    def attacks_on_samples(self) -> Iterator[tuple[str, Attack, Attack]]:
        """Runs membership-inference attacks that use the distance to the nearest generated image.

        Yields a name, the attack's result, and a control result. For the control, noisy training
        images are added to the generated ones, to show whether the attack can detect a leak.
        """
        (members, is_member), (tests, is_control) = self._attacked
        leaked = self._leaked(math.ceil(_PLANTED_SHARE * self._count))

        def attacks(inside: Tensor, outside: Tensor, samples: Tensor, planted: Tensor) -> Attacks:
            def attack(known: Tensor) -> Attack:
                members_M = -torch.cdist(inside, known).amin(1)[is_member]
                controls_M = -torch.cdist(outside, known).amin(1)[is_control]
                return Attack.of(members_M, controls_M, self._sites)

            return attack(samples), attack(torch.cat([samples, planted]))

        pixels = members, tests, thumbnails(self.samples[: self._count]), thumbnails(leaked)
        yield "the nearest sample, in pixels", *attacks(*(x.flatten(1).double() for x in pixels))
        samples_KF, training_MF, tests_MF = self._features.values()
        planted_KF = self._described_as(leaked[: math.ceil(_PLANTED_SHARE * len(samples_KF))])
        features = training_MF[: len(members)], tests_MF[: len(tests)], samples_KF, planted_KF
        yield "the nearest sample, in features", *attacks(*features)

    def attacks_in(self, describe: Describe) -> Iterator[tuple[str, Attack, Attack]]:
        """Runs two attacks in the second critic's features, and yields as `attacks_on_samples`."""
        (_, is_member), (_, is_control) = self._attacked
        members = self._firsts[: len(is_member)][is_member.numpy()][:_SEEN_BY_CRITIC]
        tests = self._tests[is_control.numpy()][:_SEEN_BY_CRITIC]
        real = np.concatenate([self.data.images[members], self.data.test_images[tests]])
        samples = self.samples[: min(self._count, 2 * _SEEN_BY_CRITIC)]
        leaked = self._telling(math.ceil(_PLANTED_SHARE * len(samples)))
        features = describe(np.concatenate([real, samples, leaked]))
        real_MF, with_leak_KF = features[: len(real)], features[len(real) :]

        def attack(score: Callable[[Tensor, Tensor], Tensor], known_KF: Tensor) -> Attack:
            scores_M = score(real_MF, known_KF)
            return Attack.of(scores_M[: len(members)], scores_M[len(members) :], self._sites)

        for name, score in _IN_CRITIC.items():
            yield name, attack(score, with_leak_KF[: len(samples)]), attack(score, with_leak_KF)


def attack_on_discriminator(
    plan: LoadedPlan, node: str, vector_P: Tensor
) -> tuple[Attack, Attack | None]:
    """Runs a membership-inference attack on a node's discriminator (flat weights `vector_P`).

    Returns the attack's result and a control result. For the control, a copy of the discriminator
    is overfitted to a few held-out images, to show whether the attack can detect a leak. The
    control is `None` if there are too few held-out images.
    """
    data, rng = plan.dataset, stream(plan.config.seed, node, "audit")
    shard, tests = plan.shards[node], held_out_of(plan, node)
    chosen = one_of_each(data.patients_of(shard), rng)[:_DESCRIBED]
    members = data.images[shard[chosen]]
    tests = tests[one_of_each(held_out_patients(data)[tests], rng)[:_DESCRIBED]]

    def attack(asked_P: Tensor, *groups: ImagesU8) -> Attack:
        shown = (torch.from_numpy(to_float(images)) for images in groups)
        projection = plan.config.train.projection
        inside, outside = (
            merit.logits(plan.model, asked_P, x, projection=projection) for x in shown
        )
        return Attack.of(inside, outside)

    actual, count = (
        attack(vector_P, members, data.test_images[tests]),
        min(_PLANTED_MAX, len(tests) // 3),
    )
    if count < _CLASS_MIN:
        return actual, None
    leaked = replace(
        data,
        images=data.test_images[tests[:count]],
        labels=data.test_labels[tests[:count]],
        patients=None,
    )
    plain = {"privacy.noise": 0.0, "privacy.budget": None, "batch_size": count, "start_from": None}
    config = with_settings(plan.config, plain | {"attack.kind": "none"})
    cohort = replace(plan, config=config, dataset=leaked, shards={node: np.arange(count)}).cohort(
        [node]
    )
    cohort.vectors["D"][0] = vector_P
    end_s = time.monotonic() + _PLANTING_S
    for _ in range(_PLANTING_STEPS // 5):
        if time.monotonic() < end_s:
            cohort.train(5)
    return actual, attack(cohort.vectors["D"][0], leaked.images, data.test_images[tests[count:]])


# --------------------------------------------------------------------------------------------------
# Audits the masks that a generator makes, by the checks for images in pixels.


_COPIED_MASKS_MIN: Final = 5
"""The fewest patients whose duplicated masks can prove a leak."""


class MaskAuditor(Auditor):
    """An auditor whose images are one site's masks. Features of masks would mean nothing."""

    def __init__(
        self, sampler: Sampler, data: Dataset, scorer: Scorer, count: int, sites: int
    ) -> None:
        assert data.masks is not None
        assert data.test_masks is not None
        labels = sampler.model.kind.mask_labels
        images, tests = (_as_gray(masks, labels) for masks in (data.masks, data.test_masks))
        drawn = replace(data, images=images, test_images=tests)
        super().__init__(sampler, drawn, scorer, count, sites=sites)

    def _drawn(self) -> tuple[ImagesU8, None]:
        _, masks = masked_set(self._sampler, self._count)
        return _as_gray(masks, self._sampler.model.kind.mask_labels), None

    def copies(self) -> dict[str, FoundCopies]:
        return {"pixels": self._in_pixels()}

    def _in_pixels(self) -> FoundCopies:
        found = super()._in_pixels()
        return replace(found, exact=max(found.exact, self._copied))

    def _has_clear_copies(self, threshold: float) -> bool:
        return bool(self._copied) or super()._has_clear_copies(threshold)

    @cached_property
    def _copied(self) -> int:
        """The samples that duplicate a training mask, or 0 if chance explains their number.

        Most masks are simple, so one duplicate proves nothing. Real masks show how often one equals
        another patient's. One lucky mode of a generator reaches only a few patients.
        """

        def duplicated(found: Matches) -> Tensor:
            places_K = found.places_K[found.ratios_K < DUPLICATE_MAX]
            return places_K[~self._search.are_blank_M[places_K]]

        places_K = duplicated(self._matches["samples"])
        if len(torch.unique(self._patients[places_K])) < _COPIED_MASKS_MIN:
            return 0
        by_chance = sum(len(duplicated(self._matches[name])) for name in ("training", "tests"))
        chance = chance_of(len(self.samples), 1 + by_chance, len(self._real))[len(places_K)]
        return len(places_K) if chance < FALSE_ALARM / self._sites else 0

    def attacks_on_samples(self) -> Iterator[tuple[str, Attack, Attack]]:
        _, found, planted = next(super().attacks_on_samples())
        yield "the nearest generated mask", found, planted


def _as_gray(masks_KHW: ImagesU8, labels: int) -> ImagesU8:
    """Returns images in which the background is black, and each label has a light gray."""
    grays = np.array([0, *np.linspace(255, 96, labels)], np.uint8)
    images_K1HW: ImagesU8 = grays[masks_KHW][:, None]
    return images_K1HW

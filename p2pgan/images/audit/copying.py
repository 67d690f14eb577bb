"""Decides whether samples copy training images, for the audit and for `sample` and `export`.

Every test takes one image of each patient, because the slices of a patient are no independent
evidence.

Shape letters: K generated images, M real ones, C H W image, D pixels.
"""

from dataclasses import replace
from functools import cached_property, partial
from itertools import chain
from typing import Final, NamedTuple

import numpy as np
import torch
from torch import Tensor

from p2pgan.data.datasets import Dataset
from p2pgan.gan.scoring.alignment import centers
from p2pgan.gan.scoring.leaks import (
    FALSE_ALARM,
    Attack,
    FoundCopies,
    chance_of_preference,
    thumbnails,
)
from p2pgan.gan.scoring.quality import NEAR, CopyCounts, nearest_neighbors
from p2pgan.gan.scoring.search import (
    DUPLICATE_MAX,
    Matches,
    Search,
    are_blank,
    are_duplicates,
    in_parts,
    shrunk,
)
from p2pgan.gan.scoring.utility import Labels
from p2pgan.pixels import Floats, ImagesU8
from p2pgan.results.evaluation import held_out_patients
from p2pgan.results.site_images import one_of_each

LOOKED_UP: Final = 500
"""The most held-out images that are compared."""

_COPY_MAX: Final = 0.7
"""The largest usual ratio of near samples whose number alone proves a leak."""

_COPIED_MIN: Final = 3
"""The number of patients with a near-exact sample that proves a leak, whatever the ratios."""

_MANY, _LIKELY = 0.2, 0.1
"""So large a share of near samples counts as copying even if there are too few held-out images for
a proof: it suffices that chance would seldom spare those images."""

_SIGN: Final = 0.02
"""So unlikely a preference for the training images is a sign of copying."""

_NOISE_MIN, _NOISE_MAX = 0.15, 2
"""The usual difference, in gray levels, between images that differ only by their noise."""

_LEFT_OUT_MAX: Final = 1 / 3
"""The largest share of the held-out images that may pass for copies."""

_SPARED: Final = 0.2
"""Rough copies reach held-out images at most this share as often as training images. A generator
that has merely learned from the latter prefers them far less."""


class _Rough(NamedTuple):
    """The samples within a plain `distance` of a real image."""

    distance: float
    chance: float
    """The probability that chance puts them at so many training patients."""
    training: int
    held_out: int
    """How many of them are nearest to each kind of image."""


class CopyCheck:
    """Compares samples with one set of training and held-out images, in pixels."""

    def __init__(
        self,
        samples: ImagesU8,
        data: Dataset,
        rng: np.random.Generator,
        calibrating: int,
        sites: int = 1,
    ) -> None:
        """At most `calibrating` training images show which ratios occur by chance.

        `sites` is the number of checks that share one rate of false alarms.
        """
        self.samples, self.data, self._rng, self._sites = samples, data, rng, sites
        self._patients = torch.from_numpy(data.patients_of(np.arange(len(data.images))))
        self._training = thumbnails(data.images)
        self._search = Search(in_parts(data.images), self._patients)
        self._firsts = one_of_each(self._patients.numpy(), rng)[:calibrating]
        self._tests, self._members_max = self._independent_tests(), LOOKED_UP

    @property
    def count(self) -> CopyCounts:
        """How many samples are nearer to a training image than 99 % of the real images are."""
        return CopyCounts.by_ratios(
            self._matches["samples"].ratios_K, self._real, len(self._training)
        )

    def finds_copying(self, *, is_suspected: bool = False) -> bool:
        """Whether the generator copies. If it `is_suspected` already, less evidence suffices."""
        if self.rough_copies:
            return True
        found = self._in_pixels()
        if not found.are_many:
            return False
        if not is_doubtful(self, "pixels", found):
            return True
        is_suspected = is_suspected or found.near >= _MANY * found.images
        if not is_suspected or found.near <= found.limit or self._are_barely_near(found.threshold):
            return False
        return self._chance_of_preference("pixels", found.threshold) < _LIKELY

    def are_copies(self, images_KCHW: Floats) -> np.ndarray:
        """Returns a mask of the images that may be copies. Blank ones show nobody, and are none."""
        queries_KCHW, are_blank_M = torch.from_numpy(images_KCHW), self._search.are_blank_M
        found = self._search.matches([queries_KCHW])
        are_copies_K = (found.ratios_K < self._copy_ratio) & ~are_blank_M[found.places_K]
        if self._copy_distance:
            distances_K, places_K = self._nearest(shrunk(queries_KCHW))
            are_copies_K |= (distances_K < self._copy_distance) & ~are_blank_M[places_K]
        return are_copies_K.numpy()

    def attack(self) -> Attack:
        """Guesses that an image was used for training if a sample is near it."""
        samples_KD = thumbnails(self.samples).flatten(1)
        members_M, controls_M = (
            -torch.cdist(images[are_used].flatten(1), samples_KD).amin(1)
            for images, are_used in self._attacked
        )
        return Attack.of(members_M, controls_M, self._sites)

    @cached_property
    def _attacked(self) -> tuple[tuple[Tensor, Tensor], tuple[Tensor, Tensor]]:
        """The training and the held-out images of the attacks, with masks of those that count."""
        members = self._training[self._firsts[: self._members_max]]
        tests = thumbnails(self.data.test_images[self._tests])
        is_member, is_control = (~are_blank(centers(x).flatten(1)) for x in (members, tests))
        is_member &= self._are_distinct[0][: len(members)]
        return (members, is_member), (tests, is_control & self._are_distinct[1])

    def _nearest(self, thumbnails_KCHW: Tensor) -> tuple[Tensor, Tensor]:
        """Returns the plain distance to the nearest training image, and its place."""
        return nearest_neighbors(
            thumbnails_KCHW, torch.split(self._training, 2000), torch.device("cpu")
        )

    @cached_property
    def _rough(self) -> _Rough:
        """The samples that are nearer to a real image by plain distance than held-out ones are."""
        tests_MCHW = thumbnails(self.data.test_images[self._tests])
        distances_M, places_M = self._nearest(tests_MCHW)
        distances_M = distances_M[self._are_distinct[1] & ~self._search.are_simple_M[places_M]]
        if not len(distances_M):
            return _Rough(0.0, 1.0, 0, 0)
        least = float(distances_M.quantile(NEAR, interpolation="lower"))
        samples_KCHW, count = thumbnails(self.samples), len(self._patients)
        both = [*torch.split(self._training, 2000), tests_MCHW]
        distances_K, places_K = nearest_neighbors(samples_KCHW, both, torch.device("cpu"))
        others_M = self._patients.max() + 1 + torch.arange(len(tests_MCHW))
        both_M, near_K = torch.cat([self._patients, others_M]), places_K[distances_K < least]
        chance, own = chance_of_preference(near_K, both_M, count), int((near_K < count).sum())
        return _Rough(least, chance, own, len(near_K) - own)

    @cached_property
    def _copy_distance(self) -> float:
        """The plain distance below which a sample is a rough copy; 0 without a sign of copying.

        Any smooth image is nearer to the training images than real ones are, so that distance
        alone says nothing against a generator.
        """
        has_sign = self._rough.chance < _SIGN or self._in_pixels().are_many
        return self._rough.distance if has_sign else 0.0

    @property
    def rough_copies(self) -> int:
        """The samples that are rough copies, or 0 unless they are many and spare held-out ones."""
        _, chance, training, held_out = self._rough
        by_chance = training * len(self._tests) / len(self._patients)
        is_clear = chance < FALSE_ALARM / self._sites and held_out <= _SPARED * by_chance
        return training if is_clear and training >= _MANY * len(self.samples) else 0

    @cached_property
    def _copy_ratio(self) -> float:
        """Where most patients have the same few images, a new image must still be able to pass."""
        tests = self._matches["tests"]
        ratios_M = tests.ratios_K.masked_fill(self._search.are_blank_M[tests.places_K], 1)
        usual = float(ratios_M.quantile(_LEFT_OUT_MAX)) if len(ratios_M) else 1
        return min(self.count.threshold, usual)

    def _independent_tests(self) -> Labels:
        """Returns one held-out image of each patient who has none among the training images.

        Without patient ids, an image that is far nearer to a chosen one than to any training image
        is taken for another slice of it.
        """
        patients = held_out_patients(self.data)
        chosen = one_of_each(patients, self._rng)
        if self.data.test_patients is not None:
            are_new = ~np.isin(patients[chosen], self._patients)
            return chosen[are_new if are_new.any() else slice(1)][:LOOKED_UP]
        chosen = chosen[:LOOKED_UP]
        tests_MD = thumbnails(self.data.test_images[chosen]).flatten(1)
        reach_M = torch.cdist(tests_MD, self._training.flatten(1)).amin(1) / 2
        are_alike_MM = (torch.cdist(tests_MD, tests_MD) < reach_M[:, None]).numpy()
        kept: list[int] = []
        for place, are_alike_M in enumerate(are_alike_MM):
            if not are_alike_M[kept].any():
                kept.append(place)
        return chosen[kept]

    @cached_property
    def _matches(self) -> dict[str, Matches]:
        """The search results of the samples, and of real images among the other patients."""
        search, data, firsts = self._search, self.data, self._firsts
        return {
            "samples": search.matches(in_parts(self.samples)),
            "training": search.matches(in_parts(data.images[firsts]), self._patients[firsts]),
            "tests": search.matches(in_parts(data.test_images[self._tests])),
        }

    @property
    def _real(self) -> Tensor:
        """The ratios of `_firsts` and `_tests`."""
        return torch.cat([self._matches[name].ratios_K for name in ("training", "tests")])

    @cached_property
    def _are_distinct(self) -> tuple[Tensor, Tensor]:
        """Masks of `_firsts` and `_tests`, without the duplicates of other training images."""
        are_distinct = ~are_duplicates(self._real)
        return are_distinct[: len(self._firsts)], are_distinct[len(self._firsts) :]

    def _judged(self, ratios_K: Tensor) -> FoundCopies:
        """Only matches that are telling can be near-exact, so only those set that threshold."""
        are_distinct, alarm = torch.cat(self._are_distinct), FALSE_ALARM / self._sites
        are_telling = torch.cat([self._matches[one].are_telling_K for one in ("training", "tests")])
        judge = partial(FoundCopies.among, ratios_K, training=len(self._training), alarm=alarm)
        found = judge(self._real[are_distinct], has_exact=False)
        if self._search.are_simple_M.all():
            return found
        exact = judge(self._real[are_distinct & are_telling], has_exact=True)
        return replace(found, exact=exact.exact, exact_threshold=exact.exact_threshold)

    def _in_pixels(self) -> FoundCopies:
        """Judges the samples. A near-exact one that chance explains counts only as near."""
        ratios_K = self._matches["samples"].ratios_K
        found = self._judged(ratios_K)
        return replace(found, exact=int(self._are_telling(ratios_K < found.exact_threshold).sum()))

    def _are_barely_near(self, threshold: float) -> bool:
        """Whether most samples below the ratio `threshold` in pixels are too far to be copies."""
        ratios_K = self._matches["samples"].ratios_K
        return bool(ratios_K[ratios_K < threshold].median() > _COPY_MAX)

    def _are_telling(self, are_asked_K: Tensor) -> Tensor:
        """Narrows a mask of samples to those whose training image is one of a kind."""
        found = self._matches["samples"]
        are_telling_K = are_asked_K & found.are_telling_K
        shared = self._shared(torch.unique(found.places_K[are_telling_K]))
        return are_telling_K & ~torch.isin(found.places_K, shared)

    def _shared(self, places_M: Tensor) -> Tensor:
        """Returns those of some training images that other patients have too, up to noise.

        An identical one is another file of the same image, and does not count.
        """
        asked_MD, tests = self._training[places_M].flatten(1), self.data.test_images[self._tests]
        distances = torch.cdist(asked_MD, self._training.flatten(1))
        distances[self._patients[places_M, None] == self._patients] = torch.inf
        distances = torch.cat([distances, torch.cdist(asked_MD, thumbnails(tests).flatten(1))], 1)
        levels = distances * 127.5 / asked_MD.shape[1] ** 0.5
        return places_M[((levels > _NOISE_MIN) & (levels < _NOISE_MAX)).any(1)]

    def _has_clear_copies(self, threshold: float) -> bool:
        """Whether the samples below the ratio `threshold` of near-exact ones prove a leak.

        Chance can bring a sample near an image that is one of a kind, but hardly as near as a
        duplicate is, and hardly at several patients.
        """
        found = self._matches["samples"]
        are_exact_K = self._are_telling(found.ratios_K < threshold)
        patients = {*self._patients[found.places_K[are_exact_K]].tolist()}
        is_duplicate = bool((found.ratios_K[are_exact_K] < DUPLICATE_MAX).any())
        return is_duplicate or len(patients) >= _COPIED_MIN

    def _prefers_training(self, space: str, threshold: float) -> bool:
        """Whether samples below the ratio `threshold` prefer training to held-out patients."""
        return self._chance_of_preference(space, threshold) < FALSE_ALARM / self._sites

    def _new_patients(self) -> tuple[Labels, np.ndarray]:
        """Returns each held-out image's patient, and a mask of those that are no duplicates."""
        held_out = held_out_patients(self.data)
        distinct = self._tests[self._are_distinct[1].numpy()]
        return held_out, np.isin(held_out, held_out[distinct])

    def _chance_of_preference(self, space: str, threshold: float) -> float:
        """Repeats the search among training and held-out images together.

        A generator that has seen neither has no way to tell them apart. Held-out duplicates are
        left out, so the common images that they duplicate must not count either.
        """
        data, (held_out, are_new) = self.data, self._new_patients()
        others_M = self._patients.max() + 1 + torch.from_numpy(held_out[are_new])
        both_M = torch.cat([self._patients, others_M])
        both = chain(in_parts(data.images), in_parts(data.test_images[are_new]))
        found = Search(both, both_M).matches(in_parts(self.samples))
        places_K = found.places_K[found.ratios_K < threshold]
        places_K = places_K[~torch.isin(places_K, self._common(torch.unique(places_K)))]
        return chance_of_preference(places_K, both_M, len(self._patients))

    def _common(self, places_M: Tensor) -> Tensor:
        """Returns those of some training images that other patients have too, by chance."""
        places_M = places_M[places_M < len(self._patients)]
        images = self.data.images[places_M.numpy()]
        twins = self._search.matches(in_parts(images), self._patients[places_M])
        by_chance = places_M[(twins.ratios_K < DUPLICATE_MAX) & ~twins.are_telling_K]
        held_out = self._matches["tests"].places_K[~self._are_distinct[1]]
        return torch.cat([by_chance, held_out, self._shared(places_M)])


def is_doubtful(check: CopyCheck, space: str, found: FoundCopies) -> bool:
    """Whether chance may explain why there are many near samples in `pixels` or `features`."""
    if not found.are_many or (found.exact and check._has_clear_copies(found.exact_threshold)):
        return False
    return (
        found.near <= found.limit
        or (space == "pixels" and check._are_barely_near(found.threshold))
        or not check._prefers_training(space, found.threshold)
    )

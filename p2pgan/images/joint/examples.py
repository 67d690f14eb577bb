"""One site's images as the step of a `joint-` model sees them: described, balanced and clustered.

Shape letters: B batch, D description, G clusters, K classes, M images, L mask labels.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Final, NamedTuple

import numpy as np
import torch
from torch import Tensor

from p2pgan.devices import to_device
from p2pgan.images.joint.conditioning import Describer, Stages, mask_columns, standardized
from p2pgan.images.joint.disagreement import Classes, Summary
from p2pgan.images.joint.discriminator import pointwise
from p2pgan.images.joint.features import fitted_whitening
from p2pgan.images.joint.layouts import Kind, kind_of, matching
from p2pgan.images.joint.losses import Look
from p2pgan.images.joint.networks import JointGenerator
from p2pgan.images.joint.prior.clusters import Clusters
from p2pgan.images.joint.prior.dividing import RareLabels, divided, image_shares
from p2pgan.images.joint.prior.frames import Frames
from p2pgan.images.joint.prior.noise import secret_of
from p2pgan.images.joint.prior.profiles import ImageCluster, Profile, profile_of
from p2pgan.images.joint.rates import looseness_of, softness_of
from p2pgan.images.joint.recipe import BASIC, LossRecipe
from p2pgan.images.joint.site_table import ClassMeans, class_means_of
from p2pgan.images.joint.views import CENTERED, View
from p2pgan.pixels import to_float

_CLUSTERED_MAX, _CLUSTERED_OF_CLASS_MIN = 1024, 64
"""About how many of a site's images are clustered, and how many of each class at least."""

_COMPARED_MAX: Final = 96
"""The most images whose edges or masks are compared."""

_AT_ONCE: Final = 32
_SCALE_FLOOR: Final = 0.05
"""The least spread, for each value of a layout, that a site's images are taken to have."""


class Sight(NamedTuple):
    """How the frozen network has seen a batch."""

    crops: Sequence[Tensor]
    """The standardized images, zoomed and shifted, and upright."""
    tone: tuple[Tensor, Tensor]
    view: View
    maps: Sequence[Tensor]
    """The maps of each stage for each crop, in the view's orientation."""

    def pixels(self) -> list[Tensor]:
        """Returns each crop with its color and contrast, followed by its standardized channels."""
        color, contrast = self.tone
        gain = contrast / JointGenerator.CONTRAST
        return [torch.cat([color + gain * crop, 2 * crop], 1).detach() for crop in self.crops]

    def upright_stages(self) -> list[list[Tensor]]:
        """Returns the maps of each crop, turned back so that they lie on its pixels."""
        maps = [self.view.upright(one.detach()) for one in self.maps]
        stages = len(maps) // len(self.crops)
        return [maps[first : first + stages] for first in range(0, len(maps), stages)]


class DescribedImages(NamedTuple):
    """Images in [-1, 1], with their descriptions and their classes."""

    images: Tensor
    descriptions_BD: Tensor
    labels_B: Tensor


@dataclass(kw_only=True)
class SiteExamples:
    """The images that one site trains on. What follows from them is computed at its first use."""

    images: np.ndarray
    labels: np.ndarray
    shard: np.ndarray
    """The site's indices into the uint8 `images` and their `labels`."""
    patients: np.ndarray
    """The patient of each image in `shard`."""
    least: int
    """The fewest patients that a cluster may describe."""
    generator: JointGenerator
    describe: Describer
    stages: Stages
    device: torch.device
    pools: bool = False
    """Whether the classes with fewer than `least` patients are pooled with other sites'."""
    masks: np.ndarray | None = None
    """The label number of each pixel of the `images`, for a model with masks."""
    mask_shapes: str = "auto"
    """Which mask labels get a layout, in the words of that setting."""
    recipe: LossRecipe = BASIC

    @cached_property
    def shares(self) -> dict[int, float]:
        """The patients of each pooled class as a fraction of `least`, by label."""
        labels = self.labels[self.shard]
        known = np.unique(labels).tolist() if self.pools else []
        counts = {label: len(np.unique(self.patients[labels == label])) for label in known}
        return {label: count / self.least for label, count in counts.items() if count < self.least}

    @cached_property
    def patient_count(self) -> int:
        return len(np.unique(self.patients))

    @cached_property
    def sizes_K1(self) -> Tensor:
        """The number of images in each class, rounded to a quarter octave, on the CPU."""
        counts = np.bincount(self.labels[self.shard], minlength=len(self.generator.sizes))
        return (4 * torch.tensor(counts).log2()).round().div(4).exp2()[:, None]

    @cached_property
    def _classes(self) -> tuple[list[np.ndarray], np.ndarray]:
        """The places in `shard` of each class's images, and how often training draws the class.

        That goes by the square root of its size, but is at least about half of an even share, so
        that a rare class gets enough training. A pooled class gets its share of that.
        """
        labels = self.labels[self.shard]
        members = [np.flatnonzero(labels == label) for label in np.unique(labels)]
        roots = np.sqrt([len(one) for one in members])
        chances = np.maximum(roots / roots.sum(), 0.5 / len(roots))
        chances *= [self.shares.get(label, 1) for label in np.unique(labels).tolist()]
        return members, chances / chances.sum()

    @cached_property
    def _clustered(self) -> list[np.ndarray]:
        """The places in `shard` of each class's images that are clustered."""
        members, _ = self._classes
        most = max(_CLUSTERED_OF_CLASS_MIN, self.least, _CLUSTERED_MAX // len(members))
        return [self._with_all_labels(self._across_patients(one, most), one) for one in members]

    def _with_all_labels(self, chosen: np.ndarray, places: np.ndarray) -> np.ndarray:
        """Adds to the `chosen` of some `places`, so that each mask label keeps enough patients."""
        for showing in self._showing:
            if len(np.unique(self.patients[np.intersect1d(showing, chosen)])) < self.least:
                needed = self._across_patients(np.intersect1d(showing, places), self.least)
                chosen = np.concatenate([chosen, np.setdiff1d(needed, chosen)])
        return chosen

    @cached_property
    def shows_ML(self) -> np.ndarray:
        """Whether each image of the shard shows each mask label."""
        if self.masks is None:
            return np.zeros((len(self.shard), 0), bool)
        masks = (self.masks[index].ravel() for index in self.shard)
        numbers = 1 + self.generator.mask_labels
        return np.array([np.bincount(mask, minlength=numbers)[1:numbers] > 0 for mask in masks])

    @property
    def _showing(self) -> list[np.ndarray]:
        """The places in `shard` of the images that show each mask label."""
        return [*map(np.flatnonzero, self.shows_ML.T)]

    @cached_property
    def _descriptions(self) -> dict[int, Tensor]:
        """The descriptions so far, by index into `images`. At first they are the clustered ones."""
        indices = self.shard[np.concatenate(self._clustered)]
        pieces = np.split(indices, range(_AT_ONCE, len(indices), _AT_ONCE))
        values = torch.cat([self._describe(piece) for piece in pieces])
        return dict(zip(indices.tolist(), values, strict=True))

    def _describe(self, indices: np.ndarray) -> Tensor:
        if self.masks is None:
            return self.describe(self.images[indices])
        return self.describe(self.images[indices], self.masks[indices], self.layouts)

    @cached_property
    def layouts(self) -> dict[int, Kind]:
        """The kind of each mask label, from 0, that the decoder gets a layout of."""
        assert self.masks is not None
        kinds, compared = {}, set[int]()
        for label, showing in enumerate(self._showing if self.mask_shapes != "learned" else ()):
            indices = self.shard[self._across_patients(showing, _COMPARED_MAX)]
            if kind := kind_of(self.generator, self.masks[indices] == label + 1):
                kinds[label] = kind
                compared.update(indices.tolist())
        if self.mask_shapes == "drawn":
            return kinds
        chosen = sorted(compared)
        return matching(self.generator, self.images[chosen], self.masks[chosen], kinds)

    def _compared(self, most: int) -> np.ndarray:
        """Returns the indices of up to `most` images, of as many patients as possible."""
        indices: np.ndarray = self.shard[self._across_patients(np.arange(len(self.shard)), most)]
        return indices

    @cached_property
    def _values_MD(self) -> Tensor:
        """The descriptions of the images that are clustered, class by class, on the CPU."""
        indices = self.shard[np.concatenate(self._clustered)]
        return torch.stack([self._descriptions[index] for index in indices.tolist()]).cpu()

    @cached_property
    def _divided(self) -> tuple[list[ImageCluster], np.ndarray]:
        """The images of each cluster, and how often training draws it."""
        places, values_MD = np.concatenate(self._clustered), self._values_MD
        indices, patients = self.shard[places], self.patients[places]
        rare = RareLabels(values_MD, mask_columns(self.generator), patients, self.least)
        planes = [one[indices] for one in (self.images, self.masks) if one is not None]
        secrets = np.array([*map(secret_of, *planes, strict=True)])
        labels, clusters, chances = self.labels[indices], [], []
        for label, chance in zip(np.unique(labels).tolist(), self._classes[1], strict=True):
            of_class = np.flatnonzero(labels == label)
            for rows in divided(values_MD, of_class, patients, self.least, rare):
                clusters.append(
                    ImageCluster(label, rare.hidden(rows), patients[rows], secrets[rows])
                )
                chances.append(chance * len(rows) / len(of_class))
        return clusters, np.array(chances)

    @cached_property
    def frames(self) -> Frames:
        return Frames(self.generator)

    @cached_property
    def profile(self) -> Profile:
        return profile_of(self._divided[0], self.frames)

    def clusters_of(self, profile: Profile) -> Clusters:
        """Returns the Gaussians of the site's own profile, or of one that sharing has improved."""
        return Clusters.of(profile, self.frames, self._divided[1], self._values_MD, self.device)

    @cached_property
    def clusters(self) -> Clusters:
        """The Gaussians of the site's own profile."""
        return self.clusters_of(self.profile)

    @cached_property
    def class_means(self) -> ClassMeans:
        """The means without noise, which must not leave the site."""
        clusters, chances_G = self._divided
        means = [image_shares(one.patients) @ one.values_MD for one in clusters]
        return class_means_of(torch.stack(means), [one.label for one in clusters], chances_G)

    @property
    def summaries(self) -> Classes:
        """What each class looks like, from the images that are clustered."""
        return {
            int(self.labels[indices[0]]): Summary.of(
                torch.stack([self._descriptions[index] for index in indices]), len(indices)
            )
            for indices in (self.shard[places].tolist() for places in self._clustered)
        }

    @cached_property
    def softness(self) -> float:
        """How much the shapes of the site's images vary within their clusters, from 0 to 1."""
        clusters, chances_G = self._divided
        variances_GD = torch.stack([one.values_MD.var(0, correction=0) for one in clusters])
        softness = softness_of(self.generator, variances_GD.new_tensor(chances_G) @ variances_GD)
        if not softness:
            return softness
        count = min(_COMPARED_MAX, self.patient_count)
        images = torch.from_numpy(to_float(self.images[self._compared(count)]))
        return min(softness, looseness_of(images))

    def _across_patients(self, places: np.ndarray, most: int) -> np.ndarray:
        """Returns up to `most` of the `places`, of as many patients as possible."""
        places = np.random.default_rng(0).permutation(places)
        order = np.argsort(self.patients[places], kind="stable")
        patients = self.patients[places[order]]
        ranks = np.arange(len(order)) - np.searchsorted(patients, patients)
        first = np.lexsort((order, ranks))[:most]
        chosen: np.ndarray = places[order][first]
        return chosen

    def evenly_by_patient(self, rng: np.random.Generator, count: int, least: int) -> np.ndarray:
        """Returns about `count` indices into `images`, with the classes in training's proportions.

        The chosen patients of a class occur equally often, however many images they have. A class
        has at least `least` of them, or is left out.
        """
        chosen: list[int] = []
        for places, chance in zip(*self._classes, strict=True):
            patients, wanted = self.patients[places], max(least, round(count * chance))
            known = rng.permutation(np.unique(patients))[:wanted]
            for patient in known if len(known) >= least else ():
                own = rng.permutation(places[patients == patient])
                chosen += np.resize(own, round(wanted / len(known))).tolist()
        indices: np.ndarray = self.shard[chosen]
        return indices

    def drawn(self, rng: np.random.Generator, count: int) -> np.ndarray:
        """Draws the indices of a batch at random."""
        members, chances = self._classes
        classes = rng.choice(len(members), count, p=chances)
        indices: np.ndarray = self.shard[[rng.choice(members[one]) for one in classes]]
        return indices

    def batch(self, indices: np.ndarray) -> tuple[DescribedImages, Tensor | None]:
        """Returns some images, and their masks if they have any."""
        masks = None if self.masks is None else to_device(self.masks[indices], self.device).long()
        return self._described(indices), masks

    def _described(self, indices: np.ndarray) -> DescribedImages:
        known = self._descriptions
        for index in {*indices.tolist()} - known.keys():
            # One at a time, so that the rounding is the same in a resumed run.
            known[index] = self._describe(np.array([index]))[0]
        return DescribedImages(
            to_device(to_float(self.images[indices]), self.device).contiguous(),
            torch.stack([known[index] for index in indices.tolist()]),
            to_device(self.labels[indices], self.device).long(),
        )

    def drawn_view(self, rng: np.random.Generator) -> View:
        """Draws the zoom, the shifts and the orientation of a batch."""
        uniforms = rng.random(6, np.float32).tolist()
        uniforms[0] = max(0, 2 * uniforms[0] - 1)  # zooming blurs, so half go without
        orientation = int(rng.choice(self.recipe.orientations))
        return View.of(self.generator.side, uniforms, orientation, self.device)

    def sight(self, batch: DescribedImages, view: View | None = None) -> Sight:
        """Shows a batch to the frozen network, by default upright and without zoom or shift."""
        view = view or View.of(self.generator.side, CENTERED, 0, self.device)
        tone = self.generator.tone(batch.descriptions_BD)
        crops = view.cropped(standardized(batch.images, tone))
        return Sight(crops, tone, view, self.stages([*map(view.oriented, crops)]))

    def whitened(self, sight: Sight) -> list[Tensor]:
        pairs = zip(sight.maps, self._whitening, strict=True)
        return [pointwise(one, weight, bias) for one, (weight, bias) in pairs]

    def look(self, batch: DescribedImages, whitened: Sequence[Tensor]) -> Look:
        return Look.of(self.generator, batch.images, batch.descriptions_BD, whitened)

    @cached_property
    def _whitening(self) -> list[tuple[Tensor, Tensor]]:
        def stages(crops: Sequence[Tensor]) -> list[Tensor]:
            return self.stages([*map(standardized, crops)])

        # A shard may be sorted by class, and no class should be seen in one orientation only.
        shuffled = np.random.default_rng(0).permutation(self.shard)
        orientations = self.recipe.orientations
        return fitted_whitening(stages, self.images, shuffled, orientations, self.device)

    @cached_property
    def scales(self) -> list[float]:
        """How far each layout of a `Look` usually lies from its mean among the site's images."""
        batch = self._described(
            self.shard[np.linspace(0, len(self.shard) - 1, _AT_ONCE, dtype=int)]
        )
        layouts = self.look(batch, self.whitened(self.sight(batch))).layouts
        return [float((one.var(0) + _SCALE_FLOOR**2).sum().sqrt()) for one in layouts]

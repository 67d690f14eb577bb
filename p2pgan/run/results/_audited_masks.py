"""Audits the masks that a generator makes, by the checks for images in pixels."""

from collections.abc import Iterator
from dataclasses import replace

import numpy as np

from p2pgan.data.datasets import Dataset
from p2pgan.gan._masked import masked_set
from p2pgan.gan.sampler import Sampler
from p2pgan.gan.scoring._copies import FoundCopies
from p2pgan.gan.scoring.leaks import Attack
from p2pgan.gan.scoring.scorer import Scorer
from p2pgan.pixels import ImagesU8
from p2pgan.run.results.audit import Auditor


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

    def attacks_on_samples(self) -> Iterator[tuple[str, Attack, Attack]]:
        _, found, planted = next(super().attacks_on_samples())
        yield "the nearest generated mask", found, planted


def _as_gray(masks_KHW: ImagesU8, labels: int) -> ImagesU8:
    """Returns images in which the background is black, and each label has a light gray."""
    grays = np.array([0, *np.linspace(255, 96, labels)], np.uint8)
    images_K1HW: ImagesU8 = grays[masks_KHW][:, None]
    return images_K1HW

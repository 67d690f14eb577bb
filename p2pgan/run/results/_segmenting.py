"""Measures whether a generator's images and masks can train a segmenter for real images."""

from collections.abc import Sequence
from statistics import fmean
from typing import Any, Final

import torch

from p2pgan.data._small_classes import labels_shown
from p2pgan.data.datasets import Dataset
from p2pgan.errors import DataError
from p2pgan.gan._masked import masked_set
from p2pgan.gan.sampler import Sampler
from p2pgan.gan.scoring._dice import Pairs, dice_by_label, segmented, trained_segmenter
from p2pgan.seeds import EVERYONE, stream

_SAMPLES: Final = 1500
"""The usual number of samples. The training of a segmenter draws each about three times."""


def dice_document(
    sampler: Sampler, data: Dataset, labels: Sequence[str], count: int | None, device: torch.device
) -> dict[str, Any]:
    """Trains segmenters on samples, on the real training images and on both, and tests each.

    Raises:
        DataError: if no test image shows a label.
    """
    if data.masks is None or data.test_masks is None or not labels_shown(data.test_masks).any():
        raise DataError(
            message="a segmenter cannot be tested, because no test image has a label in its mask",
            at="--utility",
            hint="give more images with `--data`",
        )
    tests_MHW, real = data.test_masks, (data.images, data.masks)
    generated = masked_set(sampler, count or _SAMPLES)

    def tested(*sets: Pairs) -> dict[str, Any]:
        rng = stream(sampler.seed, EVERYONE, "utility")
        network = trained_segmenter(sets, len(labels), rng, device)
        each = dice_by_label(segmented(network, data.test_images, device), tests_MHW, len(labels))
        return {"mean": fmean(one for one in each if one is not None), "by_label": each}

    return {
        "generated": tested(generated),
        "real": tested(real),
        "both": tested(real, generated),
        "labels": [*labels],
        "images": len(generated[0]),
        "training": len(data.images),
        "tests": len(data.test_images),
    }

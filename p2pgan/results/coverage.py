"""How well one generator covers the images of each site of a simulation.

Shape letters: K generated images, M test images, F features.
"""

from typing import Any, Final

import numpy as np
import torch
from torch import Tensor

from p2pgan.config.scorers import TESTS_MIN
from p2pgan.gan.scoring.manifold import Manifold
from p2pgan.gan.scoring.scores import activations
from p2pgan.pixels import to_float
from p2pgan.plan.images import site_names
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.seeds import EVERYONE

_TESTS_MAX: Final = 600
"""Maximum number of test images of all sites. Each site gets its share, and enough to judge it."""


def site_coverage(plan: LoadedPlan, generator_P: Tensor) -> list[dict[str, Any]]:
    """Measures how well a generator covers each site's images; returns one row per site.

    `coverage` is the fraction of the site's test images that have a generated image at least as
    near as their third-nearest test image (Naeem et al. 2020). `real_coverage` is the same with
    training images in place of generated ones. `share` is the fraction of generated images whose
    nearest test image is from this site, and `due` is the site's fraction of all training images.
    `tests` is the number of test images behind a row.
    """
    scoring, count = plan.scoring, plan.config.score.samples

    def features(images: Tensor) -> Tensor:
        return activations(scoring.scorer, images)[1]

    step = -(-len(plan.dataset.test_images) // _TESTS_MAX)
    chosen = {
        node: own[:: min(step, len(own) // TESTS_MIN) or 1] for node, own in plan.tests.items()
    }
    tests = {
        node: Manifold.of(features(torch.from_numpy(to_float(plan.dataset.test_images[places]))))
        for node, places in chosen.items()
    }
    generated_KF = features(scoring.part_of_all(generator_P, EVERYONE, count))
    real_KF = features(scoring.real_images(count))
    nearest = [torch.cdist(generated_KF, own.centers_MF).amin(1) for own in tests.values()]
    shares = np.bincount(torch.stack(nearest).argmin(0), minlength=len(tests)) / count
    names = site_names(plan.config, plan.nodes)
    return [
        {
            "node": node,
            "name": names[node],
            "due": len(plan.shards[node]) / sum(map(len, plan.shards.values())),
            "share": float(share),
            "coverage": _covered(own, generated_KF),
            "real_coverage": _covered(own, real_KF),
            "tests": len(own.centers_MF),
        }
        for (node, own), share in zip(tests.items(), shares, strict=True)
    ]


def _covered(tests: Manifold, samples_KF: Tensor) -> float:
    squared_M = torch.cdist(tests.centers_MF, samples_KF).amin(1).square()
    return float((squared_M <= tests.squared_radii_M).double().mean())

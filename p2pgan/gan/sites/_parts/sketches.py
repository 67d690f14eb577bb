"""Describes a site's groups in terms that mean the same at every site.

A group's *sketch* is the coarsest cosine waves of its mean image. Similar groups have similar
sketches, so what a part learns from one of them holds for the others.

Shape letters: G groups of all classes, D values of a thumbnail, E values of a sketch, A axes of a
group, Z latent.
"""

import math
from collections.abc import Sequence
from typing import Final

import numpy as np
import torch
from torch import Tensor
from torch.nn import functional

from p2pgan.gan.sites._parts.networks import SKETCH, PartsGenerator
from p2pgan.gan.sites._shared.backgrounds import background_of
from p2pgan.gan.sites.groups import Groups
from p2pgan.pixels import to_float

_SIDE: Final = 16
_BRIGHTNESS_SHARE: Final = 0.3
_SKETCH_SCALE, _MARK_SCALE = 1.5, 0.4
_MARK_FREQUENCY: Final = 4.0

_IMAGES_MAX: Final = 32
"""The most images of a group in which its background is sought."""


def sketches_of(groups: Groups) -> Tensor:
    """Returns the sketch `(G, E)` of each group, with a mean square of about 1; 0 if unused."""
    centers_GD = groups.centres_KJD.flatten(0, 1).cpu()
    waves_DZ, frequencies_Z = _waves(centers_GD.shape[1])
    # Finer waves are weaker, and the brightness would outweigh them all.
    sketches_GE = (centers_GD @ waves_DZ * (1 + frequencies_Z).sqrt())[:, :SKETCH]
    sketches_GE[:, 0] *= _BRIGHTNESS_SHARE
    sketches_GE /= (sketches_GE.square().mean(1, keepdim=True) + 0.02).sqrt()
    return sketches_GE.to(groups.sizes_KJ)


def used_rows(sketches_GE: Tensor) -> np.ndarray:
    """Returns the sketches of the groups that have images."""
    return sketches_GE[sketches_GE.any(1)].cpu().double().numpy()


def codes_of(groups: Groups) -> Tensor:
    """Returns the code of each group: its sketch, and a mark that tells similar groups apart."""
    classes, clusters = groups.sizes_KJ.shape
    sketches_GE, rng = sketches_of(groups), np.random.default_rng(0)
    mixing_EE = torch.from_numpy(rng.standard_normal((SKETCH, SKETCH))).to(sketches_GE)
    phases_KE = torch.from_numpy(rng.uniform(0, 2 * math.pi, (classes, SKETCH))).to(sketches_GE)
    angles_GE = _MARK_FREQUENCY * sketches_GE @ mixing_EE + phases_KE.repeat_interleave(clusters, 0)
    codes_GE = torch.cat([_SKETCH_SCALE * sketches_GE, _MARK_SCALE * angles_GE.sin()], 1)
    return codes_GE * (groups.sizes_KJ.flatten()[:, None] > 0)


def latent_axes(groups: Groups) -> Tensor:
    """Returns the direction in latent space `(G, Z, A)` that stands for each axis of each group.

    A group's directions are orthonormal, and as close as possible to the waves that its axes
    consist of. A latent value then changes the images of all groups in a similar way.
    """
    axes_GDA = groups.axes_KJDA.flatten(0, 1).cpu()
    waves_DZ, _ = _waves(axes_GDA.shape[1])
    directions_GZA = torch.zeros(len(axes_GDA), waves_DZ.shape[1], axes_GDA.shape[2])
    for axes_DA, directions_ZA in zip(axes_GDA, directions_GZA, strict=True):
        squares_A = axes_DA.square().sum(0)
        if used := int(squares_A.count_nonzero()):
            steps_ZA = waves_DZ.T @ (axes_DA[:, :used] / squares_A[:used])
            left, _, right = torch.linalg.svd(steps_ZA, full_matrices=False)
            directions_ZA[:, :used] = left @ right
    return directions_GZA.to(groups.sizes_KJ)


def backgrounds_of(images: np.ndarray, members: Sequence[np.ndarray]) -> Tensor:
    """Returns the color and margin `(G, 4)` of each group's background; 0 if it has none.

    `members` holds each group's indices into the uint8 `images`.
    """
    rows = torch.zeros(len(members), PartsGenerator.BACKGROUND)
    for row, places in zip(rows, members, strict=True):
        if not len(places):
            continue
        seen = images[places[:: -(-len(places) // _IMAGES_MAX)]]
        color_C, margin = background_of(seen, PartsGenerator.MARGIN_MAX)
        if margin:
            row[: len(color_C)], row[-1] = torch.from_numpy(to_float(color_C)), margin / 127.5
    return rows


def _waves(values: int) -> tuple[Tensor, Tensor]:
    """Returns the coarsest waves `(D, Z)` of a thumbnail with D `values`, and their frequencies.

    A wave of color counts as finer than the same wave of brightness.
    """
    channels, steps = values // _SIDE**2, torch.arange(_SIDE).double()
    frequencies = torch.hypot(steps[:, None], steps).flatten()
    ranks = torch.cat([frequencies, *[2 * frequencies + 1] * (channels - 1)])
    order = ranks.argsort(stable=True)[: PartsGenerator.NOISE]
    waves = torch.kron(_cosines(channels), torch.kron(_cosines(_SIDE), _cosines(_SIDE)))
    return waves[:, order] / math.sqrt(channels), frequencies.repeat(channels)[order]


def _cosines(count: int) -> Tensor:
    """Returns the orthonormal basis of the discrete cosine transform, a wave in each column."""
    steps = torch.arange(count).double()
    return functional.normalize(torch.cos((steps[:, None] + 0.5) * steps * math.pi / count), dim=0)

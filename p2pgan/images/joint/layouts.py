"""Finds the mask labels whose masks can be drawn first, so that the decoder only paints them.

The decoder is given a *layout* of such a label: the real mask when it reconstructs an image, and a
drawn one otherwise. Image and mask then fit by construction. Two kinds of label can be drawn:

| kind | its masks show | it is drawn as |
| --- | --- | --- |
| scattered | many round objects anywhere, such as nuclei | random ellipses |
| compact | one roundish object, such as a lesion | an outline with the described harmonics |

A label of either kind gets a layout only if trial draws are like the site's masks (`matching`).

Shape letters: M masks, C H W image, N objects, L mask labels, A directions.
"""

import math
from collections.abc import Mapping
from typing import Final, Literal

import numpy as np
import torch
from torch.nn import functional

from p2pgan.images.joint.networks import JointGenerator
from p2pgan.images.mask_likeness import differences, object_count, objects_of

Kind = Literal["scattered", "compact"]

_OUTLINE_DICE_MIN: Final = 0.9
"""How well its outline must match the mask of a compact label, in three of four images."""

_CORNER_MIN: Final = 0.02
"""Smaller terms of an outline come from the grid of pixels. A square has 0.15."""

_HOLES_MAX: Final = 0.02
"""The share of a typical compact object that its holes may take."""

_HARMONIC_MAX: Final = 6.0

_OBJECTS_MIN: Final = 4
"""The objects in a typical mask, where specks hardly count."""

_ROUNDNESS_MIN: Final = 0.6
"""A disc has 1, and an ellipse that is three times as long as wide has this."""

_TILES, _TILE_SHARE_MIN = 4, 0.3
"""The tiles along each side, and the share of the label's mean density that each must have."""

_FIXED_SHARE_MAX: Final = 0.25
"""The share of the masks' variance that a pixel's place may explain."""

_FINENESS_MIN, _FINENESS_USUAL = 1.25, 2.5

_DRAWS: Final = 96
"""The least number of trial draws."""

_DIRECTIONS, _OUTSIDE_MAX = 16, 0.01
"""The sides of the polygon around a label's real pixels, and the share of its drawn pixels that may
lie outside that or in padding."""


def kind_of(generator: JointGenerator, shown_MHW: np.ndarray) -> Kind | None:
    """Returns how a label with these pixels can be drawn, if it can.

    Only a model's sole label can be compact, since outlines would not keep to their neighbors.
    """
    shown_MHW = shown_MHW[shown_MHW.any((1, 2))]
    if not len(shown_MHW):
        return None
    if _is_scattered(shown_MHW):
        return "scattered"
    return "compact" if generator.mask_labels == 1 and _is_compact(generator, shown_MHW) else None


def matching(
    generator: JointGenerator,
    images_MCHW: np.ndarray,
    masks_MHW: np.ndarray,
    kinds: Mapping[int, Kind],
) -> dict[int, Kind]:
    """Returns those of the `kinds`, by label from 0, whose draws are like these masks."""
    if not kinds:
        return {}
    places_M = np.tile(np.arange(len(masks_MHW)), math.ceil(_DRAWS / len(masks_MHW)))
    drawn_MHW = _with_draws(generator, masks_MHW[places_M], kinds)
    unlike = {one.label - 1 for one in differences(masks_MHW, drawn_MHW, generator.mask_labels)}
    is_padding_MHW = np.stack([*map(_padding, images_MCHW)])[places_M]
    for label in kinds:
        shown_MHW = drawn_MHW == label + 1
        is_outside_MHW = is_padding_MHW | ~_hull((masks_MHW == label + 1).any(0))
        if (shown_MHW & is_outside_MHW).sum() > _OUTSIDE_MAX * shown_MHW.sum():
            unlike.add(label)
    kept = {label: kind for label, kind in kinds.items() if label not in unlike}
    # The others are then drawn beside other neighbors.
    return kept if kept == kinds else matching(generator, images_MCHW, masks_MHW, kept)


def _with_draws(
    generator: JointGenerator, masks_MHW: np.ndarray, kinds: Mapping[int, Kind]
) -> np.ndarray:
    """Returns masks in which the labels with `kinds` are drawn anew from their descriptions."""
    values = np.zeros((len(masks_MHW), generator.described), np.float32)
    columns = slice(generator.columns["outline"].start, generator.columns["objects"].stop)
    values[:, columns] = [described(generator, mask_HW, kinds) for mask_HW in masks_MHW]
    descriptions = torch.from_numpy(values)
    noise = np.random.default_rng(0).standard_normal((len(values), generator.NOISE), np.float32)
    layouts = generator.layouts(torch.from_numpy(noise), descriptions)
    is_drawn_MLHW = layouts[..., : generator.side, : generator.side].numpy() > 0.5
    drawn_MHW = np.where(np.isin(masks_MHW, [label + 1 for label in kinds]), 0, masks_MHW)
    for label in kinds:
        drawn_MHW[is_drawn_MLHW[:, label]] = label + 1
    return drawn_MHW


def _padding(image_CHW: np.ndarray) -> np.ndarray:
    """Returns which pixels lie in two flat bands of one width along opposite edges."""
    is_flat_HW = (image_CHW == image_CHW[:, :1, :1]).all(0)
    is_padding_HW: np.ndarray = np.zeros_like(is_flat_HW)
    for flat, padding in ((is_flat_HW, is_padding_HW), (is_flat_HW.T, is_padding_HW.T)):
        first, last = int(flat.all(1).argmin()), int(flat.all(1)[::-1].argmin())
        if abs(first - last) <= 1 and min(first, last):
            padding[:first] = padding[-last:] = True
    return is_padding_HW


def _hull(shown_HW: np.ndarray) -> np.ndarray:
    """Returns which pixels lie in a convex polygon around the shown ones."""
    angles_A = 2 * np.pi * np.arange(_DIRECTIONS) / _DIRECTIONS
    rows_HW1, columns_HW1 = np.indices(shown_HW.shape)[..., None]
    reaches_HWA = rows_HW1 * np.sin(angles_A) + columns_HW1 * np.cos(angles_A)
    is_inside_HW: np.ndarray = (reaches_HWA <= reaches_HWA[shown_HW].max(0) + 0.5).all(2)
    return is_inside_HW


def described(
    generator: JointGenerator, mask_HW: np.ndarray, kinds: Mapping[int, Kind]
) -> np.ndarray:
    """Returns the values that describe a mask.

    The fineness is above 1 for a scattered label, -2 for a compact one, and otherwise 0.
    """
    outline, values_6L = np.zeros(generator.outline_size), np.zeros((6, generator.mask_labels))
    for label in range(generator.mask_labels):
        shown_HW = mask_HW == label + 1
        values_6L[:5, label] = placement(shown_HW)
        if kinds.get(label) == "scattered":
            values_6L[5, label] = fineness(shown_HW)
        elif kinds.get(label) == "compact":
            outline, values_6L[5, label] = harmonics(shown_HW), -2
    return np.concatenate([outline, values_6L.ravel()], dtype=np.float32)


def _is_compact(generator: JointGenerator, shown_MHW: np.ndarray) -> bool:
    """Returns whether outlines match the masks, and these have no holes or marked corners.

    Corners are marked if they shape an object more than its elongation does. Draws would lose them.
    """
    from scipy import ndimage  # slow to import

    holes = np.median([1 - one.sum() / ndimage.binary_fill_holes(one).sum() for one in shown_MHW])
    values = np.zeros((len(shown_MHW), generator.described))
    values[:, generator.columns["outline"]] = [harmonics(one) for one in shown_MHW]
    values[:, generator.columns["objects"]] = [[*placement(one), 0] for one in shown_MHW]
    outlines = generator.outline(torch.tensor(values, dtype=torch.float32))
    drawn_MHW = outlines[:, 0, : generator.side, : generator.side].numpy() > 0.5
    both, either = ((way(drawn_MHW, shown_MHW)).sum((1, 2)) for way in (np.minimum, np.maximum))
    first, *others = np.mean([np.abs(_moments(one)) for one in shown_MHW], 0)
    dice = np.quantile(2 * both / (both + either), 0.25)
    is_round = max(others) <= max(first, _CORNER_MIN)
    return bool(dice >= _OUTLINE_DICE_MIN and is_round and holes <= _HOLES_MAX)


def placement(shown_HW: np.ndarray) -> tuple[float, ...]:
    """Returns a label's presence, size, two coordinates and extent, as a description holds them.

    The extent is the logarithm of how much further its pixels extend than those of a disc would.
    """
    places = (2 * np.argwhere(shown_HW) + 1) / len(shown_HW) - 1
    if not (area := len(places) / shown_HW.size):
        return -1, 0, 0, 0, 0
    down, across = JointGenerator.PLACE_GAIN * places.mean(0)
    extent = math.log(max(1, places.var(0).sum() * math.pi / (2 * area))) / 2
    return 1, JointGenerator.SIZE_GAIN * math.sqrt(area), across, down, extent


def harmonics(shown_HW: np.ndarray) -> np.ndarray:
    """Returns the cosine and then the sine terms of an outline, as a description holds them."""
    terms = JointGenerator.HARMONIC_GAIN * np.array(JointGenerator.HARMONICS) * _moments(shown_HW)
    values: np.ndarray = np.concatenate([terms.real, terms.imag])
    return values.clip(-_HARMONIC_MAX, _HARMONIC_MAX)


def _moments(shown_HW: np.ndarray) -> np.ndarray:
    """Returns Fourier terms of the directions in which pixels lie from their center.

    These are the terms of the outline's squared radius, which is the area in each direction.
    """
    places = np.argwhere(shown_HW) @ np.array([1j, 1])
    if not len(places):
        return np.zeros(len(JointGenerator.HARMONICS), complex)
    angles = np.angle(places - places.mean())
    moments: np.ndarray = np.exp(1j * np.outer(JointGenerator.HARMONICS, angles)).mean(1)
    return moments


def _is_scattered(shown_MHW: np.ndarray) -> bool:
    """Returns whether random ellipses can stand for a label's pixels in these masks."""
    density_HW, mean = shown_MHW.mean(0), shown_MHW.mean()
    tiles = functional.adaptive_avg_pool2d(torch.from_numpy(density_HW)[None], _TILES)
    is_everywhere = float(tiles.min()) >= _TILE_SHARE_MIN * mean
    if not is_everywhere or density_HW.var() >= _FIXED_SHARE_MAX * mean * (1 - mean):
        return False
    objects = [*map(objects_of, shown_MHW)]
    count = np.median([object_count(areas_N) for areas_N, _ in objects])
    roundness = np.median([np.average(of_N, weights=areas_N) for areas_N, of_N in objects])
    return bool(count >= _OBJECTS_MIN and roundness >= _ROUNDNESS_MIN)


def fineness(shown_HW: np.ndarray) -> float:
    """Returns the logarithm of how often a typical object fits across the image."""
    if not shown_HW.any():
        return _FINENESS_USUAL
    areas_N, roundness_N = objects_of(shown_HW)
    # Objects that touch are less round, and count as several.
    diameter = 2 * math.sqrt((areas_N * roundness_N).mean() / math.pi)
    return max(_FINENESS_MIN, math.log(len(shown_HW) / diameter))

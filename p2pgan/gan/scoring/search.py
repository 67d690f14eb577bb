"""Finds the training image that each of some images may copy, even if the copy is not exact.

Coarse descriptions shortlist a few training images, each with a flip, shift and zoom. Those are
aligned with the query, and their details are compared. The query's *ratio* is its distance to the
nearest of them, divided by that to the fourth nearest patient (after Lowe 2004, and Carlini et al.
2023). A copy has a ratio near 0. A blurred, plain or common image is about equally near to many
patients, and has a ratio near 1.

Shape letters: K queries, M training images, H W image, D pixels, Z zooms, V poses, F frequencies,
A axes of a description, S sketch, J candidates, N real images that are no copies.
"""

import math
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Final

import torch
from torch import Tensor
from torch.nn import functional

from p2pgan.gan.scoring.alignment import (
    aligned_errors,
    border_of,
    centers,
    moved,
    offsets,
    polynomials,
    slopes,
)
from p2pgan.pixels import ImagesU8, to_float
from p2pgan.seeds import EVERYONE, stream

SIDE: Final = 32
"""The largest side at which images are compared."""

NEIGHBOR: Final = 4
"""The rank of the patient whose distance divides."""

_WAVES, _AXES, _ZOOMS = 7, 40, (1.0, 1.1, 1 / 1.1)
"""The cosine waves along each side that describe an image, the axes that are kept of their
products, and the zooms that are tried."""

_SHORTLISTED, _ALIGNED, _SLICES = 64, 8, 4
"""The training images that are tried in every pose, those of them that are aligned, and how many
of the very nearest may belong to one patient."""

_ERROR_MIN, _SCALE_MIN = 1e-7, 0.01
"""The least unexplained share of detail, and the least one that divides for an unaltered copy. That
is a copy even if other training images are shifted or faded versions of the same."""

_SKETCHED, _SAME_MAX = 24, 0.05
"""The random directions along which training images are tested for being the same, and the largest
distance between such images, as a share of their contrast."""

_LEVEL: Final = 2 / 255
"""One gray level, in images from -1 to 1."""

_LEVELS_MIN, _CORNERS_MIN = 12, 64
"""The gray levels, or else the corners, from which an image is not simple."""

_UNEXPLAINED_MIN: Final = 0.05
"""The share of a query's detail that other patients must leave unexplained for it to be special."""

_DOT_SHARE: Final = 0.01
"""The share of an image's pixels that are clipped at each end of its gray levels."""

DUPLICATE_MAX: Final = 0.25
"""The largest ratio of a real image that can count as a duplicate."""

_GAP: Final = 4
"""If so many times more ratios lie below `DUPLICATE_MAX` than just above, all are duplicates.
Chance gives at most twice as many."""

_VALUES_AT_ONCE, _QUERIES_AT_ONCE = 2**21, 24
"""The pixels that are converted at a time, and the queries of `SIDE` that fit the cache."""


def in_parts(images: ImagesU8) -> Iterator[Tensor]:
    """Yields uint8 images as floats in [-1, 1], a few at a time."""
    step = max(1, _VALUES_AT_ONCE // math.prod(images.shape[1:]))
    for start in range(0, max(1, len(images)), step):
        yield torch.from_numpy(to_float(images[start : start + step]))


def shrunk(images_KCHW: Tensor) -> Tensor:
    """Returns the images with at most `SIDE` pixels per side."""
    height, width = images_KCHW.shape[2:]
    if max(height, width) <= SIDE:
        return images_KCHW
    return functional.adaptive_avg_pool2d(images_KCHW, (min(height, SIDE), min(width, SIDE)))


def _grays(parts: Iterable[Tensor]) -> Tensor:
    """Returns the small gray images that are compared. Half precision saves memory."""
    grays = (shrunk(part.cpu().mean(1, keepdim=True))[:, 0] for part in parts)
    return torch.cat([_without_dots(gray_KHW).half() for gray_KHW in grays])


def _without_dots(images_KHW: Tensor) -> Tensor:
    """Clips each image's few most extreme pixels.

    One bright dot would outweigh a faint texture, and make any two images with a dot alike.
    """
    pixels_KD = images_KHW.flatten(1)
    count = 1 + int(_DOT_SHARE * pixels_KD.shape[1])
    low_K, high_K = (pixels_KD.topk(count, largest=side).values[:, -1] for side in (False, True))
    return images_KHW.clamp(low_K[:, None, None], high_K[:, None, None])


def are_blank(images_KD: Tensor) -> Tensor:
    """Returns a mask of the nearly uniform images, which tell nothing about a patient.

    A faint texture is not blank, but a few dots on one are.
    """
    offsets_KD = (images_KD - images_KD.median(1, keepdim=True).values).abs()
    clear_K1 = (offsets_KD.amax(1, keepdim=True) / 8).clamp(0.5 * _LEVEL, 8 * _LEVEL)
    return (offsets_KD > clear_K1).float().mean(1) < 0.03


def _are_simple(images_KHW: Tensor) -> Tensor:
    """Returns a mask of the images that another can equal by chance.

    They have few gray levels, and few clear corners between those.
    """
    levels_KHW = (images_KHW / _LEVEL + 0.5).round()
    levels_K = 1 + (levels_KHW.flatten(1).sort(1).values.diff(dim=1) != 0).sum(1)
    corners_K = (levels_KHW.diff(dim=1).diff(dim=2).abs() > _LEVELS_MIN).sum((1, 2))
    return (levels_K < _LEVELS_MIN) & (corners_K < _CORNERS_MIN)


def are_duplicates(ratios_N: Tensor) -> Tensor:
    """Returns a mask of the real images that are duplicates of another patient's training image.

    Their ratios are far below what the other ratios explain. They would otherwise pass for chance,
    and hide all copies. Duplicates also distort the bound, so it is fitted again without them.
    """
    are_low_N = ratios_N < DUPLICATE_MAX
    are_just_above_N = (ratios_N < 2 * DUPLICATE_MAX) & ~are_low_N
    if are_low_N.sum() > _GAP * (1 + are_just_above_N.sum()):
        return are_low_N
    found_N = torch.zeros_like(are_low_N)
    while len(others := ratios_N[~found_N]):
        # The lower quartile itself may be a duplicate.
        bound = max(_chance_bound(others, *shares) for shares in ((0.25, 0.5), (0.5, 0.75)))
        if not (others < min(bound, DUPLICATE_MAX)).any():
            break
        found_N = ratios_N < min(bound, DUPLICATE_MAX)
    return found_N


def _chance_bound(ratios_N: Tensor, few: float, more: float) -> float:
    """Returns the ratio below which chance puts half an image.

    The share of images grows as a power of the ratio, which is fitted at two shares.
    """
    low, high = ratios_N.quantile(torch.tensor([few, more]).to(ratios_N)).tolist()
    return float(low * min(1, 0.5 / len(ratios_N) / few) ** math.log(high / low, more / few))


def nearest_patients(distances_KM: Tensor, patients_KM: Tensor) -> Tensor:
    """Returns `(K, NEIGHBOR)`: the distances to the nearest patients, and infinity for lack of one.

    `patients_KM` may be one row for all. `distances_KM` is overwritten.
    """
    distances, patients_KM = [], patients_KM.expand_as(distances_KM)
    for _ in range(NEIGHBOR):
        least_K1, place_K1 = distances_KM.min(1, keepdim=True)
        distances_KM.masked_fill_(patients_KM == patients_KM.gather(1, place_K1), math.inf)
        distances.append(least_K1)
    return torch.cat(distances, 1)


@dataclass(frozen=True)
class Matches:
    """The training image that each query resembles most, with the ratio.

    The distance is Euclidean, between the small gray images without their borders, after a flip, a
    whole shift and a zoom.
    """

    distances_K: Tensor
    places_K: Tensor
    ratios_K: Tensor
    are_telling_K: Tensor
    """Whether chance would hardly make an image as near. It can if the training image is simple, or
    if the query is no unaltered copy and other patients' images explain nearly all of it too."""


def _waves(side: int, border: int, scale: float, move: float) -> Tensor:
    """Returns `(F, side)`: cosine waves over the part of a row that shows another row's center."""
    half = side / 2 - border
    places = (offsets(side) + move) / scale / half
    window = ((1 - places.abs()) * 2.5 + 0.5).clamp(0, 1)  # soft edges forgive small shifts
    counts_F = torch.arange(min(_WAVES, side - 2 * border))
    waves = (math.pi / 2 * (places + 1) * counts_F[:, None]).cos() * window
    waves[1:] -= waves[1:].sum(1, keepdim=True) * window / window.sum()  # brightness has no effect
    return waves


class _Poses:
    """Describes images of one size in every flip, shift and zoom."""

    def __init__(self, height: int, width: int) -> None:
        border = border_of(height, width)
        zooms = _ZOOMS if border > 1 else _ZOOMS[:1]
        steps = [(sign, move) for sign in (1, -1) for move in range(-border, border + 1)]
        self._unmoved = [_waves(side, border, 1, 0) for side in (height, width)]
        self._rows, self._columns = (
            torch.stack(
                [torch.cat([_waves(side, border, z * s, move) for s, move in steps]) for z in zooms]
            )
            for side in (height, width)
        )
        poses = [(z * sx, z * sy, x, y) for z in zooms for sy, y in steps for sx, x in steps]
        self.scales_V2, self.moves_V2 = torch.split(torch.tensor(poses), 2, 1)
        is_even = (self.moves_V2 % 2 == 0).all(1) | (border < 2)
        self.are_coarse_V = is_even & (self.scales_V2[:, 0].abs() == 1)
        """The poses that are tried with all training images."""

    def unmoved(self, images_KHW: Tensor) -> Tensor:
        """Returns the descriptions `(K, F)` of images as they are. The first is the brightness."""
        rows, columns = self._unmoved
        return (rows @ images_KHW @ columns.T).flatten(-2)

    def all(self, images_KHW: Tensor) -> Tensor:
        """Returns the descriptions `(K, V, F)` in all poses."""
        products = self._rows @ images_KHW[:, None] @ self._columns.mT
        down, across = map(len, self._unmoved)
        products = torch.unflatten(torch.unflatten(products, 3, (-1, across)), 2, (-1, down))
        return products.transpose(3, 4).reshape(len(images_KHW), -1, down * across)


def _axes(poses: _Poses, images_MHW: Tensor) -> Tensor:
    """Returns `(F, A)`: the axes along which images differ most, for how much a warp moves them."""
    described_MF = poses.unmoved(images_MHW)[:, 1:]
    if not described_MF.numel():  # images of one pixel
        return torch.zeros(1, 1)
    lengths_M1 = described_MF.norm(dim=1, keepdim=True) + 1e-3
    warps_PHW = polynomials(*images_MHW.shape[1:], 2)[0].view(-1, *images_MHW.shape[1:])
    changes = poses.unmoved(slopes(images_MHW)[:, :, None] * warps_PHW)[..., 1:]
    changes_NF = (changes.flatten(1, 2) / lengths_M1[:, None]).flatten(0, 1)
    spreads_F, axes_FF = torch.linalg.eigh(changes_NF.T @ changes_NF)
    axes_FF = axes_FF * (spreads_F + 0.1 * spreads_F.mean() + 1e-6).rsqrt()
    whitened_MF = (described_MF / lengths_M1) @ axes_FF
    axes_FA = axes_FF @ torch.linalg.eigh(whitened_MF.T @ whitened_MF)[1][:, -_AXES:]
    return functional.pad(axes_FA, (0, 0, 1, 0))  # the brightness is left out


def _sketches(images_MHW: Tensor) -> Tensor:
    """Returns short rows that lie about as far apart as the images do, whatever their flips.

    A flip changes only the sign of an image's product with a pattern that is even or odd along each
    side. The last value is the contrast.
    """
    shape, rng = (_SKETCHED, *images_MHW.shape[1:]), stream(0, EVERYONE, "audit")
    patterns_SHW = torch.from_numpy(rng.standard_normal(shape)).float()
    for axis in (1, 2):
        signs_S11 = (-1) ** (torch.arange(_SKETCHED) // axis)[:, None, None]
        patterns_SHW = patterns_SHW + signs_S11 * patterns_SHW.flip(axis)
    images_MD = images_MHW.flatten(1)
    products_MS = images_MD @ patterns_SHW.flatten(1).T / (2 * math.sqrt(_SKETCHED))
    contrasts_M1 = (images_MD - images_MD.mean(1, keepdim=True)).norm(dim=1, keepdim=True)
    return torch.cat([products_MS.abs(), contrasts_M1], 1)


def _are_repeated(sketches_KJS: Tensor) -> Tensor:
    """Returns a mask `(K, J)` of the candidates that are the same image as an earlier one."""
    offsets_KJS = sketches_KJS - sketches_KJS[:, :1]  # small numbers round less
    are_same_KJJ = torch.cdist(offsets_KJS, offsets_KJS) < _SAME_MAX * sketches_KJS[..., -1:]
    return are_same_KJJ.tril(-1).any(2)


class Search:
    """Holds training images, and finds those that other images resemble most.

    All images are given in parts `(K, C, H, W)` with values in [-1, 1]. Colors are not compared.
    """

    def __init__(self, training: Iterable[Tensor], patients_M: Tensor | None = None) -> None:
        """Without `patients_M`, each training image counts as a patient."""
        self._training_MHW = training_MHW = _grays(training)
        count, height, width = training_MHW.shape
        self._patients_M = torch.arange(count) if patients_M is None else patients_M
        known, self._numbers_M = torch.unique(self._patients_M, return_inverse=True)
        self._patient_count = len(known)
        self._poses = poses = _Poses(height, width)
        self._axes_FA = _axes(poses, training_MHW[:: -(-count // 200)].float())
        described, sketches, blank, simple = [], [], [], []
        for part in torch.split(training_MHW, 1000):
            described.append(self._along_axes(poses.unmoved(part.float())))
            sketches.append(_sketches(part.float()))
            blank.append(are_blank(centers(part.float()).flatten(1)))
            simple.append(blank[-1] | _are_simple(part.float()))
        self.are_simple_M = torch.cat(simple)
        self._described_MA, self._sketches_MS = torch.cat(described), torch.cat(sketches)
        self.are_blank_M = torch.cat(blank)
        """A mask of the training images of which only unaltered copies count."""

    def _along_axes(self, described_KF: Tensor) -> Tensor:
        return functional.normalize(described_KF @ self._axes_FA, dim=-1)

    def matches(self, images: Iterable[Tensor], own_K: Tensor | None = None) -> Matches:
        """Searches for each image, but not among the images of its patient in `own_K`."""
        queries_KHW = _grays(images)
        if not len(queries_KHW):
            nothing = torch.zeros(0, dtype=torch.float64)
            return Matches(nothing, nothing.long(), nothing, nothing.bool())
        step = _QUERIES_AT_ONCE * SIDE // max(8, *queries_KHW.shape[1:])
        found = [
            self._matches(queries_KHW[part].float(), None if own_K is None else own_K[part])
            for part in torch.split(torch.arange(len(queries_KHW)), step)
        ]
        return Matches(*map(torch.cat, zip(*found, strict=True)))

    def _matches(self, queries_KHW: Tensor, own_K: Tensor | None) -> tuple[Tensor, ...]:
        places_KJ, poses_KJ, are_others_KJ = self._candidates(queries_KHW, own_K)
        candidates_KJHW = self._training_MHW[places_KJ].float()
        scales_KJ2, moves_KJ2 = self._poses.scales_V2[poses_KJ], self._poses.moves_V2[poses_KJ]
        errors_KJ = aligned_errors(queries_KHW, candidates_KJHW, scales_KJ2, moves_KJ2)
        errors_KJ = errors_KJ.where(are_others_KJ, math.inf)
        best = torch.arange(len(errors_KJ))[:, None], errors_KJ.argmin(1, keepdim=True)
        nearest_KJ = nearest_patients(errors_KJ, self._patients_M[places_KJ]).clamp(_ERROR_MIN, 1)
        places_K = places_KJ[best][:, 0]
        are_changed_K = (queries_KHW - self._training_MHW[places_K]).abs().amax((1, 2)) > _LEVEL
        scales_K = nearest_KJ[:, -1].maximum(_SCALE_MIN * ~are_changed_K)
        ratios_K = (nearest_KJ[:, 0] / scales_K).sqrt()
        shown_K1HW = moved(candidates_KJHW[best], scales_KJ2[best], moves_KJ2[best][..., None])
        distances_K = (shown_K1HW[:, 0] - centers(queries_KHW)).flatten(1).norm(dim=1)
        distances_K = distances_K.where(are_others_KJ.any(1), math.inf)
        ratios_K[self.are_blank_M[places_K] & are_changed_K] = 1
        are_special_K = ~are_changed_K | (nearest_KJ[:, -1] >= _UNEXPLAINED_MIN)
        are_telling_K = are_special_K & ~self.are_simple_M[places_K]
        return distances_K.double(), places_K, ratios_K.double(), are_telling_K

    def _candidates(
        self, queries_KHW: Tensor, own_K: Tensor | None
    ) -> tuple[Tensor, Tensor, Tensor]:
        """Returns the places and poses to align, and a mask of those that may be matched."""
        posed_KVA = self._along_axes(self._poses.all(queries_KHW))
        coarse_KVA = posed_KVA[:, self._poses.are_coarse_V]
        likeness_KM = torch.stack([(one @ self._described_MA.T).amax(0) for one in coarse_KVA])
        if own_K is not None:
            likeness_KM.masked_fill_(self._patients_M == own_K[:, None], -math.inf)
        rough_KJ, places_KJ = self._best(
            likeness_KM, self._numbers_M, _SHORTLISTED, _SHORTLISTED // 2
        )
        likeness_KJV = self._described_MA[places_KJ] @ posed_KVA.mT
        # An image that is there several times would otherwise hide its copies.
        are_new_KJ = rough_KJ.isfinite() & ~_are_repeated(self._sketches_MS[places_KJ])
        likeness_KJ = likeness_KJV.amax(2).where(are_new_KJ, -math.inf)
        fine_KJ, order_KJ = self._best(likeness_KJ, self._numbers_M[places_KJ], _ALIGNED, _SLICES)
        rows_K1 = torch.arange(len(queries_KHW))[:, None]
        poses_KJ = likeness_KJV[rows_K1, order_KJ].argmax(2)
        return places_KJ[rows_K1, order_KJ], poses_KJ, fine_KJ.isfinite()

    def _best(
        self, likeness_KM: Tensor, numbers_KM: Tensor, count: int, free: int
    ) -> tuple[Tensor, Tensor]:
        """Returns the `count` highest values of each row, and their places.

        After the first `free`, only a patient's best image counts, so that the slices of one
        patient do not crowd out the other patients.
        """
        total, numbers_KM = likeness_KM.shape[1], numbers_KM.expand_as(likeness_KM)
        if self._patient_count < len(self._patients_M):
            best = torch.full((len(likeness_KM), self._patient_count), -math.inf)
            best.scatter_reduce_(1, numbers_KM, likeness_KM, "amax")
            are_kept_KM = likeness_KM == best.gather(1, numbers_KM)
            are_kept_KM.scatter_(1, likeness_KM.topk(min(free, total)).indices, value=True)
            likeness_KM = likeness_KM.where(are_kept_KM, -math.inf)
        values_KJ, places_KJ = likeness_KM.topk(min(count, total))
        return values_KJ, places_KJ

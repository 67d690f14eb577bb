"""Aligns pairs of small gray images, and alters images as a generator alters what it copies.

Each query has a few candidates. They are moved onto the query by the method of Lucas and Kanade
(1981). Its linear system is built from the query alone, so that all candidates share it.

An alteration's lengths are in pixels for sides of 28 to 64, and follow the side beyond these.

Shape letters: K queries, J candidates of each, H W image, D compared pixels, P terms of a
movement, T terms of a tone, F frequencies, C channels.
"""

import math
from collections.abc import Callable, Iterable
from functools import cache
from typing import Final

import numpy as np
import torch
from torch import Tensor
from torch.nn import functional

from p2pgan.pixels import ImagesU8

_BORDER_MAX: Final = 3

_STAGES: Final = ((1, 2, 1.0), (5, 3, 5.0))
"""For each stage of an alignment: the degree of the polynomial that moves the pixels, the steps,
and the factor on the error. A warp makes any two images more alike, so it must gain that factor."""

_SMOOTHING, _DAMPING, _STIFFNESS = 0.8, 1.25, 4e-5
"""The blur under which images are aligned, the factor that shortens a step, and the penalty on a
movement, which grows with its degree."""

_FINE_SIDE: Final = 12
"""With fewer compared pixels along a side, noise cannot be told from detail, and a warp would turn
one image into another."""

_DETAIL: Final = 0.45
"""The frequency, in half waves per pixel, beyond which details fade from a comparison."""

_NOISE_SHARE, _KEPT_MIN = 0.5, 0.15
"""The share of a query's noise that is deducted from an error, and the least share that remains."""


def border_of(height: int, width: int) -> int:
    """Returns the pixels at each edge that are not compared, because a shift may change them."""
    return min(_BORDER_MAX, min(height, width) // 8)


def centers(images_KHW: Tensor) -> Tensor:
    """Returns the images without their borders."""
    height, width = images_KHW.shape[-2:]
    border = border_of(height, width)
    return images_KHW[..., border : height - border, border : width - border]


def offsets(side: int) -> Tensor:
    """Returns how far each pixel of a row lies from its middle."""
    return torch.arange(side) - (side - 1) / 2


def pixel_grid(height: int, width: int) -> Tensor:
    """Returns `(H, W, 2)`: how far each pixel lies right of the middle, and below it."""
    return torch.stack(torch.meshgrid(offsets(width), offsets(height), indexing="xy"), 2)


@cache
def _gaussian(side: int, deviation: float) -> Tensor:
    gaps = offsets(side)[:, None] - offsets(side)
    weights = (-0.5 * (gaps / deviation).square()).softmax(1)
    return weights.where(weights > 1e-6, 0)  # products of tiny numbers are slow


def blurred(images_KHW: Tensor, deviation: float) -> Tensor:
    """Applies a Gaussian blur to the last two dimensions."""
    height, width = images_KHW.shape[-2:]
    return _gaussian(height, deviation) @ (images_KHW @ _gaussian(width, deviation).T)


def slopes(images_KHW: Tensor) -> Tensor:
    """Returns `(K, 2, H, W)`: how much each pixel changes toward the right, and downward."""
    padded = functional.pad(images_KHW[:, None], [1] * 4, mode="replicate")[:, 0]
    across = padded[:, 1:-1, 2:] - padded[:, 1:-1, :-2]
    down = padded[:, 2:, 1:-1] - padded[:, :-2, 1:-1]
    return torch.stack([across, down], 1) / 2


@cache
def polynomials(height: int, width: int, degree: int) -> tuple[Tensor, Tensor]:
    """Returns the products of Legendre polynomials up to a total degree, and their degrees.

    The products are `(P, H * W)`, and those of a lower degree come first.
    """
    rows, columns = (
        np.polynomial.legendre.legvander(np.linspace(-1, 1, side), degree).T
        for side in (height, width)
    )
    pairs = [(total, down) for total in range(degree + 1) for down in range(total + 1)]
    terms = [np.outer(rows[down], columns[total - down]).ravel() for total, down in pairs]
    return torch.from_numpy(np.stack(terms)).float(), torch.tensor([total for total, _ in pairs])


def moved(candidates_KJHW: Tensor, scales_KJ2: Tensor, moves_KJ2D: Tensor) -> Tensor:
    """Returns the centers of the candidates as their queries show them.

    A query's pixel is taken from its own place plus its move, divided by the scale. Both have the
    horizontal value first, and a negative scale flips.
    """
    height, width = candidates_KJHW.shape[2:]
    grid_2D = centers(pixel_grid(height, width).permute(2, 0, 1)).flatten(1)
    factors_KJ2 = 2 / (scales_KJ2 * torch.tensor([width, height]))
    places_KJ2D = (grid_2D + moves_KJ2D).mul_(factors_KJ2[..., None])
    values = functional.grid_sample(
        candidates_KJHW.flatten(0, 1)[:, None],
        places_KJ2D.flatten(0, 1).mT[:, None],
        padding_mode="border",
        align_corners=False,
    )
    return values.view(centers(candidates_KJHW).shape)


def aligned_errors(
    queries_KHW: Tensor, candidates_KJHW: Tensor, scales_KJ2: Tensor, moves_KJ2: Tensor
) -> Tensor:
    """Returns the share of each query's detail that each of its candidates does not explain.

    The alignment starts from `scales_KJ2` and `moves_KJ2`, as in `moved`.
    """
    details, movement = _Details(centers(queries_KHW)), _Movement(queries_KHW)
    errors_KJ, terms_KJ2P = torch.ones(scales_KJ2.shape[:2]), moves_KJ2[..., None]
    shown_KJHW = moved(candidates_KJHW, scales_KJ2, terms_KJ2P)
    for degree, steps, factor in _STAGES if details.are_fine else _STAGES[:1]:
        basis_PD, degrees_P = polynomials(*shown_KJHW.shape[2:], degree)
        terms_KJ2P = functional.pad(terms_KJ2P, (0, len(basis_PD) - terms_KJ2P.shape[3]))
        movement.prepare(basis_PD, degrees_P)
        for _ in range(steps):
            terms_KJ2P = movement.improved(terms_KJ2P, shown_KJHW)
            shown_KJHW = moved(candidates_KJHW, scales_KJ2, terms_KJ2P @ basis_PD)
        errors_KJ = errors_KJ.minimum(factor * details.errors(shown_KJHW))
    return errors_KJ


def _centered(images_KHW: Tensor) -> Tensor:
    return images_KHW - images_KHW.mean((-2, -1), keepdim=True)


def _unit(vectors_KD: Tensor) -> Tensor:
    lengths_K1: Tensor = vectors_KD.norm(dim=-1, keepdim=True)
    return vectors_KD * (1 / lengths_K1.clamp(min=1e-4))


class _Movement:
    """Takes the steps of Gauss and Newton that move candidates toward their queries."""

    def __init__(self, queries_KHW: Tensor) -> None:
        smooth_KHW = _centered(blurred(centers(queries_KHW), _SMOOTHING))
        lengths_K = smooth_KHW.flatten(1).norm(dim=1).clamp(min=1e-4)
        slopes_K2D = blurred(centers(slopes(queries_KHW)), _SMOOTHING).flatten(2)
        self._slopes_K2D = slopes_K2D * (_DAMPING / lengths_K[:, None, None])
        # Without these terms, a movement would try to imitate a blur or another tone.
        tones = [smooth_KHW, blurred(smooth_KHW, 1.0), smooth_KHW.square()]
        self._tones_KTD = _unit(_centered(torch.stack(tones, 1)).flatten(2))

    def prepare(self, basis_PD: Tensor, degrees_P: Tensor) -> None:
        """Builds the linear system for movements that are sums of the rows of `basis_PD`."""
        changes_KPD = (self._slopes_K2D[:, :, None] * basis_PD).flatten(1, 2)
        changes_KPD -= changes_KPD.mean(2, keepdim=True)
        self._changes_KPD = torch.cat([changes_KPD, self._tones_KTD], 1)
        penalties_P = _STIFFNESS * ((degrees_P - 1).clamp(min=0).square() + (degrees_P > 0) / 2)
        self._penalties_P = functional.pad(penalties_P.repeat(2), (0, self._tones_KTD.shape[1]))
        system_KPP = self._changes_KPD @ self._changes_KPD.mT + (self._penalties_P + 1e-5).diag()
        self._inverse_KPP = torch.linalg.inv_ex(system_KPP)[0][..., : changes_KPD.shape[1]]

    def improved(self, terms_KJ2P: Tensor, shown_KJHW: Tensor) -> Tensor:
        """Returns better terms than those under which the candidates look like `shown_KJHW`."""
        shown_KJD = _unit(_centered(blurred(shown_KJHW, _SMOOTHING)).flatten(2))
        pulls_KJP = (self._tones_KTD[:, :1] - shown_KJD) @ self._changes_KPD.mT
        terms_KJP = functional.pad(terms_KJ2P.flatten(2), (0, self._tones_KTD.shape[1]))
        steps_KJP: Tensor = (pulls_KJP - self._penalties_P * terms_KJP) @ self._inverse_KPP
        return terms_KJ2P + steps_KJP.view_as(terms_KJ2P).nan_to_num(0, 0, 0)


@cache
def _spectrum(height: int, width: int) -> tuple[Tensor, Tensor, Tensor, Tensor]:
    """Returns the cosine waves along both sides, the weight of each product, and its blur's."""
    waves, counts = [], []
    for side in (height, width):
        count_F = torch.arange(min(side, 18))
        angles = math.pi / side * (torch.arange(side) + 0.5) * count_F[:, None]
        waves.append(functional.normalize(angles.cos(), dim=1))
        counts.append(count_F)
    # All pixels of a tiny image matter, so its waves count as those of a larger one.
    frequencies_F = torch.hypot(counts[0][:, None] / max(height, 22), counts[1] / max(width, 22))
    weights_F = frequencies_F * (-(frequencies_F / _DETAIL).square()).exp()
    blurs_F = -(math.pi**2) / 2 * ((counts[0][:, None] / height) ** 2 + (counts[1] / width) ** 2)
    return waves[0], waves[1], weights_F.flatten(), blurs_F.exp().flatten()


class _Details:
    """Compares the middle frequencies of images.

    The lowest ones are what alike images share, and the highest are lost to noise and resampling.
    """

    def __init__(self, queries_KHW: Tensor) -> None:
        height, width = queries_KHW.shape[1:]
        self.are_fine = min(height, width) >= _FINE_SIDE
        self._rows, self._columns, self._weights_F, self._blurs_F = _spectrum(height, width)
        self._queries_K1F = self._of(_centered(queries_KHW))[:, None]
        self._noise_K1 = torch.zeros(len(queries_KHW), 1)
        if self.are_fine:  # by the median of second differences, which edges hardly affect
            rough_K = queries_KHW.diff(2, 1).diff(2, 2).flatten(1).abs().median(1).values
            variances_K1 = (rough_K[:, None] / (6 * 0.6745)).square()
            self._noise_K1 = _NOISE_SHARE * variances_K1 * self._weights_F.square().sum()

    def _of(self, images_KHW: Tensor) -> Tensor:
        return (self._rows @ (images_KHW @ self._columns.T)).flatten(-2) * self._weights_F

    def errors(self, shown_KJHW: Tensor) -> Tensor:
        """Returns the unexplained shares, after the best change of contrast, tone and sharpness."""
        shown_KJHW = _centered(shown_KJHW)
        plain_KJF = self._of(shown_KJHW)
        tones = [plain_KJF, plain_KJF * self._blurs_F, self._of(shown_KJHW.square())]
        left_KJF = self._queries_K1F
        for place, tone_KJF in enumerate(tones):  # by Gram and Schmidt
            for earlier_KJF in tones[:place]:
                tone_KJF = _without(tone_KJF, earlier_KJF)
            tones[place] = _unit(tone_KJF)
            left_KJF = _without(left_KJF, tones[place])
        # The constant makes the share of a uniform query 1.
        return (self._energy(left_KJF) + 1e-10) / (self._energy(self._queries_K1F) + 1e-10)

    def _energy(self, details_KJF: Tensor) -> Tensor:
        energy_KJ = details_KJF.square().sum(2)
        return (energy_KJ - self._noise_K1).maximum(_KEPT_MIN * energy_KJ)


def _without(vectors_KJF: Tensor, units_KJF: Tensor) -> Tensor:
    return vectors_KJF.addcmul(units_KJF, (vectors_KJF * units_KJF).sum(2, keepdim=True), value=-1)


_NOISE, _BLUR, _SHIFT, _ZOOM, _WARP = 20, 1.0, 3, 1.1, 2.0
"""The deviation of the noise in gray levels, that of the blur, the largest shift, the factor of a
zoom, and the farthest that a warp moves a pixel along each axis."""

Rng = np.random.Generator


def _pixel_unit(x_KCHW: Tensor) -> float:
    side = min(x_KCHW.shape[2:])
    return side / min(max(side, 28), 64)


def _uniform(rng: Rng, low: float, high: float, *shape: int) -> Tensor:
    return torch.from_numpy(rng.uniform(low, high, shape)).float()


def _moved(x_KCHW: Tensor, moves_KHW2: Tensor) -> Tensor:
    """Takes each pixel from the place that lies `moves_KHW2` pixels to its right and below it."""
    height, width = x_KCHW.shape[2:]
    places_KHW2 = (pixel_grid(height, width) + moves_KHW2) * 2 / torch.tensor([width, height])
    return functional.grid_sample(x_KCHW, places_KHW2, padding_mode="border", align_corners=False)


def _flip(x_KCHW: Tensor, rng: Rng) -> Tensor:
    return x_KCHW.flip(3)


def _zoom(x_KCHW: Tensor, rng: Rng) -> Tensor:
    factors_K = _ZOOM ** _uniform(rng, -1, 1, len(x_KCHW), 1, 1, 1).sign()
    return _moved(x_KCHW, (factors_K - 1) * pixel_grid(*x_KCHW.shape[2:]))


def _warp(x_KCHW: Tensor, rng: Rng) -> Tensor:
    knots = _uniform(rng, -1, 1, len(x_KCHW), 2, 4, 4)
    moves_K2HW = functional.interpolate(knots, x_KCHW.shape[2:], mode="bicubic", align_corners=True)
    moves_K2HW *= _WARP * _pixel_unit(x_KCHW) / moves_K2HW.abs().amax((2, 3), keepdim=True)
    return _moved(x_KCHW, moves_K2HW.permute(0, 2, 3, 1))


def _shift(x_KCHW: Tensor, rng: Rng) -> Tensor:
    farthest = max(1, round(_SHIFT * _pixel_unit(x_KCHW)))
    steps = [step for step in range(-farthest, farthest + 1) if step]
    return _moved(x_KCHW, torch.from_numpy(rng.choice(steps, (len(x_KCHW), 1, 1, 2))))


def _contrast(x_KCHW: Tensor, rng: Rng) -> Tensor:
    gammas_K = 1.25 ** _uniform(rng, -1, 1, len(x_KCHW), 1, 1, 1)
    return 0.6 * 255 * (x_KCHW / 255) ** gammas_K + _uniform(rng, 0, 100, len(x_KCHW), 1, 1, 1)


def _blur(x_KCHW: Tensor, rng: Rng) -> Tensor:
    return blurred(x_KCHW, _BLUR * _pixel_unit(x_KCHW))


def _noise(x_KCHW: Tensor, rng: Rng) -> Tensor:
    return x_KCHW + _NOISE * torch.from_numpy(rng.standard_normal(x_KCHW.shape, np.float32))


ALTERATIONS: Final[dict[str, Callable[[Tensor, Rng], Tensor]]] = {
    "flip": _flip,
    "zoom": _zoom,
    "warp": _warp,
    "shift": _shift,
    "contrast": _contrast,
    "blur": _blur,
    "noise": _noise,
}
"""The alterations by name. They take and return gray levels from 0 to 255."""


def altered(images: ImagesU8, names: Iterable[str], rng: Rng) -> ImagesU8:
    """Returns the images after each of the named `ALTERATIONS` in turn."""
    x_KCHW = torch.from_numpy(images.astype(np.float32))
    for name in names:
        x_KCHW = ALTERATIONS[name](x_KCHW, rng).clamp(0, 255)
    return x_KCHW.round().byte().numpy()

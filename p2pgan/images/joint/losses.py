"""The losses by which the decoder learns to reconstruct an image from its description.

A description leaves most pixels open, so the losses mainly compare statistics, which a sharp image
can match as well as a blurred one. The discriminator's heads judge the rest.

Shape letters: B batch, C H W image.
"""

import math
from collections.abc import Sequence
from functools import cache
from typing import Final, NamedTuple

import torch
from torch import Tensor
from torch.nn import functional

from p2pgan.gan.losses import Curve
from p2pgan.images.joint.conditioning import opponent, standardized
from p2pgan.images.joint.networks import JointGenerator

WEIGHTS: Final = {
    "fooling": 3.0,  # the discriminator's heads take the reconstruction for real
    "pixels": 20.0,  # it has roughly the pixels of the real image
    "layout": 10.0,  # and its thumbnail, and its features in each quarter
    "features": 10.0,  # its feature maps point the same way as the real image's
    "content": 5.0,  # and so do their means over the image
    "variety": 20.0,  # two reconstructions resemble each other as much as their real images do
    "spread": 10.0,  # each feature varies as much over the image
    "roughness": 5.0,  # neighboring pixels differ as much
    "spectrum": 5.0,  # and each band of frequencies is as strong
    "description": 20.0,  # in MD-GAN, it has the requested description in place of all these
    "masks": 10.0,  # its mask is the one that the discriminator finds in it
    "mirroring": 2000.0,  # its warp stays within the image
    "replay": 20.0,  # other sites' images stay as they are
    "prior": 1.0,  # the prior's flow leads to the site's descriptions
}
"""The weight of each of the generator's losses, unless the run's recipe says otherwise."""

_BAND_EDGES: Final = (0.04, 0.08, 0.14, 0.21, 0.29, 0.37, 0.45)
"""The frequencies, in cycles per pixel, that divide each axis of the spectrum into bands."""

_STAGES: Final = 3
"""The number of the frozen network's stages. Losses sum over them, and average over the views."""

_TEMPLATE_STAGES: Final = 3
"""The decoder's stages that compose an image. Later ones add texture."""

_THUMBNAIL: Final = 16
_POWER_FLOOR, _SPREAD_FLOOR = 2e-6, 0.05


class Look(NamedTuple):
    """The statistics of each image in a batch that its reconstruction should have too."""

    layouts: list[Tensor]
    """The standardized thumbnail, and then the quarters of each whitened feature map."""
    spreads: list[Tensor]
    roughness: Tensor
    spectrum: Tensor

    @classmethod
    def of(
        cls,
        generator: JointGenerator,
        images: Tensor,
        descriptions: Tensor,
        whitened: Sequence[Tensor],
    ) -> Look:
        """Takes the statistics of images, which have these descriptions and whitened features."""
        plain = standardized(images, generator.tone(descriptions))
        maps = [one.float() for one in whitened]
        layouts = [
            pooled(plain, min(_THUMBNAIL, generator.side)),
            *(pooled(one, 2) for one in maps),
        ]
        return cls(
            [one.flatten(1) for one in layouts],
            [(_deviations(one) + _SPREAD_FLOOR).log() for one in maps],
            roughness_of(images),
            _spectrum(opponent(generator, images)),
        )

    def paired(self, count: int) -> Look:
        """Returns a copy that has the layouts and spreads of only the first `count` images."""
        return self._replace(
            layouts=[one[:count] for one in self.layouts],
            spreads=[one[:count] for one in self.spreads],
        )


def distances(wanted: Look, made: Look, scales: Sequence[float]) -> dict[str, Tensor]:
    """Returns the losses that compare statistics, by their names in `WEIGHTS`.

    `scales` says how far each of the layouts usually lies from its mean among the site's images.
    """
    stages = _STAGES / len(wanted.spreads)
    triples = zip(wanted.layouts, made.layouts, scales, strict=True)
    thumbnail, *quarters = ((a - b).norm(dim=1).mean() / scale for a, b, scale in triples)
    spreads = map(functional.l1_loss, made.spreads, wanted.spreads, strict=True)
    return {
        "layout": thumbnail + stages * torch.stack(quarters).sum(),
        "spread": stages * torch.stack([*spreads]).sum(),
        "roughness": functional.l1_loss(made.roughness, wanted.roughness),
        "spectrum": functional.l1_loss(made.spectrum, wanted.spectrum),
    }


def feature_distances(
    real: Sequence[Tensor], fake: Sequence[Tensor], paired: int
) -> dict[str, Tensor]:
    """Returns the losses that compare whole feature maps, by their names in `WEIGHTS`.

    Only the first `paired` images are reconstructions. The losses compare directions, because a
    distance would be smallest for faint features.
    """
    count, stages = len(real[0]), []
    for wanted, made in zip(map(_centered, real), map(_centered, fake), strict=True):
        stages.append(torch.stack([*map(_products, wanted, made, strict=True)]))
    of_means, of_offsets = torch.stack(stages, 2)
    both = torch.stack([of_means + of_offsets, of_means], 1).diagonal(0, -2, -1)
    of_real, of_fake, between = both[..., :paired]
    features, content = (1 - between * (of_real * of_fake + 1e-16).rsqrt()).sum((1, 2))
    among_real, among_fake = _correlations(of_offsets[:2])
    variety = (among_fake - among_real).abs().sum() / max(1, count - 1)
    losses = torch.stack([features, content, variety]) * (_STAGES / len(real) / count)
    return dict(zip(("features", "content", "variety"), losses, strict=True))


def template_loss(stages: Sequence[Tensor]) -> Tensor:
    """Returns the squared correlation of the first stages' maps, averaged over pairs of images.

    The discriminator judges patches wherever they lie, so one rich template can satisfy it. The
    loss `variety` misses that template, since the warp moves it a little in each image.
    """
    count, rows = len(stages[0]), (_centered(maps)[1] for maps in stages[:_TEMPLATE_STAGES])
    correlations = _correlations(torch.stack([one @ one.T for one in rows]))
    return correlations.triu(1).square().sum() / max(1, math.comb(count, 2))


def _centered(maps: Tensor) -> tuple[Tensor, Tensor]:
    """Splits each image's features into the maps' means and the offsets from them.

    The dot products of these two parts add up to that of the whole features.
    """
    features = maps.float().flatten(2).mT
    sums, places = features.sum(1), features.shape[1]
    # Offsets sum to 0, so their products have no gradient through the means.
    offsets = features.sub(sums.detach()[:, None], alpha=1 / places)
    return sums / math.sqrt(places), offsets.flatten(1)


def _products(real: Tensor, fake: Tensor) -> Tensor:
    """Returns the dot products `(3, B, B)` among real rows, among fake ones, and between both."""
    return torch.stack([real @ real.T, fake @ fake.T, fake @ real.T])


def _correlations(products: Tensor) -> Tensor:
    scales = (products.diagonal(0, -2, -1) + 1e-6).rsqrt()
    return products * scales[..., None] * scales[..., None, :]


def pixel_distance(real: Tensor, fake: Tensor) -> Tensor:
    """Returns the mean of each image's root mean square error."""
    lengths: Tensor = relative_errors(real, fake).flatten(1).norm(dim=1)
    return lengths.mean() / math.sqrt(real[0].numel())


def _deviations(maps: Tensor) -> Tensor:
    """Returns the standard deviation of each map. `Tensor.std` takes ten times as long on a CPU."""
    features = maps.flatten(2).mT
    means = features.detach().mean(1, keepdim=True)  # a variance has no gradient through its mean
    squares = functional.mse_loss(features, means.expand_as(features), reduction="none").sum(1)
    return (squares / (features.shape[1] - 1) + 1e-12).sqrt()


def _spectrum(images: Tensor) -> Tensor:
    """Returns the logarithm of the amplitude in each band of frequencies, `(B, C, bands)`."""
    window, rows, columns = _bands(images.shape[-1], images.device)
    waves = torch.fft.rfft2((images - images.mean((2, 3), keepdim=True)) * window, norm="ortho")
    powers: Tensor = rows.T @ (torch.view_as_real(waves).flatten(3).square() @ columns)
    return (powers.flatten(2) + _POWER_FLOOR).log() / 2


@cache
def _bands(side: int, device: torch.device) -> tuple[Tensor, Tensor, Tensor]:
    """Returns a window for an image, and matrices that average its spectrum's rows and columns."""

    def averaging(frequencies: Tensor) -> Tensor:
        bands = functional.one_hot(torch.bucketize(frequencies.abs(), torch.tensor(_BAND_EDGES)))
        bands = bands[:, bands.any(0)]
        return (bands / bands.sum(0)).to(device)

    with torch.inference_mode(False):
        line = torch.hann_window(side + 2, periodic=False)[1:-1].sqrt().to(device)
        rows, columns = averaging(torch.fft.fftfreq(side)), averaging(torch.fft.rfftfreq(side))
        return torch.outer(line, line), rows, columns.repeat_interleave(2, 0)  # for complex pairs


# --------------------------------------------------------------------------------------------------
# Distances between real and generated images, which a site model's generator minimizes.

_USUAL_CONTRAST, _CONTRAST_FLOOR = 0.3, 0.03
_ROUGHNESS_FLOOR: Final = 0.02
_PATCHES: Final = 4
"""The number of patches along each side in which roughness is compared."""


def pooled(maps: Tensor, side: int) -> Tensor:
    """Averages images or feature maps down to `side` x `side`."""
    if maps.shape[-1] % side:
        return functional.adaptive_avg_pool2d(maps, side)
    return functional.avg_pool2d(maps, maps.shape[-1] // side)  # the same, but faster


def relative_errors(real: Tensor, fake: Tensor) -> Tensor:
    """Returns the errors of all pixels, scaled so that pale images count as much as vivid ones."""
    contrast = real.std((2, 3), keepdim=True).mean(1, keepdim=True)
    return (fake - real) * (_USUAL_CONTRAST / (contrast + _CONTRAST_FLOOR))


def roughness_of(images: Tensor) -> Tensor:
    """Returns the logarithm of how much neighboring pixels differ, in each patch of each image."""
    even = images.shape[-1] // 2 * 2
    corners = functional.pixel_unshuffle(images[:, :, None, :even, :even], 2)
    a, b, c, d = corners.unbind(2)
    falling, rising = a - d, b - c
    details = torch.cat([falling + rising, falling - rising, (a + d) - (b + c)], 1)  # Haar wavelets
    return (pooled(details.abs(), _PATCHES) + _ROUGHNESS_FLOOR).log()


def total(curve: Curve, logits: Sequence[Tensor]) -> Tensor:
    """Returns the sum over a discriminator's heads of the mean loss `curve` of their logits."""
    return torch.stack([curve.value(of_head).mean() for of_head in logits]).sum()

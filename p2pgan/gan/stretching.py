"""Stretches the square images of the networks to the proportions of the real images."""

import torch
from torch import Tensor, nn

from p2pgan.config.image_form import ratio_of, sample_size
from p2pgan.pixels import Floats


def stretching(layers: nn.Module, size: tuple[int, int]) -> nn.Module:
    """Returns a module that resizes the images of `layers`, and keeps them in [-1, 1]."""
    return nn.Sequential(layers, nn.Upsample(size, mode="bicubic"), nn.Hardtanh()).eval()


def stretched(images_KCHW: Floats, aspect: str | None) -> Floats:
    """Returns images, as the networks see or make them, in the proportions `site.aspect`."""
    if ratio_of(aspect) == 1:
        return images_KCHW
    module = stretching(nn.Identity(), sample_size(images_KCHW.shape, aspect))
    result: Floats = module(torch.tensor(images_KCHW)).numpy()
    return result


def squeezing(layers: nn.Module, shape: tuple[int, ...], aspect: str | None) -> nn.Module:
    """Returns a module that takes samples, for `layers` that take images of the networks' shape."""
    return layers if ratio_of(aspect) == 1 else nn.Sequential(_Squeeze(shape[-2:]), layers).eval()


class _Squeeze(nn.Upsample):
    def forward(self, input: Tensor) -> Tensor:
        return nn.functional.interpolate(input, self.size, mode="bicubic", antialias=True)

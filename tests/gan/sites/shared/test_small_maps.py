"""The matrix form of a convolution equals the plain one."""

import pytest
import torch
from torch import nn

from p2pgan.gan.sites._shared.small_maps import SmallConvolution


@pytest.mark.parametrize("side", [4, 8])
@pytest.mark.parametrize(("size", "stride"), [(3, 1), (3, 2), (1, 2)])
def test_it_gives_the_same_maps(side, size, stride):
    rng = torch.Generator().manual_seed(side)
    plain = nn.Conv2d(5, 7, size, stride, size // 2).double().requires_grad_(False)
    for tensor in plain.parameters():
        tensor.normal_(generator=rng)
    maps = torch.randn(3, 5, side, side, generator=rng).double()
    torch.testing.assert_close(SmallConvolution(plain, side)(maps), plain(maps))

"""The fast path through the frozen network equals the plain one, and whitening whitens."""

import numpy as np
import pytest
import torch
from torch import nn
from torch.nn import functional

from p2pgan.gan.scoring import hub, resnet
from p2pgan.images.joint import features as shared_features
from p2pgan.images.joint.winograd import SmallConvolution


def normal(*shape):
    return torch.from_numpy(np.random.default_rng(0).standard_normal(shape))


@pytest.mark.slow
@pytest.mark.usefixtures("pretrained")
@pytest.mark.parametrize("channels", [1, 3])
def test_features_and_gradients_are_those_of_the_plain_network(channels):
    weights = resnet.read_weights(hub.fetched(resnet.WEIGHTS, "test"))
    network = resnet.ResNetFeatures(weights, np.random.default_rng(0))
    network.double().requires_grad_(False)
    images = normal(2, channels, 64, 64).tanh().requires_grad_()
    plain = [
        m * scale for m, scale in zip(network.stages(images), shared_features._SCALES, strict=True)
    ]
    fast = shared_features.Features(network)(images)
    torch.testing.assert_close(fast, plain)
    torch.testing.assert_close(
        *(torch.autograd.grad(sum(m.square().sum() for m in one), images) for one in (fast, plain))
    )


def test_whitened_maps_have_no_mean_and_unit_covariance(monkeypatch):
    monkeypatch.setattr(shared_features, "_SHRINKAGE", 0.0)
    maps = normal(50, 4, 6, 6).cumsum(1) + 3
    rows = functional.conv2d(maps, *shared_features.whitening(maps)).movedim(1, 0).flatten(1)
    assert rows.mean(1).abs().max() < 1e-9
    assert (rows.cov() - torch.eye(4)).abs().max() < 1e-3


def test_constant_maps_are_whitened_to_zero():
    maps = torch.ones(2, 4, 3, 3)
    assert functional.conv2d(maps, *shared_features.whitening(maps)).abs().max() < 1e-3


def test_whitening_does_not_magnify_a_direction_in_which_real_images_never_vary():
    maps = functional.pad(normal(50, 1, 4, 4), (0, 0, 0, 0, 0, 1))
    variance = float(maps[:, 0].var())
    gains = shared_features.whitening(maps)[0][..., 0, 0].diagonal()
    wanted = [(one + 0.05 * variance / 2 + 1e-4) ** -0.5 for one in (variance, 0)]
    assert gains.tolist() == pytest.approx(wanted)


# --------------------------------------------------------------------------------------------------
# The matrix form of a convolution equals the plain one.


@pytest.mark.parametrize("side", [4, 8])
@pytest.mark.parametrize(("size", "stride"), [(3, 1), (3, 2), (1, 2)])
def test_it_gives_the_same_maps(side, size, stride):
    rng = torch.Generator().manual_seed(side)
    plain = nn.Conv2d(5, 7, size, stride, size // 2).double().requires_grad_(False)
    for tensor in plain.parameters():
        tensor.normal_(generator=rng)
    maps = torch.randn(3, 5, side, side, generator=rng).double()
    torch.testing.assert_close(SmallConvolution(plain, side)(maps), plain(maps))

"""A generator with spectral norm whose vectors have been averaged."""

import numpy as np
import pytest
import torch
from torch import nn

from p2pgan.gan.modules.state import entries_of, fix_frozen, renewed, values_of
from p2pgan.gan.modules.trial import noise
from tests.gan.modules.pairs import discriminator, pair

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("norm", [nn.utils.spectral_norm, nn.utils.parametrizations.spectral_norm])
@pytest.mark.parametrize("make", [lambda: nn.Linear(6, 64), lambda: nn.ConvTranspose2d(6, 1, 8)])
def test_shortened_vectors_do_not_scale_the_images(norm, make):
    def modules():
        layer = norm(make())
        for _ in range(200):
            layer(noise(1, 6) if isinstance(layer, nn.Linear) else noise(1, 6, 1, 1))
        return layer, discriminator()

    network, z = pair(modules).generator, noise(3, 6)
    vector = network.initial_vector(np.random.default_rng(0), "he")
    expected = network.with_weights(vector)(z)
    vector[network.parameters :] /= 2
    before = vector.clone()
    torch.testing.assert_close(network.with_weights(vector)(z), expected)
    scored = network.apply(network.views(vector[None]), z[None], training=False)
    torch.testing.assert_close(scored[0], expected)
    assert torch.equal(vector, before)


def half_frozen(size, value=0.0):
    module = nn.Linear(1, 1, bias=False)
    module.frozen = nn.Parameter(torch.full((size,), value), requires_grad=False)
    return module


@pytest.mark.always
@pytest.mark.parametrize(
    ("size", "change", "is_kept"), [(50_000, 0, False), (49_999, 0, True), (50_000, 1, True)]
)
def test_many_frozen_weights_that_never_change_are_left_out_of_the_vector(size, change, is_kept):
    module = half_frozen(size)
    digest = fix_frozen(module, lambda tried: tried.frozen.add_(change))
    assert (len(entries_of(module)), bool(digest)) == (1 + is_kept, not is_kept)
    assert not module.frozen.any()


@pytest.mark.always
def test_the_digest_of_frozen_weights_follows_only_their_values():
    first, same, other = (fix_frozen(half_frozen(50_000, value), id) for value in (1.0, 1.0, 2.0))
    assert first == same != other


@pytest.mark.always
@pytest.mark.parametrize("norm", [nn.utils.spectral_norm, nn.utils.parametrizations.spectral_norm])
def test_the_vectors_of_a_spectral_norm_get_their_length_back(norm):
    module = nn.Sequential(norm(nn.Linear(3, 2)))
    entries = entries_of(module)
    *trained, u, v = values_of(module, entries)
    *same, u, v = renewed(module, entries, [*trained, u / 2, v / 3])
    assert [u.norm(), v.norm()] == pytest.approx([1, 1], abs=1e-5)
    assert all(map(torch.equal, same, trained, strict=True))


@pytest.mark.always
def test_averaged_integers_are_rounded_and_large_ones_survive_float32():
    module = nn.Module()
    module.counts = nn.Buffer(torch.tensor([2**40 + 1, 3]))
    (entry,) = entries_of(module)
    averaged = entry.for_vector(module.counts) + 0.6
    assert entry.for_module(averaged).tolist() == [2**40 + 1, 4]

"""Training's form of the generator computes what the exported one does."""

import pytest
import torch

from p2pgan.images.joint.networks import JointGenerator
from p2pgan.images.joint.tuned import TunedGenerator


@pytest.mark.parametrize(("channels", "side", "classes"), [(1, 28, 2), (3, 20, 300)])
def test_images_and_gradients_are_the_same(channels, side, classes):
    rng, plain = torch.Generator().manual_seed(side), JointGenerator(channels, side, classes)
    weights, tuned = dict(plain.weights), TunedGenerator(plain)
    for weight in weights.values():
        weight.data.normal_(std=0.02, generator=rng)
    noise, asked = (torch.randn(2, n, generator=rng) for n in (plain.NOISE, plain.described))
    inputs = weights, noise, asked, torch.tensor([0, classes - 1])
    with torch.inference_mode():  # constants that are built here must still serve autograd
        tuned.decode(*inputs)
    images = [one.decode(*inputs) for one in (plain, tuned)]
    torch.testing.assert_close(*images)
    torch.testing.assert_close(
        *(torch.autograd.grad(one.mean(), weights["out0"]) for one in images)
    )
    plain.sizes.uniform_(generator=rng)
    latents = torch.randn(
        5, plain.CHOOSERS + plain.NOISE + plain.described + classes, generator=rng
    )
    torch.testing.assert_close(torch.cat([*tuned.in_pieces(latents, 2)]), plain(latents))

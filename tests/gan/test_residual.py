"""Residual blocks against plain PyTorch."""

import numpy as np
import torch
from torch.nn import functional

from p2pgan.gan.convolutions import Conv
from p2pgan.gan.layers import leaky_relu
from p2pgan.gan.networks import Network
from p2pgan.gan.residual import Residual

BLOCK = Residual((Conv(6, 5, 3, 1, 1), leaky_relu(), Conv(5, 6, 1)))


def test_a_new_block_is_the_identity():
    network, x = Network((BLOCK,)), torch.linspace(-1, 1, 192).view(1, 2, 6, 4, 4)
    views = network.views(network.initial_vector(np.random.default_rng(0), "he")[None])
    assert views[0].any()
    assert torch.equal(network.apply(views, x, training=True), x)


def test_values_and_gradients_are_those_of_pytorch():
    rng = np.random.default_rng(1)
    shapes = [(3, 6, 4, 4)] * 2 + [slot.shape for slot in BLOCK.slots()]
    above, x, *tensors = (torch.from_numpy(rng.normal(size=(2, *shape))) for shape in shapes)
    y, pullback = BLOCK.vjp(tensors, x)
    pulled, gradients = pullback(above.clone(), inputs=True, parameters=True)
    for node in range(2):
        own = [tensor[node].clone().requires_grad_() for tensor in (x, *tensors)]
        inner = functional.leaky_relu(functional.conv2d(*own[:3], padding=1), 0.2)
        plain = own[0] + functional.conv2d(inner, *own[3:])
        wanted = [plain, *torch.autograd.grad(plain, own, above[node])]
        torch.testing.assert_close([found[node] for found in (y, pulled, *gradients)], wanted)

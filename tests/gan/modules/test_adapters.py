"""Probabilities become logits, and pixels of [0, 1] those of [-1, 1]."""

import pytest
import torch
from torch import nn

from p2pgan.gan.modules.adapters import (
    DiscriminatorAdapter,
    DiscriminatorForm,
    GeneratorAdapter,
    GeneratorForm,
    heads,
)
from p2pgan.gan.modules.model import Model
from p2pgan.gan.modules.trial import noise
from tests.gan.modules.pairs import Function, Labelled, TwoHeads, pair


def adapters(value):
    return [network.layers[0].module for network in pair(value).networks.values()]


def test_a_saturated_sigmoid_keeps_its_logit_and_an_inner_one_stays():
    d, x = TwoHeads(), noise(3, 1, 8, 8)
    nn.init.constant_(d.layers[-1].bias, 50)
    _, adapter = adapters(Model(Labelled(), d, classes=10))
    torch.testing.assert_close(adapter(x)[:, 0], d.layers(x)[:, 0])
    torch.testing.assert_close(adapter(x)[:, 1:].softmax(1), d(x)[1])


def test_a_generator_gets_the_labels_that_latents_ask_for():
    g, z, labels = Labelled(), noise(2, 4), torch.tensor([7, 2])
    adapter, _ = adapters(Model(g, TwoHeads(), classes=10))
    torch.testing.assert_close(adapter(torch.cat([z, torch.eye(10)[labels]], 1)), g(z, labels))


def test_modules_for_pixels_from_0_to_1_see_such():
    g, d, z = nn.Sequential(nn.Linear(6, 64), nn.Sigmoid()), nn.Linear(64, 1), noise(3, 6)
    made, judged = adapters((g, d))
    torch.testing.assert_close(made(z), (2 * g(z) - 1).view(3, 1, 8, 8))
    torch.testing.assert_close(judged(made(z)), d(g(z)))


class Echo(nn.Module):
    def forward(self, *inputs):
        self.inputs = inputs
        return inputs


def judging(module, **form):
    usual = {"input_shape": (2,), "is_unit": False, "sigmoid": None, "has_softmax": False}
    return DiscriminatorAdapter(module, DiscriminatorForm(**usual | form))


def test_a_stated_range_is_mapped_both_ways_and_cut_only_in_evaluation():
    form = GeneratorForm(
        latent_shape=(2,), labels=0, image_shape=(1, 1, 2), is_unit=False, range=(10, 50)
    )
    made, pixels = GeneratorAdapter(nn.Identity(), form), torch.tensor([[20.0, 70]])
    images = made(pixels)
    assert images.flatten().tolist() == [-0.5, 2]
    assert judging(nn.Identity(), range=(10, 50))(images).equal(pixels)
    assert made.eval()(pixels).flatten().tolist() == [-0.5, 1]


@pytest.mark.parametrize(("is_one_hot", "expected"), [(False, [2]), (True, [[0, 0, 1]])])
def test_both_modules_get_labels_in_the_form_that_they_take(is_one_hot, expected):
    g, d, labels = Echo(), Echo(), {"labels": 3, "is_one_hot": is_one_hot}
    form = GeneratorForm(latent_shape=(2,), image_shape=(1, 1, 2), is_unit=False, **labels)
    images = GeneratorAdapter(g, form)(torch.tensor([[0.5, 0.7, 0, 0, 1]]))
    judging(d, logits=(0,), **labels).logits(images, torch.tensor([2]))
    assert [g.inputs[1].tolist(), d.inputs[1].tolist()] == [expected] * 2


@pytest.mark.parametrize(
    ("form", "expected"),
    [
        ({"outputs": 1}, [1, 3]),
        ({"outputs": 1, "is_reversed": True}, [10]),
        ({"logits": (0, 2)}, [(2 + 10) / 2]),
    ],
)
def test_only_the_outputs_that_are_logits_are_used(form, expected):
    module = Function(lambda x: (x, 100 * x, x.square().sum(1)))
    assert judging(module, **form)(torch.tensor([[[[1.0, 3]]]])).tolist() == [expected]


def test_outputs_are_flattened_and_each_scale_gives_only_its_last():
    assert heads({"a": 1, "b": None, "c": (2, 3)}) == [1, 2, 3]
    assert heads([[1, 2], [3, 4, 5]]) == [2, 5]

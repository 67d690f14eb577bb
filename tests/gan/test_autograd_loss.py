"""Derivatives of a user's loss, and its checks."""

import pytest
import torch

from p2pgan.errors import ConfigError
from p2pgan.gan.losses import LOSSES
from p2pgan.gan.own_loss import Loss, differentiated


def loss(real=torch.neg, penalty=None):
    own = Loss(real=real, fake=torch.neg, generator=torch.neg, penalty=penalty)
    return differentiated(own, "mine", "x.py:1")


@pytest.mark.parametrize("name", LOSSES)
@torch.inference_mode()
def test_slopes_are_those_written_out(name):
    logits, known = torch.linspace(-9, 9, 24).view(2, 12), LOSSES[name]
    for curve in (known.real, known.fake, known.fooling):
        torch.testing.assert_close(loss(curve.value).real.slope(logits), curve.slope(logits))


@pytest.mark.parametrize(
    ("real", "said"),
    [
        (lambda a: a.mean(), "do not average"),
        (lambda a: a - a.mean(), "not elementwise"),
        (lambda a: -a.log(), "not probabilities"),
        (lambda a: a.detach(), "autograd can differentiate"),
        (lambda a: 1.0, "got `float`"),
        (lambda a: a.nothing(), "AttributeError"),
    ],
)
def test_a_wrong_function_is_told_with_its_line(real, said):
    with pytest.raises(ConfigError, match=said) as caught:
        loss(real)
    assert caught.value.at.endswith(f"test_autograd_loss.py:{real.__code__.co_firstlineno}")


def test_an_overflow_is_told_unless_the_networks_have_diverged():
    curve = loss(lambda a: -a.sigmoid().log()).real
    assert curve.slope(torch.tensor([torch.nan])).isnan()
    with pytest.raises(ConfigError, match="for the logit `-200`"):
        curve.slope(torch.tensor([1, -200.0]))


@pytest.mark.parametrize(
    ("spoil", "said"),
    [
        (torch.mean, "one loss per image"),
        (torch.detach, "create_graph"),
        (torch.log, "NaN or infinity"),
    ],
)
def test_a_wrong_penalty_is_told(spoil, said):
    images, found = torch.zeros(2, 3, 1, 2, 2), loss(penalty=lambda d, real, *_: spoil(d(real)))
    with pytest.raises(ConfigError, match=said):
        found.penalty(lambda x: x.flatten(2).sum(2), images, images, torch.zeros(2, 3))

"""What rounding leaves out of one message comes with the next."""

import numpy as np
import pytest
import torch

from p2pgan.compression.error_feedback import Sender
from p2pgan.compression.formats import Codec

TRAINED, SIZE = 200, 210
MESSAGES = 300


def told(sender, values_NE):
    """What comes out at the other end."""
    return sender.codec.decode(sender.encode(values_NE))


def walk(codec):
    """Networks of two nodes that move by far less than a step of any format, `(messages, N, E)`."""
    rng = np.random.default_rng(0)
    first = rng.normal(0, 1, (1, 2, codec.values))
    steps = rng.normal(1e-5, 1e-5, (MESSAGES, 2, codec.values)).cumsum(0)
    return torch.from_numpy((first + steps).astype(np.float32))


@pytest.mark.always
@pytest.mark.parametrize("name", ["bfloat16", "int8"])
def test_the_mean_of_many_messages_is_that_of_the_networks(name):
    """Up to one rounding, divided by their number; without feedback by chance, by more."""
    codec = Codec.of(name, TRAINED, SIZE)
    values = walk(codec)
    off = {}
    for trained in (0, TRAINED):
        sender = Sender(codec, trained)
        came = torch.stack([told(sender, values_NE) for values_NE in values])
        off[trained] = (came.double().mean(0) - values.double().mean(0)).abs().max().item()
    rounding = (codec.decode(codec.encode(values[0])) - values[0]).abs().max().item()
    assert off[TRAINED] < 2 * rounding / MESSAGES + 1e-7
    assert off[0] > 4 * rounding / MESSAGES


def test_only_what_was_sent_counts():
    """Rounded in place, as lockstep does it, is what comes out at the other end."""
    codec = Codec.of("int8", TRAINED, SIZE)
    values = walk(codec)
    some, everybody = Sender(codec, TRAINED), Sender(codec, TRAINED)
    for values_NE in values[:20]:
        some.round_(values_NE.clone(), [1])
        told(everybody, values_NE)
    rounded_NE = values[20].clone()
    some.round_(rounded_NE, [1])
    assert torch.equal(rounded_NE[0], codec.decode(codec.encode(values[20]))[0])
    came_NE = told(everybody, values[20])
    assert torch.equal(rounded_NE[1], came_NE[1])
    assert not torch.equal(rounded_NE[0], came_NE[0])


def test_moments_have_no_feedback():
    """Second ones could fall below 0."""
    codec = Codec.of("int8", TRAINED, SIZE, True)
    values_NE = walk(codec)[0].abs()
    sender = Sender(codec, TRAINED)
    came = [told(sender, values_NE) for _ in range(3)]
    assert torch.equal(came[0][:, SIZE:], came[2][:, SIZE:])
    assert not torch.equal(came[0][:, :TRAINED], came[2][:, :TRAINED])


def test_who_has_diverged_once_may_go_on():
    codec = Codec.of("int8", TRAINED, SIZE)
    sender, values = Sender(codec, TRAINED), walk(codec)
    assert not told(sender, torch.full_like(values[0], torch.nan)).isfinite().all()
    assert told(sender, values[0]).isfinite().all()


def test_what_is_exact_leaves_nothing_out():
    assert not Sender(Codec.of("float32", TRAINED, SIZE), TRAINED).has_feedback
    assert Sender(Codec.of("bfloat16", TRAINED, SIZE), TRAINED).has_feedback

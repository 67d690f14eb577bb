"""Networks as bytes, part by part."""

import numpy as np
import pytest
import torch

from p2pgan.compression.formats import VALUES_AT_ONCE, Codec

NAMES = ("float32", "bfloat16", "int8")
TRAINED, SIZE = 700, 710


def networks(codec, seed=0):
    """Two vectors; second moments, if there are any, of squares."""
    rng = np.random.default_rng(seed)
    values_NE = torch.from_numpy(rng.normal(0, 0.05, (2, codec.values)).astype(np.float32))
    values_NE[:, 2 * SIZE :].square_()
    return values_NE


@pytest.mark.parametrize("name", NAMES)
@pytest.mark.parametrize("has_first", [None, True, False])
def test_what_was_announced_is_written_and_read(name, has_first):
    codec = Codec.of(name, TRAINED, SIZE, has_first)
    assert codec.values == SIZE * (1 if has_first is None else 3)
    values_NE = networks(codec)
    coded_NB = codec.encode(values_NE)
    assert coded_NB.shape == (2, codec.bytes)
    read_NE = codec.decode(coded_NB)
    if has_first is False:
        assert not read_NE[:, SIZE : 2 * SIZE].any()
        values_NE[:, SIZE : 2 * SIZE] = 0
    torch.testing.assert_close(read_NE, values_NE, rtol=0.13, atol=2e-3)
    assert codec.is_exact == torch.equal(read_NE, values_NE)


@pytest.mark.parametrize("name", NAMES)
def test_running_statistics_are_exact(name):
    codec = Codec.of(name, TRAINED, SIZE)
    values_NE = networks(codec)
    values_NE[:, TRAINED:] = 1e-6
    values_NE[:, -1] = 1e6
    assert torch.equal(codec.decode(codec.encode(values_NE))[:, TRAINED:], values_NE[:, TRAINED:])


def test_a_plain_codec_writes_the_numbers_themselves():
    codec = Codec.of("float32", TRAINED, SIZE, True)
    values_NE = networks(codec)
    assert codec.is_plain
    assert codec.encode(values_NE).numpy().tobytes() == values_NE.numpy().tobytes()
    assert not Codec.of("float32", TRAINED, SIZE, False).is_plain


def test_sizes_follow_from_the_format():
    """A word of scale for 128 bytes."""
    sizes = [Codec.of(name, 1280, 1290, False).bytes for name in NAMES]
    assert sizes == [4 * 1290 + 4 * 1290, 2 * 1280 + 40 + 2 * 1290, 1320 + 40 + 1292 + 44]


@pytest.mark.parametrize("name", NAMES)
def test_long_vectors_are_written_in_pieces_that_do_not_show(name):
    long = 2 * VALUES_AT_ONCE + 77
    codec = Codec.of(name, long, long)
    values_NE = networks(codec)
    (part,) = codec.parts
    assert torch.equal(codec.encode(values_NE), part.format.encode(values_NE))
    read_NE = part.format.decode(codec.encode(values_NE), long)
    assert torch.equal(codec.decode(codec.encode(values_NE)), read_NE)


@pytest.mark.parametrize("name", NAMES)
@pytest.mark.parametrize("trained", [7, TRAINED, VALUES_AT_ONCE + 77])
def test_what_is_rounded_in_place_is_what_would_be_read(name, trained):
    codec = Codec.of(name, trained, trained + 3, False)
    values_NE = networks(codec)
    wanted_NE = codec.decode(codec.encode(values_NE))
    codec.round_(values_NE)
    assert torch.equal(values_NE, wanted_NE)


@pytest.mark.parametrize("name", NAMES)
def test_second_moments_of_matrices_take_next_to_nothing(name):
    """Those of vectors, and of running statistics, are written as always."""
    shapes = [(300, 400), (1, 400), (30, 1)]
    trained = sum(rows * columns for rows, columns in shapes)
    codec = Codec.of(name, trained, trained + 10, False, shapes)
    without = Codec.of(name, trained, trained + 10)
    least = {"float32": 4, "bfloat16": 2, "int8": 1}[name] * 440
    assert 0 <= codec.bytes - without.bytes - 4 * 700 - least < 40
    assert not codec.is_exact
    values_NE = torch.rand(2, codec.values, generator=torch.Generator().manual_seed(0))
    read_NE = codec.decode(codec.encode(values_NE))
    begin = 2 * (trained + 10)
    rows = values_NE[:, begin : begin + 120_000].view(2, 300, 400).mean(2)
    read = read_NE[:, begin : begin + 120_000].view(2, 300, 400)
    torch.testing.assert_close(read.mean(2), rows)
    torch.testing.assert_close(read_NE[:, -440:], values_NE[:, -440:], rtol=0.13, atol=0.0)
    codec.round_(values_NE)
    assert torch.equal(values_NE, read_NE)


def test_codecs_are_told_apart_by_what_they_write():
    """Peers compare them, by a hash of their text."""
    texts = {repr(Codec.of(name, TRAINED, SIZE, m)) for name in NAMES for m in (None, False)}
    assert len(texts) == 6
    assert repr(Codec.of("int8", TRAINED, SIZE)) in texts


@pytest.mark.parametrize("name", ["bfloat16", "int8"])
def test_the_movement_for_gradient_tracking_comes_last_and_is_exact(name):
    codec = Codec.of(name, TRAINED, SIZE, has_movement=True)
    assert codec.values == 2 * SIZE
    values_E = networks(codec)[0]
    assert torch.equal(codec.from_bytes(codec.to_bytes(values_E))[SIZE:], values_E[SIZE:])

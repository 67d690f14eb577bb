"""Sparse changes against naive versions in float64, and against bytes that no encoder makes."""

import math
import zlib
from collections import Counter

import numpy as np
import pytest
import torch

from p2pgan.compression.sparse import SparseCodec, change_of, changed, joined, parted

SHAPES = ((12, 30), (12, 1), (40, 7), (1, 1))
SIZE = sum(m * n for m, n in SHAPES)


def noise(size, seed=0):
    return torch.from_numpy(np.random.default_rng(seed).normal(size=size).astype(np.float32))


def tensors(values):
    ends = np.cumsum([m * n for m, n in SHAPES])
    parts = np.split(values.double().numpy(), ends)
    return [part.reshape(shape) for part, shape in zip(parts, SHAPES, strict=False)]


@pytest.mark.parametrize("bits", [2, 5, 8])
@pytest.mark.parametrize("share", [0.001, 0.1, 0.5, 1.0])
@pytest.mark.thinned
def test_each_tensor_keeps_its_largest_values_rounded(share, bits):
    codec, change = SparseCodec(SHAPES, 3, bits, share), noise(SIZE + 3)
    data = codec.encode(change)
    got = codec.decode(data)
    assert len(data) <= codec.most_bytes
    assert len(data) % 4 == 0
    assert torch.equal(got.values_P[SIZE:], change[SIZE:])
    for given, sent, errors in zip(*map(tensors, (change, *got)), strict=True):
        flat = given.ravel().tolist()
        kept = sorted(range(len(flat)), key=lambda i: -abs(flat[i]))[: math.ceil(share * len(flat))]
        step = max(map(abs, flat)) / (2 ** (bits - 1) - 1)
        wanted = [step * round(x / step) if i in kept else 0 for i, x in enumerate(flat)]
        np.testing.assert_allclose(sent.ravel(), wanted, rtol=1e-6)
        left = [x for x, w in zip(flat, wanted, strict=True) if not w]
        usual = math.sqrt(sum(x * x for x in left) / max(1, len(left)))
        np.testing.assert_allclose(errors.ravel(), [0 if w else usual for w in wanted], rtol=1e-5)


def test_equal_values_do_not_exceed_the_share():
    codec = SparseCodec(((10, 10),), 0, 8, 0.07)
    assert codec.decode(codec.encode(torch.ones(100))).values_P.count_nonzero() == 7


@pytest.mark.parametrize("rank", [1, 3])
def test_a_low_rank_is_the_truncated_singular_value_decomposition(rank):
    codec, change = SparseCodec(SHAPES, 0, 8, rank=rank), noise(SIZE, 1)
    sent = codec.decode(codec.encode(change)).values_P
    for given, got in zip(tensors(change), tensors(sent), strict=True):
        u, s, vt = np.linalg.svd(given, full_matrices=False)
        best = u[:, :rank] * s[:rank] @ vt[:rank]
        assert np.linalg.norm(got - best) < 0.02 * np.linalg.norm(best)


@pytest.mark.parametrize(("share", "ratio"), [(0.01, 200), (0.05, 60), (0.25, 18)])
def test_the_size_is_near_the_entropy(share, ratio):
    codec, change = SparseCodec(((300, 300),), 0, 5, share), noise(90_000)
    data = codec.encode(change)
    counts = Counter(codec.decode(data).values_P.tolist()).values()
    entropy_bytes = -sum(count * math.log2(count / 90_000) for count in counts) / 8
    assert entropy_bytes < len(data) < 1.04 * entropy_bytes + 150
    assert len(data) * ratio < 4 * 90_000


@pytest.mark.parametrize("rank", [0, 2])
@pytest.mark.parametrize("value", [0.0, 1e-44, 3e38, math.nan, math.inf])
def test_extreme_changes(value, rank):
    codec = SparseCodec(SHAPES, 0, 5, 1.0, rank)
    sent = codec.decode(codec.encode(torch.full((SIZE,), value))).values_P
    if math.isfinite(value):
        np.testing.assert_allclose(sent, value, rtol=0.01, atol=1e-37)
    else:
        assert sent.isnan().all()


def test_gaps_longer_than_a_byte_and_networks_without_values():
    codec, change = SparseCodec(((2000, 1),), 0, 8), torch.zeros(2000)
    change[[254, 510, 1021, 1999]] = 127
    assert torch.equal(codec.decode(codec.encode(change)).values_P, change)
    empty = SparseCodec((), 0, 8)
    assert len(empty.decode(empty.encode(torch.zeros(0))).values_P) == 0


@pytest.mark.parametrize("rank", [0, 2])
def test_damaged_bytes_give_a_network_or_a_value_error(rank):
    codec, rng = SparseCodec(SHAPES, 2, 5, 0.3, rank), np.random.default_rng(0)
    data, refused = codec.encode(noise(SIZE + 2)), 0
    for _ in range(500):
        damaged = bytearray(data[: rng.choice([len(data), rng.integers(1, len(data))])])
        damaged[rng.integers(len(damaged))] = rng.integers(256)
        try:
            assert codec.decode(bytes(damaged)).values_P.shape == (SIZE + 2,)
        except ValueError:
            refused += 1
    assert 250 < refused < 500


def test_a_bomb_is_not_unpacked():
    codec = SparseCodec(((100, 1),), 0, 8)
    with pytest.raises(ValueError, match="do not fit"):
        codec.decode(bytes(12) + zlib.compress(bytes(10**7), wbits=-15))


def test_buffers_are_no_differences_and_parts_keep_their_lengths():
    own, base = torch.tensor([3.0, 5.0, 7.0]), torch.ones(3)
    assert change_of(own, base, 2).tolist() == [2, 4, 7]
    assert torch.equal(changed(base, change_of(own, base, 2), 2), own)
    data = joined([b"abcd", b""])
    assert parted(data, 2) == [b"abcd", b""]
    for count in (1, 3):
        with pytest.raises(ValueError, match="parts"):
            parted(data, count)


@pytest.mark.parametrize("seed", range(8))
def test_a_misleading_sample_and_ties_do_not_change_the_largest_values(seed):
    rng = np.random.default_rng(seed)
    values = (rng.integers(-60, 61, 9000) * (rng.random(9000) < rng.choice([0.005, 0.5]))) * 1.0
    values[:: 61 if seed % 2 else 9000] = 127
    codec, wanted = SparseCodec(((90, 100),), 0, 8, 0.02), np.zeros(9000)
    kept = np.argsort(-abs(values), kind="stable")[:180]
    wanted[kept] = values[kept]
    assert codec.decode(codec.encode(torch.tensor(values).float())).values_P.tolist() == [*wanted]


def test_every_value_of_a_factored_matrix_has_the_error_of_the_whole_matrix():
    codec, change = SparseCodec(((12, 30),), 0, 8, rank=1), noise(360)
    sent, errors = codec.decode(codec.encode(change))
    np.testing.assert_allclose(errors, (change - sent).square().mean().sqrt(), rtol=1e-5)

"""What becomes of numbers on their way, in every format."""

import math

import numpy as np
import pytest
import torch
from hypothesis import given
from hypothesis import strategies as st
from hypothesis.extra.numpy import arrays

from p2pgan.compression.formats import (
    BLOCK_VALUES,
    WORD_BYTES,
    Absent,
    Bfloat16,
    Exact,
    Factored,
    Linear,
    Logarithmic,
)

ALL = [Exact(), Absent(), Bfloat16(), Linear(), Logarithmic()]
SIGNED = [Exact(), Bfloat16(), Linear()]

finite = arrays(
    np.float32,
    st.tuples(st.integers(1, 2), st.sampled_from([1, 3, 130])),
    elements=st.floats(width=32, allow_nan=False, allow_infinity=False),
)


def through(format_, values_NV):
    """What comes out at the other end, of as many bytes as were announced."""
    coded = format_.encode(torch.from_numpy(values_NV))
    assert coded.shape == (len(values_NV), format_.bytes_of(values_NV.shape[1]))
    assert coded.dtype == torch.uint8
    return format_.decode(coded, values_NV.shape[1]).numpy()


def blocks(values_V):
    return [values_V[i : i + BLOCK_VALUES] for i in range(0, len(values_V), BLOCK_VALUES)]


@pytest.mark.parametrize("format_", ALL, ids=repr)
@pytest.mark.parametrize("values", [1, 2, 3, 4, 127, 128, 129, 1000])
def test_vectors_fill_whole_words_and_have_the_announced_size(format_, values):
    assert format_.bytes_of(values) % WORD_BYTES == 0
    assert through(format_, np.ones((2, values), np.float32)).shape == (2, values)


@pytest.mark.always
@given(finite)
def test_finite_numbers_stay_finite(values):
    for format_ in ALL:
        assert np.isfinite(through(format_, values)).all()
        assert np.isfinite(through(format_, np.abs(values))).all()


@pytest.mark.always
@given(finite)
def test_float32_comes_back_to_the_bit(values):
    assert through(Exact(), values).tobytes() == values.tobytes()


@given(finite)
def test_bfloat16_is_off_by_less_than_its_last_bit(values):
    exact = values.astype(np.float64)
    off = np.abs(through(Bfloat16(), values) - exact)
    smallest = 2.0**-133  # the last bit of numbers that are too small for all 8
    assert (off <= np.maximum(2.0**-7 * np.abs(exact), smallest)).all()


@given(finite)
def test_int8_is_off_by_less_than_a_step_of_its_block(values):
    """Against a loop in float64."""
    found = through(Linear(), values)
    for row, came in zip(values.astype(np.float64), found.astype(np.float64), strict=True):
        for block, came_block in zip(blocks(row), blocks(came), strict=True):
            step = np.abs(block).max() / 127
            assert np.abs(came_block - block).max() <= 1.0001 * step + 1e-38


@given(finite)
def test_second_moments_keep_their_size_and_only_0_becomes_0(values):
    positive = np.abs(values)
    found = through(Logarithmic(), positive)
    assert ((found == 0) == (positive == 0)).all()
    for row, came in zip(positive.astype(np.float64), found.astype(np.float64), strict=True):
        for block, came_block in zip(blocks(row), blocks(came), strict=True):
            told = (block > block.max() * 2.0**-31) & (block > 2.0**-126)
            np.testing.assert_allclose(came_block[told], block[told], rtol=0.13)
            assert (came_block[~told & (block > 0)] <= max(block.max() * 2.0**-30, 2.0**-125)).all()


@pytest.mark.parametrize("format_", [Bfloat16(), Linear(), Logarithmic()], ids=repr)
def test_rounding_is_right_in_the_mean(format_):
    """Also of what moves by far less than a step: to the nearest, all of them would be equal."""
    values = np.linspace(0.9003, 0.9004, 128_000, dtype=np.float32)[None]
    values[0, ::BLOCK_VALUES] = 1.0  # the scale of each block
    others = np.arange(values.size) % BLOCK_VALUES > 0
    found = through(format_, values)[0, others].astype(np.float64)
    step = np.ptp(np.unique(found))
    assert step > 1e-3
    assert abs(found.mean() - values[0, others].mean(dtype=np.float64)) < 0.01 * step


@pytest.mark.parametrize("format_", SIGNED[1:], ids=repr)
@pytest.mark.parametrize("count", [1, 2, 4, 8, 10])
def test_means_of_rounded_networks_are_rounded_right_in_the_mean(format_, count):
    """Their lowest bits are 0, and what lies between two steps does so at few places. Were those
    always rounded the same way, federated averaging would make the networks larger and larger."""
    normal = np.random.default_rng(0).standard_normal((count, 200_000), dtype=np.float32)
    mean = through(Bfloat16(), normal).mean(0, keepdims=True)
    off = through(format_, mean).astype(np.float64) - mean
    few = 1e-4 * np.abs(mean).sum(dtype=np.float64)
    assert abs(off.sum()) < few, "upwards or downwards"
    assert abs((off * np.sign(mean)).sum()) < few, "away from 0 or towards it"


@given(finite)
def test_of_a_matrix_the_means_of_rows_and_columns_come(values):
    """Against the product in float64; all is finite."""
    positive = np.abs(np.concatenate([values[0], values[0]]))[None]
    rows = 2
    columns = positive.size // rows
    found = through(Factored(rows, columns), positive).astype(np.float64)
    assert np.isfinite(found).all()
    matrix = positive.astype(np.float64).reshape(rows, columns)
    wanted = np.outer(matrix.mean(1), matrix.mean(0) / max(matrix.mean(), 1e-37))
    least = 1e-37 + 1e-44 * matrix.mean()  # numbers below float32's normal ones
    assert (np.abs(found.reshape(rows, columns) - wanted) <= 1e-5 * wanted + least).all()


def test_products_come_back_from_their_means():
    matrix = np.outer([1.0, 1e-9, 0.0], [3.0, 1e-3, 2.0, 0.5]).astype(np.float32).reshape(1, 12)
    np.testing.assert_allclose(through(Factored(3, 4), matrix), matrix, rtol=1e-6)
    matrix[0, 5] = np.nan
    assert np.isnan(through(Factored(3, 4), matrix)).any()


@given(finite)
def test_what_was_rounded_once_stays_as_it_is(values):
    """So a network may be handed on, as in the last step."""
    for format_ in (Bfloat16(), Logarithmic()):
        once = through(format_, np.abs(values))
        assert (through(format_, once) == once).all()


@pytest.mark.parametrize("format_", SIGNED, ids=repr)
@pytest.mark.parametrize("wrong", [math.nan, math.inf, -math.inf])
def test_what_has_diverged_is_seen_at_the_other_end(format_, wrong):
    values = np.linspace(-1, 1, 300, dtype=np.float32)[None]
    values[0, 200] = wrong
    found = through(format_, values)
    assert not np.isfinite(found[0, 200])
    assert np.isfinite(found[0, :128]).all()


def test_a_second_moment_that_has_diverged_is_seen():
    for wrong in (math.nan, -math.nan, math.inf):
        assert not np.isfinite(through(Logarithmic(), np.array([[1, wrong]], np.float32))).all()


@given(st.binary(min_size=8, max_size=600), st.sampled_from(ALL))
def test_any_bytes_are_read_as_numbers(data, format_):
    """Whoever looks at them afterwards finds what is not finite."""
    values = max(v for v in range(600) if format_.bytes_of(v) <= len(data))
    coded = np.frombuffer(data, np.uint8)[None, : format_.bytes_of(values)].copy()
    assert format_.decode(torch.from_numpy(coded), values).shape == (1, values)

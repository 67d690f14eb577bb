"""Streams: fixed for ever, independent of each other and of how many values are drawn at a time."""

from typing import get_args

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from p2pgan.seeds import EVERYONE, Purpose, go_to, position, stream

PURPOSES = get_args(Purpose)


def test_first_draws_stay_as_they_are():
    """Old runs are reproducible only as long as these numbers do not change."""
    assert stream(0, EVERYONE, "draws").integers(1000, size=4).tolist() == [577, 532, 731, 600]
    assert stream(7, "node-3", "latents").integers(1000, size=4).tolist() == [719, 60, 476, 308]
    assert stream(-1, "ü", "batches").integers(1000, size=4).tolist() == [645, 562, 786, 655]


def test_every_triple_has_its_own_stream():
    triples = [
        (seed, node, purpose)
        for seed in (0, 1, 10)
        for node in (EVERYONE, "0", "1", "10", "01")
        for purpose in PURPOSES
    ]
    firsts = {stream(*triple).integers(2**63) for triple in triples}
    assert len(firsts) == len(triples)


@given(st.integers(), st.text(max_size=8), st.sampled_from(PURPOSES))
def test_the_same_triple_starts_anew(seed, node, purpose):
    one, other = stream(seed, node, purpose), stream(seed, node, purpose)
    assert one.random(3).tolist() == other.random(3).tolist()


@given(st.lists(st.integers(1, 7), min_size=1, max_size=6))
def test_draws_do_not_depend_on_how_many_are_taken_at_once(chunks):
    whole = stream(3, "a", "latents").standard_normal(sum(chunks), dtype=np.float32)
    source = stream(3, "a", "latents")
    pieces = [source.standard_normal(size, dtype=np.float32) for size in chunks]
    assert np.concatenate(pieces).tolist() == whole.tolist()


def test_drawing_from_one_stream_leaves_another_alone():
    expected = stream(0, "a", "scores").random(5).tolist()
    scores, batches = stream(0, "a", "scores"), stream(0, "a", "batches")
    drawn = []
    for _ in range(5):
        batches.random(17)
        drawn.append(scores.random())
    assert drawn == expected


def test_a_stream_goes_on_where_another_stood():
    """Also amid a 64-bit number of which half was given out."""
    first, second = stream(1, "a", "moves"), stream(1, "a", "moves")
    first.integers(10, size=3, dtype=np.int32)
    go_to(second, position(first))
    draws = (first.integers(1000, size=9, dtype=np.int32) for first in (first, second))
    assert len({tuple(drawn.tolist()) for drawn in draws}) == 1


@pytest.mark.parametrize("text", ["", "1 2 3", "x 1 0 0", "1 1 1 1 1"])
def test_what_is_no_position_is_refused(text):
    with pytest.raises(ValueError, match=r"."):
        go_to(stream(1, "a", "moves"), text)

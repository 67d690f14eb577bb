"""Shamir's secret sharing: enough shares tell the secret, one less says nothing."""

from collections import Counter
from itertools import combinations, product
from os import urandom

import pytest

from p2pgan.mixing import secure_keys as sharing
from p2pgan.mixing.secure_keys import PRIME, draw, join, split, weights


def test_any_so_many_shares_are_enough():
    secret = draw(urandom)
    shares = split(secret, (1, 2, 5, 9, 20), 3, urandom)
    for places in combinations(shares, 3):
        assert join(shares, weights(places)) == secret
    assert join(shares, weights(tuple(shares))) == secret, "more do no harm"
    for too_few in combinations(shares, 2):
        assert join(shares, weights(too_few)) != secret


@pytest.mark.parametrize("secret", [0, 1, PRIME - 1])
def test_the_ends_of_the_field_are_shared(secret):
    shares = split(secret, (1, 2, 3), 3, urandom)
    assert join(shares, weights((1, 2, 3))) == secret


def test_a_draw_is_below_the_prime():
    answers = iter([b"\xff" * 16, (PRIME - 1).to_bytes(16)])
    assert draw(lambda size: next(answers)) == PRIME - 1


def from_list(values):
    left = iter(values)
    return lambda size: next(left).to_bytes(size)


def test_one_share_less_looks_the_same_for_every_secret(monkeypatch):
    """All polynomials over a small field: two of three shares are as often any pair, whatever the
    secret is; three are not."""
    monkeypatch.setattr(sharing, "PRIME", 5)
    seen = {
        size: {
            secret: Counter(
                tuple(split(secret, (1, 2, 4), 3, from_list(drawn)).values())[:size]
                for drawn in product(range(5), repeat=2)
            )
            for secret in range(5)
        }
        for size in (2, 3)
    }
    assert all(found == seen[2][0] for found in seen[2].values())
    assert len(seen[2][0]) == 25
    assert all(found != seen[3][0] for secret, found in seen[3].items() if secret)

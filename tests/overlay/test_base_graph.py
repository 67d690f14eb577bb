"""The Base-(k+1) graph keeps the promises of its paper, for every number of nodes."""

import math

import numpy as np
import pytest

from p2pgan.overlay.schedules import base_graph


@pytest.mark.slow
@pytest.mark.parametrize("k", [1, 2, 3, 4, 7])
def test_the_product_of_the_rounds_is_the_mean(k):
    for count in (*range(1, 66), 100, 127):
        rounds, product = base_graph(count, k), np.eye(count)
        assert len(rounds) <= 2 * math.log(count, k + 1) + 2
        for messages in rounds:
            w = np.zeros((count, count))
            for sender, receiver, share in messages:
                w[receiver, sender] += share
            assert (w == w.T).all()
            assert (w > 0).sum(1).max() <= k
            assert w.sum(1).max() <= 1 + 1e-12
            product = (w + np.diag(1 - w.sum(1))) @ product
        np.testing.assert_allclose(product, 1 / count, atol=1e-12, err_msg=f"{count} nodes")


def test_lengths_of_known_cases():
    assert [len(base_graph(count, 1)) for count in (2, 5, 6, 16)] == [1, 5, 4, 4]

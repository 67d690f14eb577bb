"""When networks are worth sending again, against lengths in float64."""

import math

import numpy as np
import pytest
import torch
from hypothesis import given
from hypothesis import strategies as st

from p2pgan.config.exchange import ExchangeConfig
from p2pgan.mixing.algorithms import ALGORITHMS, algorithm
from p2pgan.mixing.drift import Movement, movement
from p2pgan.types import NETS


def networks(seed):
    rng = np.random.default_rng(seed)
    return {net: torch.from_numpy(rng.normal(size=30).astype(np.float32)) for net in NETS}


def share(own_P, sent):
    own = own_P.numpy().astype(np.float64)
    return math.dist(own, sent) / math.hypot(*own)


@given(st.integers(0, 1000), st.floats(0.01, 0.5))
def test_what_has_moved_by_its_threshold_since_it_was_last_sent_is_news(seed, threshold):
    own = networks(seed)
    rng = np.random.default_rng(seed)
    sent = {net: own[net].numpy().astype(np.float64) for net in NETS}
    watch = Movement(own, threshold)
    for _ in range(20):
        for net in NETS:
            own[net] += 0.05 * torch.from_numpy(rng.normal(size=30).astype(np.float32))
        far = [share(own[net], sent[net]) for net in NETS]
        if min(abs(one - threshold) for one in far) < 1e-6:
            return  # rounding decides
        is_news = watch.is_news(own)
        assert is_news == (max(far) > threshold)
        if is_news:
            sent = {net: own[net].numpy().astype(np.float64) for net in NETS}


def test_a_network_that_has_diverged_is_news():
    own = networks(0)
    watch = Movement(own, 0.1)
    assert not watch.is_news(own)
    own["D"][3] = math.nan
    assert watch.is_news(own)
    assert watch.is_news(own)


def test_who_recalls_what_was_sent_goes_on_from_there():
    own = networks(0)
    watch, other = Movement(own, 0.1), Movement(networks(1), 0.1)
    other.recall(watch.memory())
    assert not other.is_news(own)


@pytest.mark.parametrize("name", sorted(ALGORITHMS))
def test_only_those_who_push_watch_what_they_push(name):
    own, config = networks(0), ExchangeConfig(threshold=0.1)
    watched = {
        **{name: {"G", "D"} for name in ("gossip", "gossip-ind", "gosgd", "push-sum")},
    }
    watched |= dict.fromkeys(("gossipgrad", "braintorrent"), watched["gossip"])
    watched["gossip-feedback"] = watched["gossip-sites"] = {"G"}
    found = movement(algorithm(name), config, own)
    assert (found and set(found.memory())) == watched.get(name)
    assert movement(algorithm(name), ExchangeConfig(), own) is None

"""The readers' table agrees with the algorithms."""

import pytest

from p2pgan.inspect.algorithms import traits_of
from p2pgan.mixing.algorithms import ALGORITHMS


@pytest.mark.parametrize("name", ALGORITHMS)
def test_traits_are_those_of_the_algorithm(name):
    algorithm, traits = ALGORITHMS[name], traits_of(name)
    assert traits.has_coordinator == algorithm.has_coordinator
    assert traits.is_federated == (algorithm.family == "federated")
    assert traits.workers_generate == (algorithm.family != "split")
    assert bool(traits.unmixed) == (algorithm.family in ("split", "images"))
    if algorithm.mixed:
        assert tuple(traits.groups) == algorithm.groups


@pytest.mark.parametrize("name", ["own-ring-0123", None, ["fl-gan"]])
def test_any_other_name_reads_as_gossip(name):
    assert traits_of(name) == traits_of("gossip")

"""The readers' table agrees with the algorithms."""

import pytest

import p2pgan
from p2pgan.mixing.algorithms import ALGORITHMS, Algorithm
from p2pgan.record.rundir import RunDirectory
from p2pgan.views.algorithms import LOG_TRAITS, traits_of
from p2pgan.views.summary import RunState
from p2pgan.views.vectors.mixing import mixing_of


@pytest.mark.parametrize("name", ALGORITHMS)
def test_traits_are_those_of_the_algorithm(name):
    algorithm, traits = ALGORITHMS[name], traits_of(name)
    assert traits.has_coordinator == algorithm.has_coordinator
    assert traits.is_federated == (algorithm.is_federated and not algorithm.staleness)
    assert traits.workers_generate == (algorithm.family != "split")
    assert bool(traits.unmixed) == bool(algorithm.kinds & {"split", "images", "asynchronous"})
    if algorithm.mixed and name in LOG_TRAITS:
        assert tuple(traits.bundles) == algorithm.bundles


@pytest.mark.parametrize("name", ["own-ring-0123", None, ["fl-gan"]])
def test_any_other_name_reads_as_gossip(name):
    assert traits_of(name) == traits_of("gossip")


@pytest.mark.slow
@pytest.mark.parametrize("bundles", [(("G",), ("D",)), (("G",),)])
def test_the_log_tells_the_groups_of_a_new_row(bundles, monkeypatch, tmp_path):
    monkeypatch.setitem(ALGORITHMS, "new", Algorithm(name="new", bundles=bundles))
    run = p2pgan.simulate(
        algorithm="new", nodes=3, iterations=4, exchange_every=1, defaults="plain", out=tmp_path,
        exchange={"fixed_points": False}, score={"every": 0, "samples": 20, "final_samples": 0},
        progress=False,
    )  # fmt: skip
    found = mixing_of(RunState.read(RunDirectory(run.path)))
    assert tuple(one.nets for one in found) == bundles
    assert all(one.gap > 0.1 for one in found)

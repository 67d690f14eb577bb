"""A user's algorithm and rule in whole runs, against built-in ones and a plain loop."""

import doctest

import pytest
import torch

import p2pgan
from p2pgan.mixing import own
from p2pgan.mixing.own import Algorithm, Exchange, Rule
from p2pgan.record.rundir import RunDirectory, skimmed
from p2pgan.results.saved import Run
from p2pgan.views.summary import RunState
from p2pgan.views.vectors.mixing import mixing_of

BRIEF = {"nodes": 4, "iterations": 6, "exchange_every": 2, "score": {"samples": 20, "every": 0}}
BRIEF["final"] = "none"
BRIEF["train"] = {"ema": 0.0}  # saved generators are then those that were mixed
CLOCKS = pytest.mark.parametrize("clock", ["lockstep", "virtual"])


def simulate(algorithm, **settings):
    return p2pgan.simulate(algorithm=algorithm, progress=False, **BRIEF | settings)


def generators(run):
    saved = Run.open(run.path)
    return torch.stack([saved.checkpoint(node).generator for node in saved.saved_nodes])


def records(run, kind):
    return [record for record in skimmed(RunDirectory.open(run.path)) if record.kind == kind]


def mean(at, vector, arrivals):
    return vector + sum(arrival.weight * (arrival.vector - vector) for arrival in arrivals)


def test_the_examples():
    failed, tried = doctest.testmod(own)
    assert tried > failed == 0


def test_random_numbers_are_a_nodes_own_or_shared_and_new_in_each_round():
    ats = [Exchange(node=n, round=r, neighbors=(), overlay={}) for n in "ab" for r in (1, 2)]
    assert len({at.rng.random() for at in ats}) == 4
    first, second, *of_other = (at.shared_rng.random() for at in ats)
    assert first != second
    assert of_other == [first, second]


@pytest.mark.slow
@CLOCKS
@pytest.mark.parametrize("name", ["gossip", "gossip-ind"])
def test_gossip_written_by_a_user_is_gossip(clock, name):
    mine = Algorithm(lambda at: at.neighbors, mean, apart=name == "gossip-ind")
    both = {"clock": clock, "overlay": "ring", "final": "none"}
    runs = [simulate(mine, **both), simulate(name, exchange={"draw": "push", "fanout": 2}, **both)]
    torch.testing.assert_close(*map(generators, runs), atol=1e-4, rtol=0)
    found, wanted = ([r.body.weight for r in records(run, "vector_mixed")] for run in runs)
    assert sorted(found) == pytest.approx(sorted(wanted), abs=1e-4)
    assert found
    assert len(mixing_of(RunState.read(RunDirectory.open(runs[0].path)))) == 1 + mine.apart


@pytest.mark.slow
def test_a_mixer_gets_the_vectors_from_before_the_exchange_even_if_it_changes_them():
    def largest(at, vector, arrivals):
        made = torch.stack([vector, *(arrival.vector for arrival in arrivals)]).amax(0)
        arrivals[0].vector.zero_()
        return made

    before = generators(simulate(Algorithm(lambda at: []), iterations=2))
    run = simulate(Algorithm(lambda at: at.neighbors, largest), iterations=2, overlay="ring")
    wanted = [before[[i - 1, i, (i + 1) % 4]].amax(0) for i in range(4)]
    assert torch.equal(generators(run), torch.stack(wanted))
    with pytest.raises(p2pgan.RecordError, match="cannot analyze"):
        mixing_of(RunState.read(RunDirectory.open(run.path)))


@pytest.mark.slow
def test_a_random_draw_is_the_same_in_both_clocks():
    def draw(at):
        return at.rng.choice(at.neighbors, 1) if at.nets == ("G",) and at.round < at.rounds else []

    def sent(clock):
        found = records(simulate(Algorithm(draw, apart=True), clock=clock), "vector_sent")
        return sorted((r.node, r.body.round, r.body.peer, *r.body.nets) for r in found)

    in_lockstep = sent("lockstep")
    assert in_lockstep == sent("virtual")
    assert [net for *_, net in in_lockstep] == ["G"] * 8


@pytest.mark.slow
@CLOCKS
def test_a_last_step_needs_neither_draw_nor_mixer(clock):
    never = Algorithm(lambda at: [], lambda at, vector, arrivals: None)
    apart, together = (simulate(never, clock=clock, final=final) for final in ("none", "average"))
    assert generators(together).std(0).mean() < generators(apart).std(0).mean() / 10


@pytest.mark.slow
def test_each_node_and_network_has_a_memory_of_its_own():
    def counting(at, vector, arrivals):
        at.memory["sum"] = at.memory.get("sum", torch.tensor(0)) + at.round
        return torch.full_like(vector, at.memory["sum"] / 64)

    assert generators(simulate(Algorithm(lambda at: at.neighbors, counting))).unique() == 6 / 64


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "settings"),
    [
        ("gossip", {"exchange": {"draw": "push", "fanout": 3}}),
        ("gossip", {"exchange": {"draw": "push", "fanout": 3}, "clock": "virtual"}),
        ("fl-gan", {}),
        ("fl-gan", {"clock": "virtual"}),
        ("md-gan", {"md": {"batches": 1}}),
    ],
)
def test_a_median_written_by_a_user_is_the_median(name, settings):
    def median(vectors, weights, centre):
        cut = (len(vectors) - 1) // 2
        return vectors.sort(0).values[cut:-cut].mean(0)

    rules = (Rule(median, vectors_min=3), "median")
    runs = [simulate(name, robust={"generator": rule}, **settings) for rule in rules]
    assert torch.equal(*map(generators, runs))


@pytest.mark.parametrize(
    ("algorithm", "settings", "said"),
    [
        (Algorithm(mix=mean), {"robust": {"generator": "median"}}, "robust.generator, --algorithm"),
        (Algorithm(mix=mean), {"train": {"tracking": True}}, "train.tracking, --algorithm"),
        (Algorithm(lambda at: ["9"]), {"clock": "virtual"}, "node's neighbors"),
        (
            Algorithm(lambda at: [str((int(at.node) + 1) % 4)]),
            {"robust": {"generator": "median"}},
            "at least 2 neighbors",
        ),
    ],
)
def test_what_cannot_work_is_refused_before_anything_is_written(
    algorithm, settings, said, tmp_path
):
    with pytest.raises(p2pgan.ConfigError, match=said):
        simulate(algorithm, out=tmp_path / "run", **settings)
    assert not (tmp_path / "run").exists()

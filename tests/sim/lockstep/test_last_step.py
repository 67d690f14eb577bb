"""The last step in lockstep: what the nodes hold after it, and what the log says of it."""

from functools import partial
from types import SimpleNamespace

import numpy as np
import pytest
import torch

from p2pgan.config.exchange import ExchangeConfig
from p2pgan.config.training import TrainConfig
from p2pgan.gan.checkpoint import load
from p2pgan.gan.models import model
from p2pgan.mixing.last_step import JUDGING_ROUNDS, WORST, Book, ElectionSchedule
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.record.schema import (
    Agreed,
    Scores,
    VectorDropped,
    VectorJudged,
    VectorMixed,
    VectorReceived,
    VectorSent,
)
from p2pgan.sim.lockstep.exchange import ExchangeLog
from p2pgan.sim.lockstep.last_step import Election, MeanTree
from p2pgan.types import NETS
from p2pgan.views.summary import summarise
from p2pgan.views.terminal.overview import summary_text
from tests.sim.finished import bodies, vectors
from tests.sim.lockstep.untrained import all_nodes, drifted, levels

pytestmark = pytest.mark.slow


PAIR = model("mlp-digits")
EMA = TrainConfig(ema=0.9)


@pytest.fixture
def simulated(simulated):
    """Four short rounds: a last step only needs nodes that differ."""
    return partial(simulated, iterations=8, exchange_every=2)


@pytest.mark.parametrize("algorithm", ["gossip", "gossip-ind", "standalone"])
@pytest.mark.parametrize("draw", ["permutation", "push"])
@pytest.mark.thinned
def test_all_hold_one_pair_of_the_training(simulated, algorithm, draw):
    exchange = ExchangeConfig(draw=draw)  # type: ignore[arg-type]
    settings = {"algorithm": algorithm, "exchange": exchange, "nodes": 4}
    plain = simulated("plain", **settings)
    final = simulated("final", final="agree", **settings)
    told = final.summary["final"]
    assert (told["step"], told["agreed"]) == ("agree", 4)
    for node in range(4):
        for net in NETS:
            chosen = vectors(plain, int(told["origin"]))[net]
            assert torch.equal(vectors(final, node)[net], chosen)
    assert told["before"]["scores"] == plain.summary["scores"]
    assert told["before"]["consensus"] == plain.summary["consensus"]
    assert told["after"] == {key: final.summary[key] for key in ("scores", "consensus", "quality")}
    assert final.summary["consensus"] == {"g": 0, "d": 0}
    assert final.summary["rounds"] == plain.summary["rounds"]


def test_every_pair_ends_somewhere_and_is_counted(simulated):
    final = simulated(nodes=4, final="agree", exchange=ExchangeConfig(draw="push", fanout=2))
    sent = [body for _, body in bodies(final, VectorSent)]
    ends = [
        body.exchange
        for kind in (VectorJudged, VectorMixed, VectorDropped)
        for _, body in bodies(final, kind)
    ]
    received = [body.exchange for _, body in bodies(final, VectorReceived)]
    assert len({body.exchange for body in sent}) == len(sent)
    assert sorted(body.exchange for body in sent) == sorted(ends) == sorted(received)
    assert final.summary["traffic"]["messages"] == len(sent)
    assert final.summary["traffic"]["bytes_total"] == sum(body.bytes for body in sent)
    rounds = final.summary["rounds"]
    assert max(body.round for body in sent) == rounds + final.summary["final"]["rounds"]
    adopted = [body for _, body in bodies(final, VectorMixed) if body.round > rounds]
    assert adopted
    assert {body.weight for body in adopted} == {1.0}
    logged = summarise(final.directory)
    assert logged.unaccounted == []
    assert logged.judged == len(bodies(final, VectorJudged)) > 0
    for node in logged.nodes:
        row = node.traffic
        assert row.received == row.mixed + row.judged + row.discarded
    assert f" {logged.judged} judged, " in summary_text(logged)


def test_books_stay_at_home_while_pairs_are_judged(simulated, monkeypatch):
    """As between daemons: counting begins when all votes are given."""
    judges = {}

    def look(simulation):
        judges[simulation.last_rounds] = {vote.judge for vote in books[0]} if books else set()

    books = []
    init = Book.__init__

    def remember(self, *args):
        init(self, *args)
        books.append(self)

    monkeypatch.setattr(Book, "__init__", remember)
    simulated(nodes=7, final="agree", on_round=look)
    assert judges[JUDGING_ROUNDS] == {"0"}
    assert len(judges[max(judges)]) == 7


@pytest.mark.parametrize("algorithm", ["gossip", "gossip-ind"])
def test_averaging_ends_nearly_equal(simulated, algorithm):
    final = simulated(nodes=4, algorithm=algorithm, final="average")
    told = final.summary["final"]
    assert (told["step"], told["agreed"], told["origin"]) == ("average", None, None)
    assert told["rounds"] > 0
    for net in ("g", "d"):
        assert told["after"]["consensus"][net] < told["before"]["consensus"][net] / 100
    sent = [body.exchange for _, body in bodies(final, VectorSent)]
    mixed = [body.exchange for _, body in bodies(final, VectorMixed)]
    assert sorted(sent) == sorted(set(mixed))


@pytest.mark.parametrize(("algorithm", "nodes"), [("centralised", 3), ("gossip", 1)])
def test_a_step_that_is_not_taken_publishes_nothing(simulated, algorithm, nodes):
    settings = {"algorithm": algorithm, "nodes": nodes, "train": EMA}
    plain, final = simulated("plain", **settings), simulated("final", final="agree", **settings)
    assert final.summary["final"]["rounds"] == 0
    assert torch.equal(vectors(plain, 0)["G"], vectors(final, 0)["G"])


def test_a_failure_in_the_step_loses_no_training(simulated, monkeypatch, tmp_path):
    def fail(*_):
        raise MemoryError

    plain = simulated("plain")
    monkeypatch.setattr(LoadedPlan, "judge", fail)
    with pytest.raises(MemoryError):
        simulated("final", final="agree")
    for node in range(3):
        saved = load(tmp_path / "final" / "nodes" / str(node) / "checkpoint.safetensors", PAIR)
        assert torch.equal(saved.vectors["G"], vectors(plain, node)["G"])


def test_an_interrupted_averaging_is_scored_as_it_is_saved(simulated):
    def interrupt(simulation):
        if simulation.last_rounds == 2:
            raise KeyboardInterrupt

    final = simulated(on_round=interrupt, final="average", train=EMA)
    for node in range(3):
        saved = load(final.directory.checkpoint(str(node)), PAIR)
        assert saved.ema is not None
        assert torch.equal(saved.ema, saved.vectors["G"])


@pytest.mark.parametrize("step", ["agree", "average"])
def test_several_ranks_take_the_same_step(simulated, room, step):
    settings = {
        "nodes": 5,
        "final": step,
        "exchange": ExchangeConfig(draw="push", fanout=2),
    }
    alone = simulated("alone", **settings)
    shared = room(2).run(lambda ranks: simulated("shared", ranks=ranks, **settings))[0]
    assert shared.summary["final"]["rounds"] == alone.summary["final"]["rounds"]
    assert shared.summary["final"]["origin"] == alone.summary["final"]["origin"]
    assert shared.summary["traffic"] == alone.summary["traffic"]
    for node in range(5):  # iterations in other blocks, which differ by 1e-6 or so each
        for net in NETS:
            torch.testing.assert_close(
                vectors(shared, node)[net], vectors(alone, node)[net], rtol=0, atol=1e-4
            )


@pytest.mark.parametrize("step", ["agree", "average"])
def test_an_interrupt_amid_the_step_keeps_what_there_is(simulated, step):
    def interrupt(simulation):
        if simulation.last_rounds == 2:
            raise KeyboardInterrupt

    plain = simulated("plain")
    final = simulated("final", on_round=interrupt, final=step)
    assert final.summary["interrupted"]
    assert final.summary["final"] is None
    marks = [body.after for _, body in bodies(final, Scores)]
    assert marks == [None] * 6 + (["average"] * 3 if step == "average" else [])
    equal = [torch.equal(vectors(final, n)["G"], vectors(plain, n)["G"]) for n in range(3)]
    assert equal == [step == "agree"] * 3
    assert final.summary["iterations"] == plain.summary["iterations"]


def test_a_diverged_node_takes_over_from_the_others(simulated):
    def diverge(simulation):
        if simulation.round == simulation.length.rounds and not simulation.last_rounds:
            simulation.cohort.vectors["G"][1] = float("nan")

    final = simulated(algorithm="standalone", nodes=4, final="agree", on_round=diverge)
    assert final.summary["final"]["origin"] != "1"
    assert vectors(final, 1)["G"].isfinite().all()
    worst = [body.score for _, body in bodies(final, VectorJudged) if body.peer == "1"]
    assert set(worst) == {WORST}


def elected(fids, judging, later):
    """Holds a vote in which all judges give node `i` the score `fids[i]`; returns its records."""
    nodes = tuple(map(str, range(len(fids))))
    plan = SimpleNamespace(nodes=nodes, judge=lambda vector_P, node: float(vector_P[0]))
    schedule = ElectionSchedule(spread=2)
    election = Election(plan, all_nodes(plan), torch.tensor(fids)[:, None], schedule)
    rounds = [
        [*election.play(round_, arrivals, ExchangeLog(nodes, round_, NETS, 1))]
        for round_, arrivals in enumerate([judging] * JUDGING_ROUNDS + [later] * 4, 1)
    ]
    return election, rounds


@pytest.mark.always
def test_the_best_pair_travels_one_hop_in_a_round_of_spreading():
    election, rounds = elected([5.0, 9.0, 7.0], [[1, 2], [0, 2], [0, 1]], [[1], [0, 2], [1]])
    assert election.origins() == [0, 0, 0]
    taken = [
        [(body.peer, node) for node, body in entries if isinstance(body, VectorMixed)]
        for entries in rounds[-2:]
    ]
    assert taken == [[("0", "1")], [("1", "2")]]


@pytest.mark.always
def test_a_judge_scores_each_neighbor_once_and_a_diverged_one_worst():
    arrivals = [[1, 2], [0, 2], [0]]
    election, rounds = elected([float("nan"), 9.0, 7.0], arrivals, arrivals)
    judged = [
        (node, body.peer, body.score)
        for entries in rounds
        for node, body in entries
        if isinstance(body, VectorJudged)
    ]
    assert judged == [
        *[("0", "1", 9), ("0", "2", 7)],
        *[("1", "0", WORST), ("1", "2", 7), ("2", "0", WORST)],
    ]
    assert election.origins() == [2, 2, 2]


@pytest.mark.always
def test_all_nodes_take_both_networks_of_the_winner(tmp_path, monkeypatch):
    monkeypatch.setattr(LoadedPlan, "judge", lambda _, vector_P, node: abs(float(vector_P[0]) - 2))
    run = drifted(tmp_path, "algorithm=standalone overlay=complete final=agree")
    assert levels(run.cohort.vectors) == [2, 2, 2]
    assert (run.last_step.agreed, run.last_step.origin) == (3, "1")
    assert [body.origin for _, body in run.records.of(Agreed)] == ["1"] * 3
    trained = load(run.directory.checkpoint("2"), PAIR).vectors["G"]
    assert trained[0] == 3, "the training is saved before the step"


@pytest.mark.always
def test_nodes_that_are_equal_already_take_no_last_step(tmp_path):
    run = drifted(tmp_path, "algorithm=fl-gan final=agree")
    assert (run.last_step.rounds, run.last_step.agreed, run.last_step.origin) == (0, 3, None)


@pytest.mark.always
@pytest.mark.parametrize(
    ("left_out", "wanted"), [((), [8] * 5), ((2,), [3, 3, 4, 15, 15]), ((0,), [1, *[9.75] * 4])]
)
def test_the_steps_along_a_tree_end_at_the_mean_of_each_part(left_out, wanted):
    tree = MeanTree([[1], [0, 2], [1, 3], [2, 4], [3]], left_out)
    values_N = np.array([1.0, 5.0, 4.0, 10.0, 20.0])
    mean = tree.mean()
    assert (mean.w_MN @ values_N)[mean.row_of_N] == pytest.approx(wanted)
    for arrivals, rows in tree.steps():
        assert all(abs(node - one) == 1 for node, heard in enumerate(arrivals) for one in heard)
        values_N = (rows.w_MN @ values_N)[rows.row_of_N]
    assert values_N == pytest.approx(wanted)


@pytest.mark.always
def test_a_generator_is_scored_on_the_data_of_its_judge():
    nodes = ("0", "1", "2")
    plan = SimpleNamespace(nodes=nodes, judge=lambda vector_P, node: float(vector_P[0]) + int(node))
    generators_NP = torch.tensor([[10.0], [20.0], [30.0]])
    election = Election(plan, all_nodes(plan), generators_NP, ElectionSchedule(spread=2))
    entries = election.play(1, [[1, 2], [2], [0]], ExchangeLog(nodes, 1, NETS, 1))
    scores = {(node, one.peer): one.score for node, one in entries if isinstance(one, VectorJudged)}
    assert scores == {("0", "1"): 20, ("0", "2"): 30, ("1", "2"): 31, ("2", "0"): 12}

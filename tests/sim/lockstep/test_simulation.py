"""What simulated runs have in common: costs, the log, and when to save."""

import itertools
import math
from datetime import UTC, datetime

import numpy as np
import pytest
import torch

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import read_settings
from p2pgan.config.training import EngineConfig, ScoreConfig
from p2pgan.gan.scoring.scores import Scores
from p2pgan.plan.prepare import prepare
from p2pgan.record import schema
from p2pgan.record.reader import read
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.writer import RecordWriter
from p2pgan.results.summary import Costs
from p2pgan.sim.lockstep.simulation import Simulation
from p2pgan.sim.parallel.ranks import Alone, RankNodes, Ranks


class Idle(Simulation):
    """Trains nothing, and says what it would do."""

    did: tuple[str, ...] = ()

    def _nodes(self):
        return self.plan.nodes

    @property
    def generator(self):
        return self.plan.first_vectors["G"]

    def _play_round(self):
        self.round += 1
        self.did += (f"round {self.round}",)

    def _save(self):
        self.did += ("save",)

    def _epsilon(self, node):
        return None

    def _take_last_step(self):
        self.did += ("last step",)

    def score(self):
        self.did += ("score",)

    def measure(self):
        self.did += ("measure",)

    def save(self, reason): ...

    def close(self): ...


@pytest.fixture
def idle(tmp_path):
    """A run of three nodes for 4 rounds, whose clock ticks a second whenever it is looked at."""

    def make(records=None, **settings):
        defaults = {"nodes": 3, "iterations": 40, "exchange_every": 10}
        experiment = prepare(RunConfig(**defaults | settings), tmp_path)
        ticks = itertools.count()
        return Idle(
            experiment,
            RankNodes(Ranks(Alone()), 3),
            RunDirectory(tmp_path),
            records,
            lambda: float(next(ticks)),
            lambda simulation: None,
        )

    return make


@pytest.fixture
def writer(tmp_path):
    return RecordWriter(
        tmp_path / "events.jsonl",
        "run",
        node="",
        wall=lambda: datetime(2026, 1, 1, tzinfo=UTC),
        time_s=lambda: 0.0,
        flush_every=100,
    )


def test_time_is_added_to_its_part(idle):
    run = idle()
    for _ in range(3):
        with run._timed("train_s"):
            pass
    with run._timed("log_s"), run._timed("score_s"):
        pass
    assert run.costs == Costs(train_s=3.0, exchange_s=0.0, score_s=1.0, log_s=3.0)
    assert run.busy_s == 3.0


@pytest.mark.parametrize(("every", "saved"), [(0, []), (1, [1, 2, 3]), (2, [2]), (3, [3]), (4, [])])
def test_the_last_rounds_checkpoint_is_not_saved_twice(idle, every, saved):
    run = idle(engine=EngineConfig(checkpoint_every=every))
    due = []
    for run.round in range(1, 5):
        if run._is_saved_now():
            due.append(run.round)
    assert due == saved


@pytest.mark.parametrize(
    ("final", "last_rounds", "after"), [("none", 0, None), ("agree", 2, "agree")]
)
def test_scores_say_when_and_after_what(idle, writer, tmp_path, final, last_rounds, after):
    with writer:
        run = idle(writer, final=final)
        run.round, run.last_rounds, run.iterations = 4, last_rounds, 40
        run.distances = {"D": np.array([0.5])}
        run._record_scores({"coordinator": Scores(fid=3.0, ms=2.0, samples=20)})
        run._flush()
    scores, consensus = list(read(tmp_path / "events.jsonl"))
    assert scores.body == schema.Scores(
        fid=3.0, ms=2.0, samples=20, after=after, round=4 + last_rounds, iterations=40
    )
    assert (scores.node, scores.clock) == ("coordinator", 4 + last_rounds)
    assert consensus.body == schema.Consensus(g=None, d=0.5, round=4 + last_rounds, iterations=40)


def test_a_standing_can_leave_the_quality_out(idle):
    run = idle()
    run.scores = [Scores(fid=3.0, ms=2.0, samples=20)]
    run.distances = {"G": np.array([1.0])}
    run.quality = {"0": object()}  # type: ignore[dict-item]
    assert run.standing().quality.keys() == {"0"}
    assert run.standing(measured=False).quality == {}
    assert run.standing().scores == [(3.0, 2.0)]


def test_a_run_is_rounds_with_what_is_due_after_each(idle):
    usual = idle(score=ScoreConfig(every=2))
    usual.run()
    assert usual.did == ("round 1", "round 2", "score", "round 3", "round 4", "score")
    more = idle(
        score=ScoreConfig(every=0, final_samples=5),
        engine=EngineConfig(checkpoint_every=3),
        final="average",
    )
    more.run()
    rounds = ("round 1", "round 2", "round 3", "save", "round 4", "score")
    assert more.did == (*rounds, "measure", "last step")


class Scripted(Idle):
    """Has the next of some FIDs at each scoring, and diverges in the round `diverges`."""

    fids: tuple[tuple[float, ...], ...] = ()
    diverges = math.inf

    @property
    def generator(self):
        return torch.tensor([math.nan if self.round >= self.diverges else 0.0])

    def score(self):
        super().score()
        self.scores = [Scores(fid=fid, ms=1.0, samples=5) for fid in self.fids[self.round - 1]]
        self.scored_round = self.round


def scripted(run, fids, diverges=math.inf):
    made = Scripted(run.plan, run.rank, run.directory, None, run.time_s, run.on_round)
    made.fids, made.diverges, made.on_state = fids, diverges, note_state
    return made


def note_state(run):
    run.did += ("state",)


def test_patience_follows_the_mean_fid_and_leaves_a_state_to_resume(idle):
    run = scripted(idle(score=ScoreConfig(every=1, patience=1)), [(5, 5, 5), (1, 1, 14)])
    run.run()
    assert run.did == ("round 1", "score", "round 2", "score", "state")


def test_a_diverged_run_is_scored_once_and_overwrites_nothing(idle):
    settings = {"engine": EngineConfig(checkpoint_every=1), "final": "average"}
    run = scripted(idle(score=ScoreConfig(every=0), **settings), [(), (math.nan,) * 3], diverges=2)
    run.run()
    run.checkpoint()
    run.offer_state()
    assert run.is_diverged
    assert run.did == ("round 1", "save", "state", "round 2", "score")


def test_the_state_is_saved_before_the_last_round_and_never_after_it(idle):
    run = idle(score=ScoreConfig(every=0))
    run.on_state = note_state
    run.run()
    run.checkpoint()
    run.offer_state()
    assert run.did == ("round 1", "round 2", "round 3", "state", "round 4", "score")


def test_a_timed_checkpoint_saves_the_state_before_the_networks(idle):
    run = idle()
    run.on_state = note_state
    run.checkpoint()
    assert run.did == ("state", "save")


def test_a_restored_run_keeps_its_counts_scores_and_patience(idle):
    run, again = idle(), idle()
    run.round, run.iterations, run.messages, run.bytes_total, run.scored_round = 3, 30, 9, 900, 2
    run.kinds = {"mix": schema.Tally(messages=9, payload_bytes=900)}
    run.costs, run.scores = Costs(train_s=2.0), [Scores(fid=3.0, ms=2.0, samples=20)]
    for fid in (3.0, 4.0):
        run.patience.note(fid)
    again.restore(run.state())
    names = ("round", "iterations", "messages", "bytes_total", "scored_round", "kinds", "costs")
    for name in (*names, "scores"):
        assert getattr(again, name) == getattr(run, name), name
    assert (again.patience.lowest, again.patience.waited) == (3, 1)


def test_a_runs_epsilon_is_the_largest_of_any_node(idle):
    run = idle()
    assert run.epsilon is None
    run._epsilon = {"0": 1.0, "1": 3.0, "2": None}.get
    assert run.epsilon == 3


@pytest.mark.parametrize("total", [60, 55])
def test_a_new_length_is_followed_and_stored(idle, total):
    run = idle()
    run.directory.run_toml.write_text("iterations = 40\n")
    run.end_at(total)
    assert (run.length.rounds, run.length.iterations) == (6, total)
    assert read_settings(run.directory.run_toml)["iterations"] == total

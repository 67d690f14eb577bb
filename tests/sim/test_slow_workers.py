"""A coordinator tells slow workers from dead ones, and keeps a time limit, in virtual time."""

import random
from collections import Counter

import networkx as nx
import pytest

import p2pgan
from p2pgan.protocol.coordinator.roster import WorkerPace, round_plan
from p2pgan.record import schema
from p2pgan.record.rundir import RunDirectory, records_of

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")

EVERY = 5
BOTH = ["fl-gan", "md-gan"]
SLOW_MBPS = {"fl-gan": 0.1, "md-gan": 0.01}
"""Links on which an answer takes several times as long as the work."""


class Played:
    """A run in which an iteration takes a second at speed 1, and its coordinator's log."""

    def __init__(self, folder, speeds, links=None, virtual=(), **settings):
        folder.mkdir(exist_ok=True)
        rows = [f"{node},{speed}" for node, speed in [*enumerate(speeds), ("coordinator", 100)]]
        (folder / "speeds.csv").write_text("\n".join(["node,speed", *rows]))
        star = nx.Graph()
        for node, mbps in enumerate(links or [1000] * len(speeds)):
            star.add_edge("coordinator", str(node), bandwidth_mbps=mbps)
        machines = {"speeds": f"file:{folder / 'speeds.csv'}", "bandwidth_mbps": "overlay"}
        self.run = p2pgan.simulate(
            clock="virtual",
            overlay=star,
            exchange_every=EVERY,
            batch_size=8,
            virtual={"iteration_s": 1, **machines, **dict(virtual)},
            score={"samples": 16, "times": 2},
            engine={"threads": 1},
            progress=False,
            out=folder / "run",
            **settings,
        )
        self.summary = self.run.summary
        self.made = self.summary["node_iterations"]
        self.records = list(records_of(RunDirectory.open(self.run.path)))
        self.used = Counter(body.peer for body in self.logged(schema.VectorMixed))
        self.named = {
            line.split("`")[1] for line in self.summary["warnings"] if "was not used" in line
        }
        self.slight = {
            line.split("`")[1] for line in self.summary["warnings"] if "contributed only" in line
        }
        self.ends = {
            one.node: (one.body.reason, one.time_s)
            for one in self.records
            if one.kind == "node_stopped"
        }

    def logged(self, kind):
        bodies = (one.body for one in self.records if one.node == "coordinator")
        return [body for body in bodies if isinstance(body, kind)]

    def late(self):
        return [body for body in self.logged(schema.VectorDropped) if body.reason == "late"]


@pytest.mark.sampled
@pytest.mark.parametrize("algorithm", BOTH)
@pytest.mark.parametrize("slowness", ["half", "fiftieth", "link"])
def test_with_iterations_all_work_of_a_slow_worker_is_used(tmp_path, algorithm, slowness):
    speed = {"half": 0.5, "fiftieth": 0.02, "link": 1}[slowness]
    links = [1000, 1000, SLOW_MBPS[algorithm] if slowness == "link" else 1000]
    played = Played(tmp_path, [1, 1, speed], links, algorithm=algorithm, iterations=30)
    assert played.made == {"0": 30, "1": 30, "2": 30}
    assert not played.late()
    assert not played.logged(schema.PeerSuspected)
    assert not played.named


@pytest.mark.slow
@pytest.mark.parametrize("iteration_s", [7, 25, 500])
def test_a_worker_that_is_cut_counts_only_the_iterations_that_fit(tmp_path, iteration_s):
    played = Played(tmp_path, [1, 1 / iteration_s], algorithm="fl-gan", minutes=0.5)
    assert played.made["1"] * iteration_s <= played.ends["1"][1]


@pytest.mark.parametrize("algorithm", BOTH)
def test_a_hung_worker_is_waited_for_once_and_is_named(tmp_path, algorithm):
    played = Played(tmp_path, [1, 1, 1e-4], algorithm=algorithm, iterations=30)
    assert played.summary["iterations"] == 30
    assert played.ends["coordinator"][1] < 100 * EVERY + 60
    assert played.named == {"2"}


@pytest.mark.slow
@pytest.mark.parametrize(("algorithm", "times"), [("fl-gan", 10), ("md-gan", 100)])
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.thinned
def test_a_worker_that_slows_down_and_is_left_out_is_named(
    tmp_path, slow_down, algorithm, times, seed
):
    slow_down(iteration_s=0.5, times=2 * times, from_s=random.Random(seed).uniform(6, 16))
    assert Played(tmp_path, [1, 1, 2], algorithm=algorithm, iterations=45).named == {"2"}


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_a_timed_run_counts_all_rounds_without_a_hung_worker(tmp_path, slow_down, seed):
    rng = random.Random(seed)
    slow_down(iteration_s=1 / 1.01, times=1000, from_s=rng.uniform(6, 16))
    played = Played(tmp_path, [1, 1, 1.01], algorithm="fl-gan", minutes=rng.uniform(0.85, 1.3))
    rounds = played.summary["rounds"]
    (warning,) = played.summary["warnings"]
    assert f"`2` was not used in {rounds - played.used['2']} of {rounds} rounds" in warning


@pytest.mark.slow
@pytest.mark.parametrize("algorithm", BOTH)
@pytest.mark.parametrize("speed", [0.5, 0.3, 0.08, 0.04])
@pytest.mark.thinned
def test_a_timed_run_names_the_workers_that_contribute_little(tmp_path, algorithm, speed):
    minutes = 1.5 if algorithm == "fl-gan" else 0.7
    played = Played(tmp_path, [1, speed], algorithm=algorithm, minutes=minutes)
    assert played.slight | played.named == ({"1"} if speed < 0.1 else set())


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_a_worker_is_used_even_if_a_whole_round_of_it_would_outlast_the_run(tmp_path, seed):
    speed = 1 / random.Random(seed).uniform(13, 25)
    played = Played(tmp_path, [1, speed], algorithm="fl-gan", minutes=1.05)
    assert played.used["1"]
    assert played.made["0"] >= 55


def test_a_worker_that_loses_every_race_of_a_fraction_is_used(tmp_path):
    fl = {"fraction": 0.67}
    played = Played(tmp_path, [1, 1, 0.4], algorithm="fl-gan", iterations=50, fl=fl)
    assert played.used["2"] >= 3


@pytest.mark.slow
def test_with_minutes_a_slow_machine_makes_shorter_rounds(tmp_path):
    played = Played(tmp_path, [1, 1, 0.4], algorithm="fl-gan", minutes=1.5)
    assert played.made["0"] >= 85
    assert 30 <= played.made["2"] <= 36
    assert played.used["2"] >= played.used["0"] - 2
    assert len(played.logged(schema.Scores)) == 2


@pytest.mark.slow
@pytest.mark.parametrize("algorithm", BOTH)
@pytest.mark.parametrize("slowness", ["machine", "link"])
def test_with_minutes_a_laggard_is_used_and_holds_nobody_back(tmp_path, algorithm, slowness):
    speed, mbps = (0.1, 1000) if slowness == "machine" else (1, SLOW_MBPS[algorithm])
    settings = {"algorithm": algorithm, "minutes": 2 if algorithm == "fl-gan" else 0.5}
    without = Played(tmp_path / "without", [1, 1], **settings)
    played = Played(tmp_path / "with", [1, 1, speed], [1000, 1000, mbps], **settings)
    assert played.summary["iterations"] >= 0.95 * without.summary["iterations"]
    assert 0 < played.made["2"] < played.made["0"] / 2
    assert not played.late()
    assert not played.named


def test_a_robust_rule_is_not_left_to_the_fastest_worker(tmp_path):
    robust = {"generator": "median"}
    played = Played(tmp_path, [50, 1, 1, 1], algorithm="fl-gan", minutes=0.5, robust=robust)
    assert len({*played.used.values()}) == 1
    assert len(played.used) == 4


def test_a_limit_too_short_for_any_round_is_a_failure(tmp_path):
    played = Played(tmp_path, [0.01, 0.01], algorithm="fl-gan", minutes=0.1)
    assert played.ends["coordinator"][0] == "failed"


def test_a_worker_learns_of_the_end_although_a_transfer_blocks_its_link(tmp_path):
    settings = {"algorithm": "fl-gan", "codec": {"sparse": "top:0.1"}, "seed": 4}
    played = Played(tmp_path, [1, 0.5, 1], [1000, 0.1, 0.1], minutes=80 / 60, **settings)
    assert "unacknowledged" in {body.reason for body in played.logged(schema.VectorDropped)}
    assert {reason for reason, _ in played.ends.values()} == {"finished"}


VARIANTS = [
    {"algorithm": "fl-gan"},
    {"algorithm": "md-gan"},
    {"algorithm": "fl-gan", "fl": {"send": "deltas", "fraction": 0.6}},
    {"algorithm": "fl-gan", "fl": {"secure": True}},
    {"algorithm": "fl-gan", "codec": {"sparse": "top:0.1"}},
    {"algorithm": "md-gan", "md": {"asynchronous": True}},
    {"algorithm": "md-gan", "md": {"discriminators": 2}},
    {"algorithm": "asgd"},
]


@pytest.mark.parametrize("seed", range(40))
@pytest.mark.thinned
def test_any_machines_and_links_end_on_time_and_unused_workers_are_named(tmp_path, seed):
    rng, settings = random.Random(seed), VARIANTS[seed % len(VARIANTS)]
    is_split, is_secure = settings["algorithm"] == "md-gan", "secure" in settings.get("fl", {})
    fast = 3 if is_secure else 1
    others = range(1 if is_secure else rng.randint(2, 4))
    speeds = [1] * fast + [rng.choice([1, 0.8, 0.5, 0.2, 0.02]) for _ in others]
    links = [1000] * fast + [rng.choice([1000, 1000, 10, 0.1, 0.01]) for _ in others]
    limit_s = 30 if is_split else 80
    played = Played(tmp_path, speeds, links, minutes=limit_s / 60, seed=seed, **settings)
    assert [reason for reason, _ in played.ends.values()] == ["finished"] * (len(speeds) + 1)
    assert limit_s <= played.ends["coordinator"][1] <= limit_s + 8
    assert played.summary["unaccounted"] == 0
    if "discriminators" not in settings.get("md", {}) and "fraction" not in settings.get("fl", {}):
        assert played.made["0"] >= 0.65 * limit_s * (2 if is_split else 1)
        unused = {
            node for node in played.made if not (played.made if is_split else played.used)[node]
        }
        assert unused <= played.named


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(24))
@pytest.mark.thinned
def test_a_run_with_faults_ends_and_accounts_for_every_vector(tmp_path, seed):
    rng, settings = random.Random(seed), VARIANTS[seed % len(VARIANTS)]
    speeds = [1, 1, rng.choice([1, 0.5]), rng.choice([0.5, 0.2, 0.02])]
    faults = {"pauses": 100, "freezes": 30, "freeze_s": 8, "crash": 0.0003, "restart_s": 3}
    length = rng.choice([{"minutes": 0.7}, {"minutes": 0.7}, {"iterations": 25}])
    played = Played(tmp_path, speeds, None, faults, seed=seed, **length, **settings)
    lacks_quorum = played.logged(schema.SumFailed) and not played.used
    assert played.ends["coordinator"][0] == ("failed" if lacks_quorum else "finished")
    assert played.summary["unaccounted"] == 0


@pytest.mark.slow
@pytest.mark.parametrize("mbps", [2, 1, 0.7, 0.6, 0.4])
@pytest.mark.thinned
def test_with_minutes_a_worker_on_a_middling_link_does_a_fair_part(tmp_path, mbps):
    played = Played(tmp_path, [1, 1], [1000, mbps], algorithm="fl-gan", minutes=2)
    assert played.made["0"] >= 100
    assert played.made["1"] >= 35


@pytest.mark.slow
def test_a_worker_whose_answers_take_very_many_rounds_is_used_later_in_the_run(tmp_path):
    played = Played(tmp_path, [10, 10], [1000, 0.2], algorithm="fl-gan", minutes=1.1)
    assert played.used["1"] >= 1


@pytest.mark.parametrize("seed", range(20))
def test_a_slow_link_in_either_direction_is_not_taken_for_a_slow_machine(seed):
    links_s = {"near": 0.0, "far": 10 ** random.Random(seed).uniform(0, 2)}
    paces = {worker: WorkerPace() for worker in links_s}
    for _ in range(6):
        for worker, count in round_plan(paces, 20, 1, uses_late=True).iterations.items():
            assert count >= 10
            paces[worker].iterations = paces[worker].train_s = count
            paces[worker].observe(count + links_s[worker])

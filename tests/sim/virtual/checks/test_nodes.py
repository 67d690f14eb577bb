"""Endless waits, growing queues, torn checkpoints and doubled discriminators are found."""

from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from p2pgan.config.daemon import DaemonConfig
from p2pgan.config.exchange import SwapConfig
from p2pgan.errors import CheckFailed
from p2pgan.node.wire import Tallies, queued
from p2pgan.protocol import events as ev
from p2pgan.protocol.gossip.last_step import PARTS_OF_WAIT
from p2pgan.protocol.gossip.swaps import Swaps
from p2pgan.protocol.instructions import SendVector
from p2pgan.protocol.phases import Phase
from p2pgan.protocol.vectors.exchanges import Exchanges
from p2pgan.record import schema
from p2pgan.sim.virtual.checks.nodes import SLACK_S, BoundedWaits, UniqueDiscriminators
from p2pgan.sim.virtual.faults import Outage
from p2pgan.sim.virtual.timeline import Timers
from tests.sim.virtual.checks.grounds import finding, ground_of
from tests.sim.virtual.trials import Recorded


@contextmanager
def forgotten(monkeypatch, *names):
    """Timers of these names are set, and never fire."""
    fire = Timers._fire

    def maybe(timers, name):
        if name not in names:
            fire(timers, name)

    with monkeypatch.context() as patch:
        patch.setattr(Timers, "_fire", maybe)
        yield


def phase_of(recorded, node):
    machine = recorded.world.members[node].machine
    assert machine is not None
    return machine.phase.value


def test_a_node_that_waits_for_others_in_vain_goes_on(tmp_path):
    recorded = Recorded(tmp_path)
    recorded.world.network.part(frozenset("0"))
    recorded.until(30.0)
    assert phase_of(recorded, "0") == "training"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("timer", "phase"), [("gather", "gathering"), ("settle", "settling"), ("drain", "leaving")]
)
def test_a_forgotten_timer_is_found(tmp_path, monkeypatch, timer, phase):
    """Node 0 hears nothing of the others, who could end its waiting."""
    changes = {"iterations": 20, "final": "average"}
    recorded = Recorded(tmp_path, **(changes if timer == "settle" else {}))
    if timer == "drain":
        recorded.until(25.0)
    recorded.world.network.part(frozenset("0"))
    if timer == "drain":
        recorded.world.stop()
    with forgotten(monkeypatch, timer), pytest.raises(CheckFailed) as caught:
        recorded.play()
    assert phase in caught.value.expected
    assert "without progress" in caught.value.got


def test_a_training_that_never_ends_is_found(tmp_path):
    recorded = Recorded(tmp_path).until(25.0)
    worker = recorded.world.members["1"].worker
    assert worker is not None
    worker.hold()
    with pytest.raises(CheckFailed, match="`training`") as caught:
        recorded.until(60.0)
    assert "`1`" in caught.value.at


@pytest.mark.slow
def test_a_pause_is_no_fault_of_the_node(tmp_path):
    recorded = Recorded(tmp_path)
    outage = Outage(kind="pause", nodes=frozenset("1"), from_s=25.0, to_s=90.0)
    recorded.world.plan(outage)
    recorded.until(90.0)
    slept = [one for one in recorded.moments if one.node == "1" and 26 < one.now < 90]
    assert not any(isinstance(one.event, ev.TrainingDone) for one in slept)
    recorded.until(119.0)


@pytest.mark.slow
def test_the_last_step_begins_though_a_node_is_gone(tmp_path):
    """A node that waits for the dead waits for `final_wait_s`, and the check bears with that."""
    recorded = Recorded(tmp_path, iterations=20, final="average", virtual={"duration_s": 300.0})
    recorded.until(5.0)
    recorded.world.crash("2", returns=False)
    recorded.play()
    assert all(recorded.world.members[node].ended is not None for node in "01")


def test_memory_of_vectors_is_bounded(tmp_path, monkeypatch):
    recorded = Recorded(tmp_path).until(15.0)
    monkeypatch.setattr(Exchanges, "held_bytes", lambda self: 10_000)
    with pytest.raises(CheckFailed, match=r"bytes .* 2 neighbors"):
        recorded.until(40.0)


@pytest.mark.parametrize("what", ["messages", "vectors", "messages in flight"])
def test_queues_are_bounded(tmp_path, what):
    recorded = Recorded(tmp_path).until(15.0)
    connection = recorded.world.network._connections["1", "2"]
    frames = [b"x"]
    if what == "messages in flight":
        assert connection.session is not None
        connection.session.back.in_flight = 66
    elif what == "messages":
        connection.outbox.items.extend([frames] * 1089)
    else:
        order = SendVector(peer="2", exchange="1.00000001.9", nets=("G",), round=1, clock=1)
        vector = queued(order, bytes(4), 1024, Tallies())
        connection.outbox.items.extend([vector] * 7)
    with pytest.raises(CheckFailed, match=f"at most [0-9]+ {what} to `2`"):
        recorded.checkers._look()


@pytest.mark.slow
def test_a_checkpoint_can_be_loaded(tmp_path):
    recorded = Recorded(tmp_path).until(45.0)
    saved = next(m for m in recorded.moments if isinstance(m.event, ev.SavingDone))
    assert isinstance(saved.event, ev.SavingDone)
    path = Path(saved.event.path)
    recorded.checkers.watch(replace(saved, instructions=()))
    path.write_bytes(path.read_bytes()[:-1])
    for event in (saved.event, ev.SavingFailed(text="full"), ev.Started()):
        with pytest.raises(CheckFailed, match="a checkpoint that can be loaded"):
            recorded.checkers.watch(replace(saved, event=event, instructions=()))


@pytest.mark.slow
def test_discriminators_go_round(tmp_path):
    """Three nodes: two swap in every round, and the third with the next that is free."""
    run = Recorded(tmp_path, algorithm="gossip-swap")
    run.play()
    run.find("vector_mixed")


@pytest.mark.slow
def test_one_that_stays_though_it_was_taken_is_found_out(tmp_path, monkeypatch):
    """The node that gives first goes on with what it has given."""
    keep = Swaps.keep

    def greedy(self, arrival):
        held = self._held
        keep(self, arrival)
        if arrival.answers:
            self._held = held

    monkeypatch.setattr(Swaps, "keep", greedy)
    with pytest.raises(CheckFailed, match="every discriminator to be at one node"):
        Recorded(tmp_path, algorithm="gossip-swap").play()


@pytest.mark.parametrize(
    ("phase", "limit_s"),
    [
        (Phase.GATHERING, 3),
        (Phase.LEAVING, 5),
        (Phase.SETTLING, 7),
        (Phase.CONCLUDING, 9),
        (Phase.SWAPPING, 11),
        (Phase.TRAINING, 14),
        (Phase.MIXING, 0),
    ],
)
def test_each_phase_has_the_time_limit_of_its_own_setting(phase, limit_s):
    daemon = DaemonConfig(wait_s=3, drain_s=5, final_wait_s=7 * PARTS_OF_WAIT, final_round_s=9)
    ground = ground_of(0, "12", daemon=daemon, swap=SwapConfig(wait_s=11), exchange_every=7)
    ground.peer("0").phase, check = phase, BoundedWaits(ground)
    check.events()[ev.Started](SimpleNamespace(node="0", now=0, event=ev.Started()))
    check.sweep()
    ground.world.timeline.now = limit_s + SLACK_S - 0.1
    check.sweep()
    ground.world.timeline.now += 0.2
    with finding(f"`{phase.value}` to end"):
        check.sweep()


@pytest.mark.parametrize(
    ("is_certain", "reason", "complaint"),
    [(True, "left", "`x` at 2 nodes"), (False, "left", ""), (True, "silent", "")],
)
def test_a_discriminator_is_doubled_only_in_doubt_or_after_a_false_death(
    is_certain, reason, complaint
):
    ground = ground_of(0)
    for node, origin in zip("012", "xyx", strict=True):
        ground.peer(node).held = SimpleNamespace(origin=origin, is_certain=is_certain)
    check, lost = UniqueDiscriminators(ground), SimpleNamespace(peer="2", reason=reason)
    check.records()[schema.kind_of(schema.PeerLost)](
        SimpleNamespace(node="1"), SimpleNamespace(body=lost)
    )
    with finding(complaint):
        check.sweep()

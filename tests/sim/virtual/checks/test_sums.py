"""Lost or doubled mass, wrong mixtures and wrong sums of statistics are found."""

import itertools
from types import SimpleNamespace
from unittest.mock import Mock

import numpy as np
import pytest
import torch
from msgspec.structs import replace

import p2pgan.mixing.robust
from p2pgan.errors import CheckFailed
from p2pgan.mixing.averaging import SumWeights, merge
from p2pgan.mixing.secure_sum import WORD
from p2pgan.node.work.gossip import CohortWork
from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.gossip.strategies import PushSum
from p2pgan.protocol.messages import Summing
from p2pgan.protocol.vectors.exchanges import Exchanges, Retransmitter
from p2pgan.record import schema
from p2pgan.sim.virtual.checks.sums import DECIDED_S, CommonSums, Masses
from p2pgan.sim.virtual.standin import StandIn
from tests.sim.virtual.checks.grounds import finding, ground_of
from tests.sim.virtual.trials import Recorded, config_of
from tools.trials import checked_run


def recorded(folder, **changes):
    """Three nodes that part with mass, and do not train."""
    virtual = {"train": "none"} | changes.pop("virtual", {})
    return Recorded(folder, algorithm="push-sum", virtual=virtual, **changes)


@pytest.mark.slow
def test_mass_goes_round(tmp_path):
    run = recorded(tmp_path)
    run.play()
    run.find("vector_mixed")


def too_heavy(patch):
    """A node that merges counts a little more than it should."""
    take = SumWeights.take
    patch.setattr(SumWeights, "take", lambda self, weight: take(self, weight + 1e-6))


def kept_back(patch):
    """What has come is not merged."""
    patch.setattr(PushSum, "take", lambda self, round: None)


def merged_twice(patch):
    """What was merged stays in the inbox."""
    take = Exchanges.take

    def greedy(self, purpose=None):
        kept = dict(self.inbox)
        taken = take(self, purpose)
        self.inbox.update(kept)
        return taken

    patch.setattr(Exchanges, "take", greedy)


def forgotten(patch):
    """A piece is forgotten as soon as it is sent."""
    begin = Retransmitter.begin

    def careless(self, exchange, weight=0.0):
        begin(self, exchange, weight)
        self._core.emit(do.Forget(exchange=exchange))

    patch.setattr(Retransmitter, "begin", careless)


def superseded(patch):
    """What has come is thrown away by who goes on."""

    def drop(self, arrival):
        self.exchanges.discard((arrival,), "superseded")

    patch.setattr(PushSum, "keep", drop)


def drifting(patch):
    """A merged network is moved on its way."""
    mix = CohortWork.mix

    def shaky(self, order):
        given = mix(self, order)
        self._own("G").add_(1e-3)
        return given

    patch.setattr(CohortWork, "mix", shaky)


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("broken", "complaint"),
    [
        (too_heavy, "weight of 3.000000000"),
        (kept_back, "a round to merge all"),
        (merged_twice, "weight of 0.0 for"),
        (forgotten, "to be kept until"),
        (superseded, "dropped: `superseded`"),
    ],
    ids=lambda value: getattr(value, "__name__", ""),
)
def test_mass_that_goes_wrong(tmp_path, monkeypatch, broken, complaint):
    broken(monkeypatch)
    with pytest.raises(CheckFailed, match=complaint):
        recorded(tmp_path).until(60.0)


def test_the_weighted_numbers_are_summed_too(tmp_path, monkeypatch):
    drifting(monkeypatch)
    run = recorded(tmp_path)
    # The mixture itself would be caught by another invariant.
    monkeypatch.setattr("p2pgan.sim.virtual.checks.sums.TOLERANCE", 1.0)
    with pytest.raises(CheckFailed, match="total weight") as caught:
        run.until(60.0)
    assert caught.value.got.startswith("an error of 0,")


@pytest.mark.slow
def test_a_piece_does_not_stay_in_doubt(tmp_path, monkeypatch):
    monkeypatch.setattr(Exchanges, "acknowledged", lambda self, peer, ack: None)
    with pytest.raises(CheckFailed, match="an answer to a push-sum message"):
        recorded(tmp_path, virtual={"duration_s": 900.0, "calm_s": 890.0}).play()


@pytest.mark.slow
@pytest.mark.parametrize("restart_s", [0.0, 20.0])
def test_what_ends_with_a_life_is_not_missed(tmp_path, restart_s):
    run = recorded(tmp_path, virtual={"crash": 0.01, "restart_s": restart_s, "duration_s": 300.0})
    run.play()
    assert any(moment.incarnation > 1 for moment in run.moments) == (restart_s > 0)


def test_a_mixture_is_the_stated_one(tmp_path):
    recorded = Recorded(tmp_path).until(25.0)
    moment = next(m for m in recorded.moments if isinstance(m.event, ev.MixingDone))
    assert isinstance(moment.event, ev.MixingDone)
    begun = recorded.moments[recorded.moments.index(moment) - 1]
    recorded.checkers.watch(replace(begun, instructions=begun.instructions[-1:]))
    with pytest.raises(CheckFailed, match="vectors of G with weights"):
        recorded.checkers.watch(moment)


def unweighted(own_P, incoming, own_weight):
    """Everything counts the same."""
    del own_weight
    return merge(own_P, [came._replace(weight=1.0) for came in incoming])


def without_bases(own_P, incoming, own_weight):
    """Half of what came is added, not of the difference."""
    for came in incoming:
        assert came.base_P is not None
        own_P.add_(came.vector_P, alpha=0.5)
    del own_weight
    return [0.5] * len(incoming)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("algorithm", "wrong", "complaint"),
    [
        ("gosgd", unweighted, "a share of"),
        ("push-sum", unweighted, "a share of"),
        ("ad-psgd", without_bases, "the mean of 1 vectors of G"),
    ],
)
def test_mixtures_by_weight_and_by_difference(tmp_path, monkeypatch, algorithm, wrong, complaint):
    Recorded(tmp_path, algorithm=algorithm).until(60.0)
    monkeypatch.setattr(p2pgan.mixing.robust, "merge", wrong)
    with pytest.raises(CheckFailed, match=complaint):
        Recorded(tmp_path, algorithm=algorithm).until(60.0)


@pytest.mark.slow
def test_sums_of_statistics_are_checked(tmp_path, monkeypatch):
    def play(name):
        world = checked_run(config_of(nodes=6), tmp_path / name, statistics=True).world
        world.run(120.0)
        return [member.machine.totals() for member in world.members.values()]

    assert all(play("right"))
    counter = itertools.count()
    monkeypatch.setattr(StandIn, "sums", lambda plan, _: next(counter).to_bytes(plan.sums_bytes))
    with pytest.raises(CheckFailed, match="wrong total") as caught:
        play("wrong")
    assert "--statistics" in caught.value.hint


def at(node):
    return SimpleNamespace(node=node, now=0.0)


def logs(check, node, kind, **fields):
    check.records()[schema.kind_of(kind)](at(node), SimpleNamespace(body=SimpleNamespace(**fields)))


@pytest.mark.parametrize(
    ("totals", "complaint"),
    [
        ({"123": 6, "456": 15}, ""),
        ({"123": 7}, "wrong total"),
        ({"12": 3}, "at least 3"),
        ({"123": 6, "345": 12}, "only one secure sum"),
    ],
)
def test_a_secure_sum_is_exact_large_enough_and_apart_from_all_others(totals, complaint):
    def words(number):
        return np.array([int(number)], WORD).tobytes()

    ground = ground_of(0)
    ground.plan = SimpleNamespace(config=ground.plan.config, sums=words)
    ground.peer("0").totals.return_value = [
        SimpleNamespace(nodes=tuple(nodes), data=words(total)) for nodes, total in totals.items()
    ]
    with finding(complaint):
        logs(CommonSums(ground), "0", schema.StatisticsShared)


@pytest.mark.parametrize(("again", "complaint"), [(b"one", ""), (b"", ""), (b"two", "second")])
def test_a_node_reveals_only_one_unmasking_key(again, complaint):
    rows = [SimpleNamespace(node="1", roster=1, key=key) for key in (b"one", again)]
    with finding(complaint):
        CommonSums(ground_of(0)).orders()[do.Send](at("0"), Mock(message=Mock(Summing, rows=rows)))


def half_sent():
    """Returns the check after node 0 has sent half of its weight to node 1, as exchange `x`."""
    ground = ground_of(0, algorithm="push-sum")
    check = Masses(ground, SimpleNamespace(exchanged=dict.fromkeys("GD", torch.zeros(3, 1))))
    for node in "012":
        ground.peer(node).weight = 1.0
        check.events()[ev.Started](at(node))
    ground.peer("0").weight = 0.5
    check.events()[ev.TrainingDone](at("0"))
    check.orders()[do.SendVector](at("0"), Mock(purpose="mass", exchange="x", peer="1", weight=0.5))
    return check


@pytest.mark.parametrize(
    ("waited_s", "complaint"), [(DECIDED_S - 1, ""), (DECIDED_S + 1, "unanswered")]
)
def test_sent_mass_must_be_answered_in_time(waited_s, complaint):
    check = half_sent()
    check.ground.world.timeline.now = waited_s
    with finding(complaint):
        check.sweep()


@pytest.mark.parametrize(
    ("node", "reason", "complaint"),
    [("0", "peer_lost", ""), ("0", "busy", "only if it was refused"), ("1", "busy", "be merged")],
)
def test_accepted_mass_is_neither_taken_back_nor_dropped(node, reason, complaint):
    check = half_sent()
    logs(check, "1", schema.VectorReceived, exchange="x", purpose="mass")
    with finding(complaint):
        logs(check, node, schema.VectorDropped, exchange="x", reason=reason)


@pytest.mark.parametrize(("weight", "complaint"), [(0.5, ""), (0.25, "weight of 0.5")])
def test_refused_mass_is_merged_by_its_sender_with_the_weight_that_was_sent(weight, complaint):
    check = half_sent()
    logs(check, "0", schema.VectorDropped, exchange="x", reason="busy")
    with finding(complaint):
        check.orders()[do.Mix](
            at("0"), Mock(arrivals=[Mock(purpose="mass", exchange="x", weight=weight)])
        )

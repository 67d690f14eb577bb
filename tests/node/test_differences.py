"""Sparse gossip between hosts: receipts, refusals, and whole runs over bad links."""

import math
from pathlib import Path

import numpy as np
import pytest
import torch
from msgspec.structs import replace

from p2pgan.compression.formats import words
from p2pgan.node.vectors import Differences, of_networks, part
from p2pgan.plan.prepare import prepare
from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.messages import VectorAck
from p2pgan.record.reader import read
from p2pgan.record.schema import VectorDropped, VectorMixed
from p2pgan.request.sources import Sources
from p2pgan.sim.virtual.run import simulate
from p2pgan.types import NETS
from tests.node.seats import seat_of
from tests.sites import write_shaded

WHOLE = 200_000
"""Bytes of the digits' networks, at least."""

STEP = 0.005
"""How far a weight typically moves between two messages."""


def config_of(settings=""):
    usual = "nodes=3 codec.sparse=top:0.1 score.every=0 score.samples=20 score.final_samples=0"
    return Sources({}, assignments=f"{usual} {settings}".split()).config()


@pytest.fixture(scope="module")
def plan():
    return prepare(config_of(), Path())


@pytest.fixture(scope="module")
def joint_plan(tmp_path_factory):
    folder = tmp_path_factory.mktemp("sites")
    for site in ("north", "south"):
        write_shaded(folder / site, "dark", 20, side=8)
    given = [f"dataset=sites:{folder}", "model=joint-8-gray", "codec.format=int8"]
    return prepare(Sources({}, assignments=given).config(), Path())


def peer(plan, times=1.0):
    made = Differences(plan, of_networks(plan, seat_of("0", Path())))
    made.snapshot = {net: words(times * vector) for net, vector in plan.first_vectors.items()}
    return made


def send(a, b, damage=lambda data: data):
    """The size of a message, and the reason of its refusal."""
    data = damage(a.encode("b", NETS))
    reason = b.inspect(Arrival(peer="a", exchange="a.1", nets=NETS, round=1, data=data), 1)
    ack = VectorAck(clock=1, exchange="a.1", accepted=not reason, reason=reason)
    a.see(ev.Answered(peer="b", message=b.translated(do.Reply(route=b"", message=ack)).message))
    return len(data) > WHOLE, reason


def test_a_receiver_without_the_copy_gets_the_whole_next(plan):
    a, b = peer(plan), peer(plan)
    assert [send(a, b), send(a, b)] == [(True, ""), (False, "")]
    b = peer(plan)
    assert [send(a, b), send(a, b), send(a, b)] == [(False, "no_copy"), (True, ""), (False, "")]
    a.see(ev.LinkDown(peer="b"))
    assert send(a, b) == (True, "")


@pytest.mark.parametrize(("times", "reason"), [(1e4, "norm"), (torch.nan, "not_finite")])
def test_a_refused_difference_spoils_no_copy(plan, times, reason):
    a, b = peer(plan), peer(plan)
    send(a, b)
    honest, a.snapshot = a.snapshot, peer(plan, times).snapshot
    assert send(a, b) == (False, reason)
    a.snapshot = honest
    assert send(a, b, lambda data: data[:-4]) == (False, "malformed")
    assert send(a, b) == (False, "")


@pytest.mark.usefixtures("pretrained")
@pytest.mark.parametrize("seed", range(3))
def test_bare_networks_and_changes_may_follow_each_other_in_any_order(joint_plan, seed):
    plan, rng = joint_plan, np.random.default_rng(seed)
    a, b = peer(plan), peer(plan)
    vectors, copied = dict(plan.first_vectors), -1
    for number, is_bare in enumerate([False, *(rng.random(6) < 0.5)]):
        for net, vector in vectors.items():
            step = np.zeros(len(vector), np.float32)
            trained = plan.model.networks[net].parameters
            step[:trained] = rng.normal(0, STEP, trained)
            vectors[net] = vector + torch.from_numpy(step)
        a.snapshot = {net: words(vector) for net, vector in vectors.items()}
        bare = b"".join(plan.codecs[net].to_bytes(vectors[net]) for net in NETS)
        data = bare if is_bare else a.encode("b", NETS)
        arrival = Arrival(peer="a", exchange=f"a.{number}", nets=NETS, round=1, data=data)
        assert b.inspect(replace(arrival, data=data[:-4]), 1) in ("malformed", "no_copy")
        assert b.inspect(arrival, 1) == ""
        ack = VectorAck(clock=1, exchange=arrival.exchange, accepted=True, reason="")
        a.see(ev.Answered(peer="b", message=b.translated(do.Reply(route=b"", message=ack)).message))
        (mixed,) = b.translated(do.Mix(arrivals=(arrival,))).arrivals
        assert (mixed.data == bare) == is_bare
        for net, vector in vectors.items():
            trained = plan.model.networks[net].parameters
            error = (part(plan, mixed, net) - vector)[:trained]
            assert error.square().mean().sqrt() < 0.9 * STEP * math.sqrt(number - copied)
        copied = copied if is_bare else number


@pytest.mark.slow
@pytest.mark.parametrize(
    "settings",
    [
        "virtual.loss=0.1 virtual.duplication=0.1 virtual.reordering=0.1 final=average",
        "algorithm=gossip-ind codec.format=int8 codec.copies=1",
        "algorithm=gossip-swap codec.sparse=rank:2",
    ],
)
def test_runs_keep_their_invariants_and_their_copies(settings, tmp_path):
    config = config_of(f"iterations=16 exchange_every=1 {settings}")
    done = simulate(config, Path(), tmp_path / "run", lambda *_: None)
    bodies = [record.body for record in read(done.directory.events)]
    sizes = [body.bytes for body in bodies if isinstance(body, VectorMixed) and not body.purpose]
    assert sum(size < 10_000 for size in sizes) >= 10
    reasons = {body.reason for body in bodies if isinstance(body, VectorDropped)}
    assert not reasons & {"no_copy", "malformed", "norm"}


def test_hanging_up_drops_the_copies_of_that_peer_alone_in_both_directions(plan):
    a, b = peer(plan), peer(plan)
    send(a, b)
    for side in (a, b):
        side.translated(do.HangUp(peer="c"))
    assert send(a, b) == (False, "")
    assert a.translated(do.HangUp(peer="b")) == do.HangUp(peer="b")
    assert send(a, b) == (True, "")
    b.translated(do.HangUp(peer="a"))
    assert send(a, b) == (False, "no_copy")


def test_only_the_acceptance_of_the_inspected_message_carries_a_receipt(plan):
    a, b = peer(plan), peer(plan)
    send(a, b)
    for exchange, accepted in (("a.2", True), ("a.1", False)):
        ack = VectorAck(clock=1, exchange=exchange, accepted=accepted, reason="as it was")
        assert b.translated(do.Reply(route=b"", message=ack)).message == ack


def test_networks_that_are_not_for_mixing_are_checked_but_not_decoded(plan):
    gate = Differences(plan, lambda arrival, round: arrival.data.decode())
    arrival = Arrival(peer="a", exchange="a.1", nets=NETS, round=1, data=b"norm", purpose="adopt")
    assert gate.inspect(arrival, 1) == "norm"

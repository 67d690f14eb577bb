"""Runs follow their overlay's schedule."""

from pathlib import Path
from types import SimpleNamespace

import networkx as nx
import pytest
import torch

from p2pgan.errors import ConfigError
from p2pgan.mixing.own import Arrival, Exchange
from p2pgan.overlay.graph import Overlay
from p2pgan.plan.prepare import prepare
from p2pgan.plan.scheduled import ScheduledGossip
from p2pgan.record.reader import read
from p2pgan.record.schema import VectorSent
from p2pgan.request.sources import Sources
from p2pgan.sim.lockstep import run as lockstep
from p2pgan.sim.virtual import run as virtual


def config_of(settings):
    usual = "nodes=6 iterations=4 exchange_every=1 score.every=0 score.samples=20"
    return Sources({}, assignments=f"{usual} score.final_samples=0 {settings}".split()).config()


@pytest.mark.slow
@pytest.mark.parametrize("overlay", ["one-peer-exponential", "base:1", "matchings", "epidemic:2"])
def test_both_simulators_send_the_same_messages(overlay, tmp_path):
    sent = []
    for clock in (lockstep, virtual):
        config = config_of(f"overlay={overlay}")
        done = clock.simulate(config, Path(), tmp_path / clock.__name__, lambda _: None)
        records = [r for r in read(done.directory.events) if isinstance(r.body, VectorSent)]
        sent.append(sorted((r.body.round, r.node, r.body.peer) for r in records))
    assert sent[0] == sent[1]
    assert len(sent[0]) >= 16


def test_the_base_graph_ends_at_the_exact_mean():
    plan = prepare(config_of("overlay=base:1"), Path())
    code, first = plan.algorithm.own.algorithm, plan.own_exchange.first
    values = {node: torch.tensor([float(node) ** 2]) for node in plan.nodes}
    for round_ in range(1, 5):
        came = [
            [Arrival(sender=str(i), vector=values[str(i)], round=round_, weight=0) for i in senders]
            for senders in plan.own_exchange.arrivals(round_, ("G", "D"))
        ]
        values = {
            node: code.mix(Exchange(node=node, neighbors=(), overlay=first), values[node], arrivals)
            for node, arrivals in zip(plan.nodes, came, strict=True)
        }
    assert [float(value) for value in values.values()] == pytest.approx([55 / 6] * 6)


def test_a_newcomer_sends_and_is_sent_to():
    draw = prepare(config_of("overlay=one-peer-exponential"), Path()).algorithm.own.algorithm.draw

    def drawn(node, neighbors):
        rounds = (
            Exchange(node=node, neighbors=neighbors, overlay={}, round=r) for r in range(1, 91)
        )
        return [peer for at in rounds for peer in draw(at)]

    assert 15 < drawn("0", ("1", "2", "new")).count("new") < 45
    assert 60 < len(drawn("new", ("0", "3"))) < 120


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ("overlay=ring exchange.draw=schedule", "an overlay with a schedule"),
        ("overlay=matchings algorithm=push-sum", "`gossip` or `gossip-ind`"),
        ("overlay=matchings algorithm=gossipgrad", "`gossip` or `gossip-ind`"),
        ("overlay=matchings exchange.fanout=2", "exchange.fanout"),
        ("overlay=base robust.generator=clipped-gossip", "mixing weights"),
    ],
)
def test_what_cannot_follow_a_schedule_is_refused(settings, expected):
    with pytest.raises(ConfigError, match=expected):
        prepare(config_of(settings), Path())


@pytest.mark.parametrize("settings", ["algorithm=fl-gan", "algorithm=push-sum exchange.draw=push"])
def test_others_use_the_edges_alone(settings):
    assert prepare(config_of(f"overlay=base {settings}"), Path()).algorithm.own is None


@pytest.mark.parametrize(
    ("arrivals", "mixed"),
    [([("1", 1)], 6), ([("1", 2)], 3), ([("1", 1), ("1", 1)], 8), ([("new", 1)], 2)],
)
def test_an_arrival_has_the_share_of_its_round_and_shares_never_exceed_one(arrivals, mixed):
    schedule = SimpleNamespace(at=lambda round_: {1: {0: 0.75 / round_}})
    gossip = ScheduledGossip(schedule, Overlay("pair", nx.path_graph(2)))
    came = [
        Arrival(sender=s, vector=torch.tensor([8.0]), round=r, weight=0.25) for s, r in arrivals
    ]
    at, own = Exchange(node="0", neighbors=("1",), overlay={}, round=5), torch.zeros(1)
    assert (float(gossip.mix(at, own, came)), float(own)) == (mixed, 0)

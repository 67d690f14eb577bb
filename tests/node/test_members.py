"""What a machine is told of the others."""

import dataclasses
import re
from pathlib import Path
from types import SimpleNamespace

import msgspec
import numpy as np
import pytest

from p2pgan.config.daemon import MembershipConfig
from p2pgan.config.exchange import FederatedConfig, SplitConfig
from p2pgan.config.run import RunConfig
from p2pgan.config.training import JudgesConfig
from p2pgan.node import machine_inputs as around
from p2pgan.node.machine_inputs import KnownMembers, Views, timing_of
from p2pgan.node.wire import NodeKeys
from p2pgan.overlay.generate import generate
from p2pgan.overlay.mending import overlay_now
from p2pgan.plan.prepare import prepare
from p2pgan.protocol.coordinator.settings import JoinSettings
from p2pgan.protocol.links.charter import Charter
from p2pgan.protocol.messages import Member
from p2pgan.protocol.settings import PRESETS
from tests.node.seats import seat_of

RING = generate("ring", 6, np.random.default_rng(0))


def rows(gone, joined):
    base = [Member(node=node, state=gone.get(node, "alive")) for node in RING.nodes]
    return base + [Member(node=node, since=since) for node, since in joined.items()]


def test_a_view_is_the_overlay_by_the_rule():
    view = Views(RING, mend=True).of(rows({"2": "dead", "4": "left"}, {"x": 1}))
    overlay = overlay_now(RING, [(1, "x")], {"2", "4"})
    assert view.neighbors == {node: {*overlay.neighbors(node)} for node in overlay.nodes}
    assert view.edges == overlay.graph.number_of_edges()
    assert view.spectral_gap is not None
    assert 0 < view.spectral_gap < 1


def test_who_is_suspected_is_still_there():
    views = Views(RING, mend=True)
    assert views.of(rows({"2": "suspect"}, {})) is views.of(rows({}, {}))


def test_without_mending_an_edge_that_goes_is_gone():
    view = Views(RING, mend=False).of(rows({"2": "dead"}, {}))
    assert (view.neighbors["1"], view.edges) == ({"0"}, 4)


def test_a_gap_that_would_take_long_is_left_out(monkeypatch):
    monkeypatch.setattr(around, "GAP_NODES_MAX", 5)
    assert Views(RING, mend=True).of(rows({}, {})).spectral_gap is None
    assert Views(RING, mend=True).of(rows({"0": "dead"}, {})).spectral_gap is not None


def test_presets_and_what_is_set_beside_them():
    assert timing_of(MembershipConfig(), "off") is None
    assert timing_of(MembershipConfig(preset="off"), "lan") is None
    assert timing_of(MembershipConfig(), "local") == PRESETS["local"]
    timing = timing_of(MembershipConfig(preset="wan", probe_s=9.0), "off")
    assert timing == dataclasses.replace(PRESETS["wan"], probe_s=9.0)


def company(**changes):
    star = RING.with_hub("coordinator")
    star = star.with_addresses({node: f"tcp://{node}.test:5550" for node in star.nodes})
    return KnownMembers(**{"base": star, "config": "seed = 1", **changes})


def arrivals(tmp_path, known, **settings):
    usual = {"algorithm": "fl-gan", "nodes": 6, "device": "cpu"}
    experiment = prepare(RunConfig(**usual | settings), tmp_path)
    return around.arrivals_of(experiment, seat_of("coordinator", tmp_path), known)


@pytest.mark.parametrize(("algorithm", "are_told"), [("fl-gan", False), ("md-gan", True)])
def test_workers_may_come_and_are_told_what_run_it_is(tmp_path, algorithm, are_told):
    found = arrivals(tmp_path, company(), algorithm=algorithm)
    assert isinstance(found, JoinSettings)
    assert [row.node for row in found.workers] == [*RING.nodes]
    assert found.workers[0].address == "tcp://0.test:5550"
    assert found.are_told == are_told
    told = msgspec.msgpack.decode(found.charter(found.workers), type=Charter)
    assert (told.config, told.members) == ("seed = 1", found.workers)


@pytest.mark.parametrize(
    ("settings", "why"),
    [
        ({"membership": MembershipConfig(joins=False)}, r"membership\.joins=false"),
        ({"fl": FederatedConfig(secure=True)}, "masks"),
        (
            {
                "algorithm": "md-gan",
                "md": SplitConfig(moves=False),
                "judges": JudgesConfig(rule="odds"),
            },
            "shards",
        ),
    ],
)
def test_where_nobody_may_come_there_is_a_reason(tmp_path, settings, why):
    found = arrivals(tmp_path, company(), **settings)
    assert isinstance(found, str)
    assert re.search(why, found)
    assert arrivals(tmp_path, None) == ""


def test_partial_views_turn_the_failure_detector_on_unless_the_user_turns_it_off():
    assert timing_of(MembershipConfig(views="partial"), "off") == PRESETS["lan"]
    assert timing_of(MembershipConfig(views="partial"), "local") == PRESETS["local"]


def test_only_the_latest_views_are_cached(monkeypatch):
    monkeypatch.setattr(around, "VIEWS_KEPT", 2)
    views = Views(RING, mend=True)
    first, second, _ = (views.of(rows({node: "dead"}, {})) for node in "012")
    assert views.of(rows({"1": "dead"}, {})) is second
    assert views.of(rows({"0": "dead"}, {})) is not first


def surroundings(node, known, **settings):
    plan, views = SimpleNamespace(config=RunConfig(**settings)), Views(known.base, mend=True)
    return around.around_of(plan.config, seat_of(node, Path()), known, PRESETS["lan"], views)


@pytest.mark.parametrize(
    ("settings", "admits"),
    [
        ({}, True),
        ({"membership": MembershipConfig(joins=False)}, False),
        ({"final": "agree"}, False),
        ({"final": "average"}, True),
    ],
)
def test_peers_admit_newcomers_unless_the_run_needs_a_fixed_list(settings, admits):
    found = surroundings("0", company(), **settings)
    assert (found.membership.admits, bool(found.charter(()))) == (admits, admits)


@pytest.mark.parametrize(
    ("node", "since", "given", "told"),
    [("0", 0, "", "tcp://old:1"), ("0", 0, "tcp://new:1", "tcp://new:1"), ("x", 2, "", "")],
)
def test_a_node_lists_itself_as_alive_and_a_newcomer_drops_its_old_address(
    node, since, given, told
):
    remembered = Member(node=node, address="tcp://old:1", state="dead", since=since)
    known = company(members=(remembered,), since=since, address=given)
    listed = {row.node: row for row in surroundings(node, known).membership.members}
    assert listed[node] == Member(node=node, address=told, boot=f"{node}-boot", since=since)
    assert listed["1"].address == "tcp://1.test:5550"


def test_with_keys_only_nodes_with_a_key_are_known():
    seat, keys = seat_of("0", Path()), NodeKeys(secret=b"", public_of={"1": b"key"}.get)
    knows = around.known_to(dataclasses.replace(seat, keys=keys))
    assert (knows("1"), knows("2"), around.known_to(seat)("2")) == (True, False, True)

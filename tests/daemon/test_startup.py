"""Addresses and members that a daemon starts with."""

import dataclasses
import pickle
from unittest.mock import Mock

import pytest

from p2pgan.daemon import process, startup
from p2pgan.errors import ConfigError
from p2pgan.node import roles
from p2pgan.overlay import files as overlay_files
from p2pgan.protocol.messages import Member
from tests.daemon.plans import addressed, experiment_of, plan_of


def test_a_neighbor_without_an_address_is_named(tmp_path):
    experiment = experiment_of(tmp_path, algorithm="gossip")
    for address, missing in ((None, "`0`"), ("tcp://127.0.0.1:*", "`1`")):
        with pytest.raises(ConfigError, match=missing):
            startup.check_addresses(experiment, experiment.overlay, "0", address)
    with pytest.raises(ConfigError, match="`1`"):
        process.run_node(plan_of(experiment, tmp_path), lambda line: None, experiment)


def test_without_its_address_a_coordinator_cannot_be_found(tmp_path):
    """A family has no coordinator; the hint says how a file with one is made."""
    experiment = experiment_of(tmp_path, algorithm="md-gan")
    overlay = roles.whole_overlay(experiment)
    assert overlay.nodes == ("coordinator", "0", "1")
    with pytest.raises(ConfigError, match=r"overlay new complete .* --hub") as caught:
        startup.check_addresses(experiment, overlay, "0", "tcp://127.0.0.1:*")
    assert "node `coordinator`" in caught.value.message


def test_the_overlay_s_file_says_where_the_coordinator_is(tmp_path):
    star = experiment_of(tmp_path).overlay.with_hub("coordinator")
    star = star.with_addresses(
        {node: f"tcp://127.0.0.1:{5550 + i}" for i, node in enumerate(star.nodes)}
    )
    overlay_files.write(star, tmp_path / "hub.json")
    config = {"algorithm": "fl-gan", "overlay": str(tmp_path / "hub.json"), "nodes": None}
    experiment = experiment_of(tmp_path, **config)
    assert experiment.nodes == ("0", "1")
    overlay = roles.whole_overlay(experiment)
    assert overlay.address("coordinator") == "tcp://127.0.0.1:5550"
    for node in overlay.nodes:
        startup.check_addresses(experiment, overlay, node, None)


def test_plans_are_plain_data(tmp_path):

    plan = plan_of(experiment_of(tmp_path), tmp_path)
    assert pickle.loads(pickle.dumps(plan)) == plan  # noqa: S301
    assert dataclasses.is_dataclass(plan)


@pytest.mark.parametrize(
    ("address", "told"),
    [("ipc://inner", ""), ("ipc://new", "ipc://new"), ("tcp://0.0.0.0:5550", "")],
)
def test_only_an_address_that_has_changed_is_announced(tmp_path, monkeypatch, address, told):
    monkeypatch.chdir(tmp_path)
    experiment = addressed(tmp_path)
    process.run_node(plan_of(experiment, tmp_path, address="ipc://inner"), lambda line: None)
    plan = plan_of(experiment, tmp_path, address=address, resume=True)
    assert startup.known_members(plan, experiment, experiment.overlay).address == told


@pytest.mark.parametrize(
    ("contact", "resume", "anchors"), [("ipc://c", False, ("c",)), ("ipc://d", True, ("b", "a"))]
)
def test_a_newcomer_holds_on_to_its_contact_or_else_to_the_oldest_live_members(
    tmp_path, monkeypatch, contact, resume, anchors
):
    monkeypatch.setattr(startup, "CONTACTS", 2)
    rows = [
        Member(
            node=node,
            address=f"ipc://{node}",
            since=since,
            state="dead" if node == "d" else "alive",
        )
        for node, since in (("0", 0), ("d", 0), ("a", 2), ("b", 1), ("c", 3))
    ]
    experiment, new = experiment_of(tmp_path), Mock(charter=Mock(members=rows), since=4)
    plan = plan_of(experiment, tmp_path, newcomer=new, contact=contact, resume=resume)
    known = startup.known_members(plan, experiment, experiment.overlay)
    assert (known.anchors, known.is_new, known.since) == (anchors, not resume, 4)


@pytest.mark.parametrize(("newcomer", "trusted"), [(None, {"1": "key"}), ("new", {})])
def test_a_newcomer_trusts_no_key_in_the_overlay_that_it_was_sent(
    tmp_path, monkeypatch, newcomer, trusted
):
    monkeypatch.setattr(startup, "key_folder", lambda *_, **__: tmp_path)
    monkeypatch.setattr(startup, "Keyring", lambda folder, node, keys, say, old: keys)
    plan = Mock(directory=tmp_path, newcomer=newcomer)
    assert startup.keyring_of(plan, Mock(public_keys={"1": "key"}), print) == trusted

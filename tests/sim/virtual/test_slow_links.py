"""On a slow link, the default model's daemons send less often, and then only their changes."""

import pytest
from typer.testing import CliRunner

import p2pgan
from p2pgan.cli.app import app
from p2pgan.protocol.gossip import strategies
from p2pgan.record.rundir import RunDirectory, skimmed
from p2pgan.record.schema import VectorDropped, VectorMixed, VectorSent
from tests.sites import write_shaded

SITES, ROUNDS = 5, 10

SLOW = {"iteration_s": 1.5, "bandwidth_mbps": "home:1,1"}
"""A link on which whole networks take over four seconds, and so three rounds."""

pytestmark = [
    pytest.mark.slow,
    pytest.mark.usefixtures("pretrained"),
    pytest.mark.filterwarnings("ignore::UserWarning"),
]


def simulated(folder, sites, rounds, **settings):
    """A run in virtual time with an exchange after each iteration, and the bodies of its log."""
    for site in range(sites):
        write_shaded(folder / f"site{site}", "dark", 20, side=8)
    run = p2pgan.simulate(
        dataset=f"sites:{folder}",
        model="joint-8-gray",
        clock="virtual",
        iterations=rounds,
        exchange_every=1,
        score={"scorer": "random", "samples": 8, "every": 0},
        engine={"threads": 1},
        progress=False,
        **settings,
    )
    return run, [record.body for record in skimmed(RunDirectory.open(run.path))]


def shares(bodies, kind):
    """The sizes of the messages sent to node 0, or mixed from it, as shares of the first."""
    sizes = [body.bytes for body in bodies if isinstance(body, kind) and body.peer == "0"]
    return [size / sizes[0] for size in sizes]


def tells_of_changes(run):
    """Whether the analysis of mixing notes that some values were not sent."""
    return "`codec.sparse`" in CliRunner().invoke(app, ["logs", "mixing", str(run.path)]).output


@pytest.mark.parametrize("link", ["unlimited", "home:10,10"])
def test_a_pushing_node_skips_rounds_only_while_its_link_is_full(tmp_path, link):
    virtual = {"iteration_s": 0.15, "bandwidth_mbps": link}
    run, bodies = simulated(tmp_path, SITES, ROUNDS, virtual=virtual, exchange={"draw": "auto"})
    assert {*shares(bodies, VectorSent)} == {1}
    assert not tells_of_changes(run)
    sent = sum(isinstance(body, VectorSent) and body.round <= ROUNDS for body in bodies)
    assert any(isinstance(body, VectorMixed) and body.round <= ROUNDS for body in bodies)
    averaged = sum(isinstance(body, VectorMixed) and body.round > ROUNDS for body in bodies)
    assert averaged > 0.7 * SITES * run.summary["final"]["rounds"]
    if link == "unlimited":
        assert sent >= SITES * (ROUNDS - 1)
    else:  # a transfer takes about three rounds
        assert SITES < sent < SITES * ROUNDS * 0.6


@pytest.mark.parametrize(("algorithm", "draw"), [("gossip", "pairs"), ("gossip-ind", "auto")])
def test_a_node_on_a_slow_link_sends_changes_that_its_peer_mixes(tmp_path, algorithm, draw):
    given = {"algorithm": algorithm, "exchange": {"draw": draw}}
    run, bodies = simulated(tmp_path, 2, 16, virtual=SLOW, final="none", **given)
    assert tells_of_changes(run)
    bodies = [body for body in bodies if "G" in getattr(body, "nets", ())]
    bare, first_copy, *changes = shares(bodies, VectorSent)
    assert bare < first_copy
    assert len(changes) >= 4
    assert max(changes) < 0.3
    assert sum(share < 0.3 for share in shares(bodies, VectorMixed)) >= 3
    # A pair does not wait on a slow link, so the networks of its last round may come too late.
    dropped = [body for body in bodies if isinstance(body, VectorDropped)]
    reasons = {body.reason for body in dropped if (body.reason, body.round) != ("late", 16)}
    assert reasons <= {"finished", "superseded"}


def test_a_pushing_node_tries_whole_networks_again_and_keeps_its_copy(tmp_path, monkeypatch):
    monkeypatch.setattr(strategies, "SLOW_ROUNDS", 5)
    _, bodies = simulated(tmp_path, 2, 24, virtual=SLOW, final="none", exchange={"draw": "auto"})
    kinds = "".join(
        "b" if share == 1 else "f" if share > 1 else "c" for share in shares(bodies, VectorSent)
    )
    assert kinds.startswith("bfc")
    assert "cbc" in kinds
    assert kinds.count("f") == 1


@pytest.mark.parametrize("codec", [{"sparse": "none"}, {"format": "float32"}])
def test_a_node_that_is_told_to_sends_whole_networks_on_a_slow_link(tmp_path, codec):
    _, bodies = simulated(tmp_path, 2, 14, virtual=SLOW, codec=codec, final="none")
    assert len(sent := shares(bodies, VectorSent)) > 1
    assert {*sent} == {1}

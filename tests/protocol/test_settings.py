"""Settings and the Lamport clock."""

import pytest

from p2pgan.errors import LocalProtocolError
from p2pgan.protocol.core import Core
from p2pgan.protocol.links.handshake import Identity
from p2pgan.protocol.settings import MAX_CLOCK_JUMP, PRESETS, PeerSettings, Timing
from p2pgan.record.schema import PeerJoined


def settings(**changes):
    identity = Identity(node=changes.pop("node", "A"), run="run", architecture="same", boot="boot")
    fields = {
        "neighbors": ("B", "C"),
        "bundles": (("G", "D"),),
        "net_bytes": {"G": 8, "D": 4},
        "iterations": 4,
        "exchange_every": 2,
        "draw": lambda ready: ready[:1],
    }
    return PeerSettings(identity=identity, **{**fields, **changes})


@pytest.mark.parametrize(
    "change",
    [
        {"node": ""},
        {"node": "x" * 129},
        {"node": "a\nb"},
        {"neighbors": ("B", "B")},
        {"neighbors": ("A",)},
        {"neighbors": ("B\x1b",)},
        {"net_bytes": {"G": 8, "D": 3}},
        {"net_bytes": {"G": 0, "D": 0}},
        {"net_bytes": {"G": 2**31, "D": 4}},
        {"iterations": 0},
        {"exchange_every": 0},
    ],
    ids=str,
)
def test_settings_that_no_peer_would_accept_are_refused(change):
    with pytest.raises(LocalProtocolError):
        settings(**change)


def test_a_vector_is_as_long_as_its_networks():
    assert settings().bytes_of(("G", "D")) == 12
    assert settings().bytes_of(("D",)) == 4


def test_the_clock_is_ahead_of_everything_seen_and_said():
    core = Core(settings())
    assert [core.tick(), core.tick()] == [1, 2]
    core.observe(10)
    assert core.clock == 11
    core.observe(3)
    assert core.clock == 12
    core.log(PeerJoined(peer="B"))
    (record,) = core.take()
    assert record.clock == 13  # type: ignore[attr-defined]
    assert core.take() == []


def test_the_clock_does_not_follow_into_the_far_future():
    core = Core(settings())
    core.observe(MAX_CLOCK_JUMP)
    assert core.clock == MAX_CLOCK_JUMP + 1
    core.observe(2**62)
    assert core.clock == 2 * MAX_CLOCK_JUMP + 2


def test_wider_networks_have_more_time():
    local, lan, wan = (PRESETS[name] for name in ("local", "lan", "wan"))
    for one, other in ((local, lan), (lan, wan)):
        assert one.suspicion * one.probe_s < other.suspicion * other.probe_s
        assert one.timeout_s <= other.timeout_s
        assert one.rumor_s < other.rumor_s
    assert all(timing.timeout_s < timing.probe_s for timing in PRESETS.values())


@pytest.mark.parametrize("field", ["probe_s", "timeout_s", "suspicion", "rumor_s", "helpers"])
def test_times_are_above_zero(field):
    values = {"probe_s": 1.0, "timeout_s": 0.5, "suspicion": 3.0, "rumor_s": 0.1, "helpers": 3}
    with pytest.raises(LocalProtocolError):
        Timing(**{**values, field: -1})  # type: ignore[arg-type]

"""What a loop tells of its node."""

import math

import pytest

from p2pgan.daemon.health import LOOP_SILENCE_S, NO_WAY_S, ONE_WAY_S, LinkOutage, Observed, Reach
from p2pgan.protocol.instructions import Record
from p2pgan.protocol.phases import Phase
from p2pgan.record.schema import LinkChanged
from tests.daemon.statistics import STATISTICS, health_of


@pytest.mark.parametrize(
    ("now", "is_degraded", "problem"),
    [
        (100.0 + LOOP_SILENCE_S, False, ""),
        (100.1 + LOOP_SILENCE_S, False, "loop"),
        (100.0, True, "hangs"),
    ],
)
def test_a_node_is_healthy_if_loop_and_training_live(now, is_degraded, problem):
    told = health_of(is_degraded=is_degraded).problem(now)
    assert problem in told
    assert bool(told) == bool(problem)


@pytest.mark.parametrize("phase", Phase)
def test_who_starts_or_ends_does_not_take_part(phase):
    told = health_of(phase=phase.value).standing
    assert (told == "starting") == (phase in (Phase.IDLE, Phase.GATHERING))
    assert (told == "ending") == (phase in (Phase.SAVING, Phase.LEAVING, Phase.CLOSED))


def test_records_are_counted():
    observed = Observed()
    for kind, fields in (
        ("vector_sent", {"bytes": 10}),
        ("vector_sent", {"bytes": 5}),
        ("vector_dropped", {"bytes": None, "reason": "norm"}),
        ("vector_dropped", {"bytes": None, "reason": "as a hostile peer likes to put it"}),
        ("checkpoint_saved", {}),
    ):
        observed.note(Record(kind=kind, fields=fields, clock=1), 7.0)
    told = observed.health(STATISTICS, now=9.0, begun_s=1.0)
    observed.note(Record(kind="vector_sent", fields={"bytes": 1}, clock=2), 8.0)
    assert told.records == {"vector_sent": 2, "vector_dropped": 2, "checkpoint_saved": 1}
    assert told.vector_bytes == {"vector_sent": 15, "vector_dropped": 0}
    assert told.dropped == {"norm": 1, "other": 1}
    assert (told.saved_s, told.uptime_s) == (7.0, 8.0)


def link(outward, inward, **more):
    return {"b": LinkChanged(peer="b", outward=outward, inward=inward, **more)}


def test_a_usual_start_is_no_news():
    reach = Reach()
    steps = [("none", "none"), ("none", "direct"), ("direct", "direct"), ("none", "none")]
    assert not any(reach.look(link(*ways), now) or reach.gaps for now, ways in enumerate(steps))


def test_a_missing_way_is_logged_once_and_shown_until_it_is_there():
    reach, deaf = Reach(), link("direct", "none", reason="why")
    told = [reach.look(deaf, now) for now in (0, ONE_WAY_S, 99)]
    assert told == [[], [deaf["b"]], []]
    assert reach.gaps == [
        LinkOutage(is_one_way=True, text="node b is reachable, but cannot reach us (why)")
    ]
    assert reach.look(link("direct", "direct"), 100)
    assert reach.gaps == []


def test_a_peer_without_any_way_is_given_time_to_start():
    reach = Reach()
    told = [len(reach.look(link("none", "none"), now)) for now in (0, ONE_WAY_S, NO_WAY_S)]
    assert told == [0, 0, 1]
    assert [gap.is_one_way for gap in reach.gaps] == [False]


@pytest.mark.parametrize(
    ("kind", "fields", "verdict"),
    [
        ("round_finished", {"loss_g": math.inf}, True),
        ("round_finished", {"loss_g": 1.0}, False),
        ("scores", {"samples": 9, "fid": math.nan}, True),
        ("scores", {"samples": 9}, True),
        ("scores", {"samples": 9, "fid": 5.0}, False),
        ("scores", {"samples": 0}, None),
    ],
)
def test_the_latest_loss_or_score_says_whether_training_has_diverged(kind, fields, verdict):
    for before in (False, True):
        observed = Observed(is_diverged=before)
        observed.note(Record(kind=kind, fields=fields, clock=1), 0.0)
        health = observed.health(STATISTICS, now=0.0, begun_s=0.0)
        assert ("diverged" in health.problem(0.0)) == (before if verdict is None else verdict)


def test_the_cause_of_a_refusal_is_shown_until_that_node_joins():
    observed = Observed()
    for kind, peer, detail in (
        ("peer_refused", "b", "seed"),
        ("peer_refused", "c", "model"),
        ("peer_refused", "c", None),
        ("peer_joined", "b", None),
    ):
        observed.note(Record(kind=kind, fields={"peer": peer, "detail": detail}, clock=1), 0.0)
    assert observed.refused == {"c": "model"}


def test_the_time_of_an_outage_starts_anew_when_the_link_changes_or_the_peer_returns():
    for between in ({}, link("direct", "direct")):
        reach = Reach()
        for now, links in enumerate([link("none", "none"), between, link("none", "none")]):
            reach.look(links, now * NO_WAY_S)
        assert reach.gaps == []


def test_a_change_of_the_relay_is_logged():
    reach, links = Reach(), [link("relayed", "relayed", relay=relay) for relay in "ccd"]
    assert [len(reach.look(one, 0)) for one in links] == [1, 0, 1]

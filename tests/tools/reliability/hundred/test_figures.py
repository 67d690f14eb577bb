"""Figures of records that are made by hand."""

import math

import networkx as nx

from p2pgan.overlay.graph import Overlay
from p2pgan.record import schema
from tools.reliability.hundred.__main__ import parse
from tools.reliability.hundred.figures import Death, Entry, History, Rates
from tools.reliability.hundred.scenario import SECONDS

WORDS = "--nodes 4 --degree 2 --kills 1 --joins 1 --slow 0 --reference 0"
SCENARIO, _ = parse([*WORDS.split(), *(f"--{phase}-s=10" for phase in SECONDS)])
(KILLED,) = SCENARIO.cast.killed
LEFT, FAR, RIGHT = (str((int(KILLED) + step) % 4) for step in (1, 2, 3))


def history(*entries: tuple[float, str, object]) -> History:
    ring = Overlay("ring", nx.cycle_graph(4))
    return History(SCENARIO, ring, SCENARIO.spans(0.0), [Entry(*entry) for entry in entries])


def vector(kind, peer: str, exchange: str):
    return kind(peer=peer, round=1, nets=["G"], exchange=exchange, bytes=4)


def dead(peer: str) -> schema.PeerLost:
    return schema.PeerLost(peer=peer, reason="silent")


def test_rates_count_a_phase_and_late_arrivals() -> None:
    tally = schema.Tally(messages=1, payload_bytes=0, bytes=80)
    played = history(
        (1.0, "0", vector(schema.VectorSent, "1", "a")),
        (1.0, "0", vector(schema.VectorSent, "1", "lost")),
        (2.0, "1", vector(schema.VectorMixed, "0", "earlier")),
        (3.0, "1", schema.Traffic(round=1, sent={"ping": tally, "mix": tally}, received={})),
        (4.0, "1", dead("2")),
        (4.0, "1", schema.PeerLost(peer="0", reason="disconnected")),
        (11.0, "1", vector(schema.VectorReceived, "0", "a")),
        (11.0, "1", vector(schema.VectorMixed, "0", "a")),
    )
    assert played.rates("steady") == Rates(4, 2, 1 / 40, 0.5, 2.0, 1)


def test_a_death_is_known_to_all_with_the_last_survivor() -> None:
    entries = [
        (10.5, FAR, schema.PeerSuspected(peer=KILLED)),
        (11.0, LEFT, schema.PeerSuspected(peer=KILLED)),
        (13.0, FAR, dead(KILLED)),
        (14.0, LEFT, dead(KILLED)),
    ]
    assert history(*entries).deaths() == [Death(1.0, 4.0, math.inf)]
    assert history(*entries, (16.0, RIGHT, dead(KILLED))).deaths() == [Death(1.0, 4.0, 6.0)]


def test_a_newcomer_mixes_and_is_mixed() -> None:
    played = history((22.0, "4", vector(schema.VectorMixed, FAR, "a")))
    assert (played.newcomers_s(), played.heard_s()) == ([2.0], [math.inf])


def test_a_partition_has_healed_when_the_last_living_node_is_back() -> None:
    entries = [(15.0, LEFT, dead(KILLED)), (35.0, LEFT, dead(FAR))]
    back = 43.0, LEFT, schema.PeerRecovered(peer=FAR, state="dead")
    assert history(*entries).whole_s() == math.inf
    assert history(*entries, back).whole_s() == 3.0

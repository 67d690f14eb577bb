"""Links: when messages arrive, how often, and in what state."""

from itertools import pairwise

import networkx as nx
import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from p2pgan.config.virtual import VirtualConfig
from p2pgan.errors import OverlayError
from p2pgan.overlay.graph import Overlay
from p2pgan.seeds import EVERYONE, position, stream
from p2pgan.sim.virtual.links import (
    HELD_ROUNDS,
    BusyLine,
    Delivery,
    Links,
    PerMachine,
    Unlimited,
    capacity,
)

PAIR = Overlay("pair", nx.path_graph(["a", "b"]))
ROUND_S = 20.0
MANY = 4000


def links(overlay=PAIR, *, seed=0, **settings):
    return Links(VirtualConfig(**settings), overlay, seed=seed, round_s=ROUND_S)


def sent(by, count=MANY, *, is_vector=False):
    """Messages of one byte, or vectors of one chunk, one a second."""
    return [
        by.passage("a", "b", 1, float(now), vector=f"v{now}" if is_vector else None)
        for now in range(count)
    ]


def share(happened):
    return sum(happened) / len(happened)


def margin(of, count=MANY):
    """Four standard deviations of a share."""
    return 4 * float(np.sqrt(of * (1 - of) / count))


@pytest.mark.slow
@given(st.floats(0, 1e9), st.integers(0, 10**9), st.sampled_from([None, "v"]))
def test_by_default_messages_are_there_at_once(now, size, vector):
    one = links()
    assert one.passage("a", "b", size, now, vector=vector) == [Delivery(now, False, False)]
    untouched = stream(0, EVERYONE, "links")
    assert position(one._rng) == position(untouched)


@pytest.mark.parametrize("text", ["0.25", "uniform:0.1,0.4", "lognormal:0.25,0.5"])
def test_every_message_takes_its_latency(text):
    arrivals = [only.at_s - now for now, (only,) in enumerate(sent(links(latency_s=text)))]
    assert min(arrivals) > 0
    assert np.median(arrivals) == pytest.approx(0.25, rel=0.05)
    assert len(set(arrivals)) == 1 if text == "0.25" else len(set(arrivals)) > MANY / 2


def test_latency_comes_after_the_line():
    one = links(latency_s="0.5", bandwidth_mbps="8")
    arrivals = [one.passage("a", "b", 10**6, 0.0, vector="v")[0].at_s for _ in range(3)]
    assert arrivals == pytest.approx([1.5, 2.5, 3.5])


def test_what_is_lost_never_comes():
    arrivals = sent(links(loss=0.3))
    assert share([not found for found in arrivals]) == pytest.approx(0.3, abs=margin(0.3))
    assert sent(links(loss=1.0), 10) == [[]] * 10


def test_what_is_lost_was_sent_all_the_same():
    """The others of its line wait for it."""
    one = links(loss=0.5, bandwidth_mbps="8")
    passages = [one.passage("a", "b", 10**6, 0.0, vector=f"v{n}") for n in range(40)]
    assert [] in passages
    for place, found in enumerate(passages):
        assert [arrival.at_s for arrival in found] == pytest.approx([place + 1.0] * len(found))


def test_what_is_doubled_comes_twice():
    arrivals = sent(links(duplication=0.2, latency_s="uniform:0,1"))
    doubled = [len(found) == 2 for found in arrivals]
    assert share(doubled) == pytest.approx(0.2, abs=margin(0.2))
    assert {len(found) for found in arrivals} == {1, 2}
    assert all(found[0].at_s != found[-1].at_s for found in arrivals if len(found) == 2)


def test_what_is_corrupt_says_so():
    arrivals = sent(links(corruption=0.1))
    assert share([one.corrupted for (one,) in arrivals]) == pytest.approx(0.1, abs=margin(0.1))
    assert [one.at_s for (one,) in arrivals] == list(range(MANY))


def test_what_is_held_back_lets_others_pass():
    arrivals = [one for (one,) in sent(links(reordering=0.25))]
    held = [(now, one) for now, one in enumerate(arrivals) if one.overtakes]
    assert share([one.overtakes for one in arrivals]) == pytest.approx(0.25, abs=margin(0.25))
    late_s = [one.at_s - now for now, one in held]
    assert 0 <= min(late_s) < 1
    assert 0.95 * HELD_ROUNDS * ROUND_S < max(late_s) < HELD_ROUNDS * ROUND_S
    assert all(one.at_s == now for now, one in enumerate(arrivals) if not one.overtakes)
    overtaken = [
        any(later.at_s < one.at_s for later in arrivals[now + 1 :][:20]) for now, one in held
    ]
    assert share(overtaken) > 0.8


def test_vectors_alone_are_delayed_by_rounds():
    one = links(delay_rounds=3.0)
    late_s = [only.at_s - now for now, (only,) in enumerate(sent(one, is_vector=True))]
    assert 0 <= min(late_s) < 1
    assert 59 < max(late_s) < 60
    assert np.mean(late_s) == pytest.approx(30, abs=4 * 60 / np.sqrt(12 * MANY))
    assert all(only.overtakes for (only,) in sent(one, 10, is_vector=True))
    assert sent(one, 10) == [[Delivery(now, False, False)] for now in range(10)]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("settings", "kinds"),
    [
        ({"loss": 0.3}, {(0, 0.0), (1, 0.0)}),
        ({"duplication": 0.3}, {(1, 0.0), (2, 0.0)}),
        ({"reordering": 0.3}, None),
        ({"delay_rounds": 3.0}, None),
    ],
)
def test_a_vector_has_one_fate(settings, kinds):
    """Whatever the number of its chunks, and whatever else goes between the two meanwhile."""
    one = links(**settings)
    fates = []
    for number in range(200):
        found = set()
        for _ in range(7):
            chunk = one.passage("a", "b", 1, 0.0, vector=f"v{number}")
            one.passage("a", "b", 1, 0.0, vector=None)
            one.passage("b", "a", 1, 0.0, vector=f"w{number}")
            found.add((len(chunk), max((arrival.at_s for arrival in chunk), default=0.0)))
        assert len(found) == 1
        fates += found
    assert set(fates) == kinds if kinds else len(set(fates)) > 40


def test_chunks_are_corrupted_one_by_one():
    one = links(corruption=0.3)
    chunks = [one.passage("a", "b", 1, 0.0, vector="v")[0] for _ in range(MANY)]
    changed = [chunk.corrupted for chunk in chunks]
    assert share(changed) == pytest.approx(0.3, abs=margin(0.3))


def test_a_vector_that_has_begun_keeps_its_fate_in_the_calm():
    """Half of one would be refused, though nothing is wrong any more."""
    one = links(loss=1.0)
    assert one.passage("a", "b", 1, 0.0, vector="v") == []
    one.be_calm()
    assert one.passage("a", "b", 1, 0.0, vector="v") == []
    assert len(one.passage("a", "b", 1, 0.0, vector="w")) == 1


FAULTY = {
    "loss": 0.2,
    "duplication": 0.2,
    "reordering": 0.2,
    "corruption": 0.2,
    "delay_rounds": 2.0,
}


def test_calm_links_do_nothing_wrong():
    one = links(latency_s="0.1", bandwidth_mbps="8", **FAULTY)
    sent(one, 50, is_vector=True)
    one.be_calm()
    for now in range(1, 50):
        (calm,) = one.passage("a", "b", 10**6, 100.0 * now, vector=f"calm{now}")
        assert calm == Delivery(calm.at_s, False, False)
        assert calm.at_s == pytest.approx(100.0 * now + 1.1)


def test_the_seed_decides_everything():
    settings = {
        **FAULTY,
        "latency_s": "lognormal:0.1,1",
        "bandwidth_mbps": "uniform:1,9",
    }
    first, again, other = (sent(links(seed=seed, **settings), 200) for seed in (4, 4, 5))
    assert first == again
    assert first != other


def test_edges_say_their_latency():
    graph = nx.Graph()
    graph.add_edge("a", "b", latency_s=0.25)
    graph.add_edge("b", "c", latency_s=0)
    one = links(Overlay("net", graph), latency_s="overlay")
    assert one.passage("b", "a", 9, 1.0, vector=None) == [Delivery(1.25, False, False)]
    assert one.passage("b", "c", 9, 1.0, vector=None) == [Delivery(1.0, False, False)]
    assert one.passage("c", "a", 9, 1.0, vector=None) == [Delivery(1.25, False, False)]
    graph.edges["b", "c"]["latency_s"] = -1
    with pytest.raises(OverlayError, match="`latency_s`, got `-1` - at overlay `net`: edge `b`"):
        links(Overlay("net", graph), latency_s="overlay")
    with pytest.raises(OverlayError, match="no edge of the overlay `pair` has a `latency_s`"):
        links(latency_s="overlay")


TRIANGLE = Overlay("triangle", nx.complete_graph(["a", "b", "c"]))
MEGABYTE = 1_000_000
"""8 s over a line of 1 Mbit/s."""


def of(text, overlay=TRIANGLE, seed=0):
    return capacity(VirtualConfig(bandwidth_mbps=text), overlay, seed)


def through(lines, call, latency_s=0.0):
    sender, receiver, size, now = call
    first_s, last_s = lines.send((sender, receiver), size, now)
    there = first_s + latency_s, last_s + latency_s
    return lines.receive((sender, receiver), size, there, now)


@st.composite
def calls(draw):
    """Messages between three nodes, in the order of their times."""
    pairs = st.sampled_from([(a, b) for a in "abc" for b in "abc" if a != b])
    one = st.tuples(pairs, st.integers(1, 3 * MEGABYTE), st.integers(0, 40))
    found = draw(st.lists(one, max_size=25))
    return [(*ends, size, now / 2) for ends, size, now in sorted(found, key=lambda call: call[2])]


def test_unlimited_connections_take_no_time():
    lines = of("unlimited")
    assert isinstance(lines, Unlimited)
    assert [through(lines, ("a", "b", 10**12, now)) for now in (0.1, 0.1, 7.3)] == [0.1, 0.1, 7.3]


@pytest.mark.slow
@given(calls(), st.sampled_from([1, 2.5]))
def test_a_connection_sends_one_message_after_the_other(sent, mbps):
    """Against a naive model: each direction of each connection is busy until it is not."""
    lines, busy_until = of(f"{mbps}"), dict[tuple[str, str], float]()
    for call in sent:
        sender, receiver, size, now = call
        start = max(now, busy_until.get((sender, receiver), 0.0))
        busy_until[sender, receiver] = start + size * 8 / (mbps * 1e6)
        assert through(lines, call) == pytest.approx(busy_until[sender, receiver])


def test_directions_and_connections_do_not_share():
    lines = of("1")
    pairs = [("a", "b"), ("b", "a"), ("a", "c"), ("c", "b")]
    assert [through(lines, (*pair, MEGABYTE, 0.0)) for pair in pairs] == [8.0] * 4


def test_a_machines_connections_share_its_uplink():
    lines = of("home:100,1")
    assert through(lines, ("a", "b", MEGABYTE, 0.0)) == pytest.approx(8)
    assert through(lines, ("a", "c", MEGABYTE, 0.0)) == pytest.approx(16)
    assert through(lines, ("b", "c", MEGABYTE, 0.0)) == pytest.approx(8)


def test_a_machines_connections_share_its_downlink():
    lines = of("home:1,100")
    assert through(lines, ("a", "c", MEGABYTE, 0.0)) == pytest.approx(8)
    assert through(lines, ("b", "c", MEGABYTE, 0.0)) == pytest.approx(16)
    assert through(lines, ("b", "a", MEGABYTE, 0.0)) == pytest.approx(8.08)


@pytest.mark.parametrize(("down", "up"), [(10, 1), (1, 10), (2, 2)])
def test_alone_a_message_takes_as_long_as_the_slower_line(down, up):
    """It is on both at once, and takes its latency besides."""
    lines = of(f"home:{down},{up}")
    took = through(lines, ("a", "b", MEGABYTE, 3.0), latency_s=0.25) - 3
    assert took == pytest.approx(8 / min(down, up) + 0.25)


def test_a_node_that_waits_at_home_does_not_hold_up_the_others_downlink():
    """The second megabyte of `a` is not on its way yet when that of `c` arrives."""
    lines = of("home:2,1")
    assert through(lines, ("a", "c", MEGABYTE, 0.0)) == pytest.approx(8)
    assert through(lines, ("a", "b", MEGABYTE, 0.0)) == pytest.approx(16)
    assert through(lines, ("c", "b", MEGABYTE, 0.5)) == pytest.approx(8.5)


@pytest.mark.slow
@given(calls(), st.sampled_from([(1, 2), (2, 1), (1, 1), (5, 1)]))
def test_no_line_carries_more_than_it_can(sent, home):
    """Whatever the order of the calls: every downlink's times are apart, and none is too early."""
    down, up = home
    lines = of(f"home:{down},{up}")
    uplink_until, taken = dict[str, float](), dict[str, list[tuple[float, float]]]()
    for call in sent:
        sender, receiver, size, now = call
        at = through(lines, call)
        sent_at = max(now, uplink_until.get(sender, 0.0))
        uplink_until[sender] = sent_at + size * 8 / (up * 1e6)
        length = size * 8 / (down * 1e6)
        assert at >= max(uplink_until[sender], sent_at + length) - 1e-9
        taken.setdefault(receiver, []).append((at - length, at))
    for spans in taken.values():
        spans.sort()
        for (_, end), (start, _) in pairwise(spans):
            assert start >= end - 1e-9


def test_a_gap_is_used_only_by_what_fits():
    line = BusyLine()
    assert line.take(2, 10, 0) == 10
    assert line.take(4, 5, 0) == 5
    assert line.take(2, 5, 0) == 12
    assert line.take(1, 5, 0) == 9
    assert line.take(1, 0, 0) == 0
    assert line.take(3, 0, 0) == 1
    assert line.take(1, 0, 0) == 4
    assert line.take(1, 0, 0) == 14


@pytest.mark.slow
@given(st.lists(st.tuples(st.integers(1, 9), st.integers(0, 30), st.integers(0, 3)), max_size=30))
def test_a_line_gives_the_first_gap(orders):
    """Against a naive model that looks at every second."""
    line, taken, now = BusyLine(), set[int](), 0
    for length, ahead, later in orders:
        now += later
        start = now + ahead
        while taken & set(range(start, start + length)):
            start += 1
        taken |= set(range(start, start + length))
        assert line.take(length, now + ahead, now) == start


def test_a_connection_has_one_bandwidth_for_both_directions():
    """And keeps it: drawn once, from the seed and its ends alone."""
    lines, others = of("uniform:1,50"), of("uniform:1,50")
    there = through(lines, ("a", "b", MEGABYTE, 0.0))
    assert through(lines, ("b", "a", MEGABYTE, 100.0)) - 100 == pytest.approx(there)
    assert through(others, ("a", "c", MEGABYTE, 0.0)) != pytest.approx(there)
    assert through(others, ("a", "b", MEGABYTE, 0.0)) == pytest.approx(there)
    assert through(of("uniform:1,50", seed=1), ("a", "b", MEGABYTE, 0.0)) != pytest.approx(there)
    assert 8 / 50 <= there <= 8


def joined(attributes):
    graph = nx.Graph()
    graph.add_edge("a", "b", bandwidth_mbps=2)
    graph.add_edge("b", "c", **attributes)
    return Overlay("net", graph)


def test_edges_say_their_bandwidth():
    lines = of("overlay", joined({"bandwidth_mbps": 8.0}))
    assert through(lines, ("b", "a", MEGABYTE, 0.0)) == pytest.approx(4)
    assert through(lines, ("b", "c", MEGABYTE, 0.0)) == pytest.approx(1)
    assert through(lines, ("a", "c", MEGABYTE, 0.0)) == pytest.approx(4)
    assert through(of("overlay", joined({})), ("b", "c", MEGABYTE, 0.0)) == 0


@pytest.mark.parametrize(
    ("attributes", "message"),
    [
        ({"bandwidth_mbps": "fast"}, 'got `"fast"`'),
        ({"bandwidth_mbps": True}, "got `true`"),
        ({"bandwidth_mbps": 0}, "expected a number above 0 as `bandwidth_mbps`, got `0`"),
    ],
)
def test_edges_with_a_bad_value_are_named(attributes, message):
    with pytest.raises(OverlayError, match=message) as caught:
        of("overlay", joined(attributes))
    assert caught.value.at == "overlay `net`: edge `b` - `c`"


def test_a_home_belongs_to_every_machine():
    assert isinstance(of("home:100,10"), PerMachine)


def test_forgotten_ends_keep_nothing_but_a_busy_line():
    kept, freed = (links(bandwidth_mbps="lognormal:1,0.5", delay_rounds=1.0) for _ in range(2))
    assert sent(kept, 1, is_vector=True) == sent(freed, 1, is_vector=True)
    freed.forget(("a", "b"), 0.0)
    assert sent(kept, 1) == sent(freed, 1)
    freed.forget(("a", "b"), 1.0)
    assert [freed._vectors, freed._capacity._lines, freed._capacity._bandwidth._known] == [{}] * 3

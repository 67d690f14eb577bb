"""Measures each link, and finds those that are dead, one-way, lossy or slow."""

import math
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import reduce
from statistics import fmean, median_low
from typing import Final

from p2pgan.record.presence import Span
from p2pgan.text.escaping import printable
from p2pgan.text.wording import count_text, duration_text, figure_text
from p2pgan.types import COORDINATOR
from p2pgan.views.diagnosis.evidence import Evidence, Pair, pair_of, typical
from p2pgan.views.diagnosis.findings import (
    EXPECTED,
    MEND_REFUSAL,
    NAMED_MAX,
    Finding,
    links_text,
    nodes_text,
    percent_text,
    quoted,
    seconds_text,
    spans_text,
)
from p2pgan.views.diagnosis.nodes import absent_s
from p2pgan.views.diagnosis.timings import common, length_s, united, without

LOST: Final = frozenset(
    {"unacknowledged", "unanswered", "peer_lost", "incomplete", "order", "digest"}
)
"""The reasons for which a vector has not crossed its link."""

UNTRIED: Final = frozenset({"finished", "superseded", "restarted", "detached"})
"""The reasons for dropping a vector that say nothing about its link."""

_IN_FLIGHT_MAX: Final = 2

_LOST_MIN: Final = 3
_LOST_SHARE: Final = 0.15
"""A link is named if it loses this share of its vectors, or is down for this share of the time."""

_SILENT_CYCLES: Final = 4
"""Paired neighbors meet once in a cycle, so a link is down if so many pass without a vector."""

_SLOW_SHARE, _SLOW_S = 0.5, 0.25
"""A transfer is slow beyond this share of a round's training and this time, as for paired nodes."""

_OUTLIER: Final = 5
"""A transfer of a fifth of that time is slow too, if other links are five times as fast."""

_RECONNECT_S: Final = 20.0
"""The longest that a connection takes to be found lost, or to return."""

_CHECK: Final = "check the addresses, firewalls and bandwidth, or take the link out of the overlay"


@dataclass(frozen=True, kw_only=True)
class MeasuredLink:
    """The measurements of a link. Pairs of numbers are for the way from and to its first node."""

    ends: Pair
    arrived: tuple[int, int]
    lost: tuple[int, int]
    together_s: float
    """For how long both ends trained."""
    down_s: float
    """The part of that time without a connection."""
    transfer_s: float
    """The usual time of a vector; 0 if it is unknown."""
    size_bytes: float
    latency_s: float

    @property
    def is_dead(self) -> bool:
        return not any(self.arrived) and (sum(self.lost) > 1 or self.down_s > self.together_s / 2)

    @property
    def loss(self) -> float:
        """The share of lost vectors. One or two are taken for accidents."""
        if self.is_dead or sum(self.lost) < _LOST_MIN:
            return float(self.is_dead)
        return sum(self.lost) / sum(self.lost + self.arrived)

    @property
    def mbps(self) -> float:
        return 8e-6 * self.size_bytes / (self.transfer_s - self.latency_s)

    @property
    def blocked(self) -> Pair | None:
        """The sender and receiver of the way that delivers nothing, if the other way works."""
        for way, ends in enumerate((self.ends, self.ends[::-1])):
            if self.lost[way] >= _LOST_MIN and not self.arrived[way] and self.arrived[1 - way]:
                return ends
        return None


def measured_links(run: Evidence) -> list[MeasuredLink]:
    """Returns the links of which at least one end has a log."""
    if run.is_lockstep:
        return []
    arrived, lost = _fates(run)
    cycle_s = run.round_s * max(map(len, run.neighbors.values()), default=0)
    pairs = [pair for pair in run.pairs if pair[0] in run.nodes or pair[1] in run.nodes]
    return [_measured(run, pair, arrived, lost, cycle_s) for pair in pairs]


def _fates(run: Evidence) -> tuple[Counter[Pair], Counter[Pair]]:
    """Counts the vectors that have crossed each link, even if in vain, and those that have not."""
    arrived, lost = Counter[Pair](), Counter[Pair]()
    for way, edge in run.edges.items():
        if way[1] not in run.nodes:
            arrived[way] = edge.sent - edge.dropped
        elif way[1] in run.partial:
            arrived[way] = edge.received
        else:  # a sender may wait for a lost vector until the run ends
            arrived[way], lost[way] = edge.received, max(0, edge.on_way - _IN_FLIGHT_MAX)
    for (sender, receiver, reason), count in run.tally.undelivered.items():
        if reason in LOST:
            lost[sender, receiver] += count
        elif reason not in UNTRIED:
            arrived[sender, receiver] += count
    return +arrived, +lost


def _measured(
    run: Evidence, pair: Pair, crossed: Counter[Pair], lost: Counter[Pair], cycle_s: float
) -> MeasuredLink:
    back, together = pair[::-1], run.together(pair)
    together_s = length_s(together)
    returns_s = (to_s for end in pair for _, to_s in run.rests(end, "dead", "stopped", "asleep"))
    together = without(together, [(at_s, at_s + _RECONNECT_S) for at_s in returns_s])
    arrived = crossed[pair], crossed[back]
    transfer_s, size_bytes = _transfer(run, pair)
    down_s = length_s(common(run.out_of_reach(*pair) + run.out_of_reach(*back), together))
    down_s *= not _says_nothing(run, pair)
    silences = common(common(_silences(run, pair), _silences(run, back)), together)
    silent_s = length_s(silences)
    patience_s = _SILENT_CYCLES * (cycle_s + len(run.neighbors) * transfer_s)
    # Both ends may have waited for a third node.
    away = (span for spans in run.away.values() for span in spans)
    is_overdue = silent_s > patience_s and length_s(without(silences, away)) > patience_s
    # A connection is found broken only some time after its last vector.
    has_cost = down_s > run.round_s or (down_s and lost[pair] + lost[back])
    has_broken = has_cost and run.lost(*pair) and run.lost(*back)
    if (has_broken and any(arrived)) or (is_overdue and _keep_step(run, pair)):
        down_s = max(down_s, silent_s)
    # A connection that outlasts an outage loses nothing, but holds its vectors until the end.
    held_s = max(_held_s(run, pair), _held_s(run, back))
    if held_s > _OUTLIER * transfer_s:
        down_s = max(down_s, min(held_s, silent_s))
    least_s = max(_LOST_SHARE * run.duration_s, _LOST_MIN * run.round_s, 2 * run.noise_s)
    is_whole = down_s >= together_s > run.duration_s / 2
    # What is sent to an absent node is lost on any link.
    if is_offline := any(map(run.rests, pair)):
        transfer_s = 0.0  # its vectors have waited for the node, and not for the link
    is_excused = is_offline or (
        any(absent_s(run, end) for end in pair)
        and (all(arrived) or together_s < run.duration_s / 2)
    )
    return MeasuredLink(
        ends=pair,
        arrived=arrived,
        lost=(0, 0) if is_excused else (lost[pair], lost[back]),
        together_s=together_s,
        down_s=down_s if (down_s > least_s or is_whole) and not is_offline else 0.0,
        transfer_s=transfer_s,
        size_bytes=size_bytes,
        latency_s=min(_latency_s(run, pair), 0.99 * transfer_s),
    )


def _keep_step(run: Evidence, pair: Pair) -> bool:
    """Returns whether two nodes should meet regularly, which a very slow machine does not."""
    is_awaited = all(
        end in run.nodes and run.nodes[end].round_s < 1.5 * run.round_s for end in pair
    )
    return run.is_paired and pair in run.planned and (is_awaited or not run.is_timed)


def _silences(run: Evidence, way: Pair) -> list[Span]:
    contact = run.contact(*way)
    since_s = -math.inf if contact.heard_s is None else contact.heard_s
    return run.aligned(way[0], [contact.silence, (since_s, math.inf)])


def _held_s(run: Evidence, way: Pair) -> float:
    """Returns how much longer the slowest vector took than the fastest, whatever the clocks say."""
    times_s = [time_s for time_s, _ in run.contact(*way).transits] or [0.0]
    return max(times_s) - min(times_s)


def _transfer(run: Evidence, pair: Pair) -> tuple[float, float]:
    """Returns the usual seconds and bytes of a vector on a link, or zeros.

    The difference between two clocks cancels in the mean of both ways. Paired nodes send at the
    same time, so one node's log is enough for them.
    """
    contacts = run.contact(*pair), run.contact(*pair[::-1])
    ways = [contact.transits for contact in contacts if contact.transits]
    if len(ways) < 2 and not run.is_virtual:
        ways = [contact.replies for contact in contacts if contact.replies and run.is_paired]
    if not ways:
        return 0.0, 0.0
    times_s, sizes = zip(*(_usual(way, 2 if run.is_virtual else 4) for way in ways), strict=True)
    return max(0.0, fmean(times_s)), fmean(sizes)


def _usual(transfers: Sequence[tuple[float, int]], part: int) -> tuple[float, int]:
    """Returns the seconds and bytes of a larger vector, which shows the bandwidth.

    It is the slowest of the fastest `1 / part` of them. A busy machine delays many vectors, but
    none crosses faster than its link allows, so real time takes a quartile for the median.
    """
    least_bytes = fmean(size for _, size in transfers) / 2
    large = sorted([one for one in transfers if one[1] >= least_bytes] or transfers)
    return large[(len(large) - 1) // part]


def _latency_s(run: Evidence, pair: Pair) -> float:
    """Returns a cautious latency, by which the first to come to a meeting sends later."""
    lags_s = run.contact(*pair).lags_s + [-lag_s for lag_s in run.contact(*pair[::-1]).lags_s]
    if not (run.is_paired and lags_s and run.nodes.keys() >= {*pair}):
        return 0.0
    if run.is_virtual:
        return median_low(map(abs, lags_s))
    # Queues inflate the spread of the lags, and an error in the clocks' offset their size.
    offset_s = run.ahead_s[pair[0]] - run.ahead_s[pair[1]]
    return min((max(lags_s) - min(lags_s)) / 2, *(abs(lag_s - offset_s) for lag_s in lags_s))


def link_findings(run: Evidence, links: Sequence[MeasuredLink]) -> Iterator[Finding]:
    """Yields a finding for each kind of trouble. A link is named for its worst one only."""
    usual_s = typical(link.transfer_s for link in links)
    floor_s = min(_SLOW_S, max(_SLOW_S / _OUTLIER, _OUTLIER * usual_s))
    slow_s = max(_SLOW_SHARE * run.training_s, floor_s) if run.training_s else math.inf
    dead, one_way, slow, down, lossy, indirect = (list[MeasuredLink]() for _ in range(6))
    healed = _healed_cuts(run)
    yield from _cuts(run, healed)
    for link in links:
        if link.ends in healed:
            link = replace(link, down_s=0.0, lost=(0, 0))
        if link.is_dead:
            dead.append(link)
        elif link.blocked:
            one_way.append(link)
        elif link.transfer_s > slow_s and link.transfer_s * sum(link.arrived) > 2 * run.noise_s:
            slow.append(link)
        elif link.down_s:
            down.append(link)
        elif link.loss >= _LOST_SHARE:
            lossy.append(link)
        elif _detour(run, link):
            indirect.append(link)
    for found, describe in (
        (dead, _dead),
        (one_way, _one_way),
        (slow, _slow),
        (down, _down),
        (lossy, _lossy),
        (indirect, _indirect),
    ):
        if found:
            yield describe(run, found)


def _says_nothing(run: Evidence, pair: Pair) -> bool:
    """Returns whether the loss of a peer says nothing about the link to it.

    A peer without a log or an account may have been down, although its other neighbors have not
    noticed. A coordinator may only have given up waiting for a worker that still had it.
    """
    if not all(end in run.nodes or end in run.presence.accounts for end in pair):
        return True
    worker = next((end for end in pair if end != COORDINATOR), "")
    has_met = COORDINATOR in pair and run.contact(worker, COORDINATOR).joins > 0
    return has_met and not run.lost(worker, COORDINATOR)


def _healed_cuts(run: Evidence) -> dict[Pair, list[Span]]:
    """Returns when links that work again were lost, although both of their ends were at work."""
    healed = {}
    for pair in {pair_of(*way) for way in run.presence.lost}.intersection(run.pairs):
        ours, theirs = run.lost(*pair), run.lost(*pair[::-1])
        away = [span for end in pair for span in run.away[end] + run.rests(end, "dead", "stopped")]
        cuts, healed_s = list[Span](), math.inf
        if _says_nothing(run, pair):
            continue
        for loss in united(ours + theirs):
            # Each end knows only that the link worked before and after its own loss.
            both = common(common([loss], ours), theirs) or [loss]
            # A loss outlasts an absence that has caused it, and a sleeper notices it on waking.
            is_caused = common([(loss[0] - 2 * run.noise_s, loss[1])], away)
            least_s = _RECONNECT_S if is_caused else 2 * run.noise_s
            parts = without(both, away)
            if long := [one for one in parts if length_s(common([one], run.training)) > least_s]:
                cuts, healed_s = cuts + long, both[-1][1]  # an absence ends a cut, but heals none
        if healed_s < math.inf:
            healed[pair] = cuts
    return healed


def _cuts(run: Evidence, healed: Mapping[Pair, list[Span]]) -> Iterator[Finding]:
    """Yields each time at which links were cut, with the node that has lost all of its own."""
    cuts = united(span for spans in healed.values() for span in spans)
    for times in [[cut] for cut in cuts] if len(cuts) <= NAMED_MAX else [cuts]:
        spans = {pair: shared for pair in sorted(healed) if (shared := common(healed[pair], times))}
        ends = Counter(end for pair in spans for end in pair)
        alone = [
            end for end, count in ends.items() if count == len(run.neighbors[end]) == len(spans)
        ]
        what = f"{links_text([*spans])} {'were' if len(spans) > 1 else 'was'} cut"
        if len(alone) == 1:
            what = f"{nodes_text(alone)} was cut off"
            # It was cut off only while none of its links worked.
            times = reduce(common, spans.values()) or times
        share = run.share_of(length_s(common(times, run.training)))
        is_simulated = run.faulted.intersection(ends)
        yield Finding(
            kind="healed_cut",
            nodes=alone if len(alone) == 1 else [],
            links=[*spans],
            spans=times,
            what=f"{what} {spans_text(times)}; the cut has healed",
            cost=f"no exchange there in {percent_text(share)} of the run",
            remedy=EXPECTED if is_simulated else "if it happens again, check the network there",
            severity=share * len(ends) / len(run.neighbors) / 2,
        )


def _named(run: Evidence, links: Sequence[MeasuredLink]) -> str:
    """Names links, and the node that they have in common, since its connection is then at fault."""
    text = links_text([link.ends for link in links])
    if len(links) == len(run.pairs) > 1 and not run.unlogged:
        return f"all {len(links):,} links"
    shared = set(links[0].ends).intersection(*(link.ends for link in links))
    return f"{text} (all at {quoted(*shared)})" if len(shared) == 1 else text


def _remedy(run: Evidence, links: Sequence[MeasuredLink], check: str = _CHECK) -> str:
    return EXPECTED if all(run.faulted.intersection(link.ends) for link in links) else check


def _reach(run: Evidence, links: Sequence[MeasuredLink]) -> float:
    """Returns the share of the nodes that are at an end of these links."""
    return len({end for link in links for end in link.ends}) / len(run.neighbors)


def _dead(run: Evidence, links: Sequence[MeasuredLink]) -> Finding:
    lost = sum(sum(link.lost) for link in links)
    is_refused = any(
        run.contact(*way).is_refused for link in links for way in (link.ends, link.ends[::-1])
    )
    cost = "its ends learn nothing from each other directly"
    return Finding(
        kind="dead_link",
        links=[link.ends for link in links],
        what=f"{_named(run, links)} delivered nothing",
        cost=f"{count_text(lost, 'vector')} lost, and {cost}" if lost else cost,
        remedy=MEND_REFUSAL if is_refused else _remedy(run, links),
        severity=_reach(run, links),
    )


def _down(run: Evidence, links: Sequence[MeasuredLink]) -> Finding:
    links = sorted(links, key=lambda link: -link.down_s)
    share = run.share_of(links[0].down_s)
    return Finding(
        kind="dead_link",
        links=[link.ends for link in links],
        what=f"{_named(run, links)} delivered nothing for {duration_text(links[0].down_s)}",
        cost=f"no exchange there in {percent_text(share)} of the run",
        remedy=_remedy(run, links),
        severity=share * _reach(run, links) / 2,
    )


def _one_way(run: Evidence, links: Sequence[MeasuredLink]) -> Finding:
    ways = [link.blocked for link in links if link.blocked]
    return Finding(
        kind="one_way_link",
        links=ways,
        what=f"{links_text(ways, '→')} delivered nothing, although the other way works",
        cost=f"{count_text(sum(sum(link.lost) for link in links), 'vector')} lost",
        remedy=_remedy(run, links, "check the sender's uplink and the receiver's firewall"),
        severity=_reach(run, links) / 2,
    )


def _lossy(run: Evidence, links: Sequence[MeasuredLink]) -> Finding:
    links = sorted(links, key=lambda link: -link.loss)
    lost = sum(sum(link.lost) for link in links)
    sent = lost + sum(sum(link.arrived) for link in links)
    return Finding(
        kind="lossy_link",
        links=[link.ends for link in links],
        what=f"{_named(run, links)} lost {percent_text(lost / sent)} of the vectors",
        cost=f"{lost:,} of {sent:,} vectors were sent in vain",
        remedy=_remedy(run, links),
        severity=lost / sent * _reach(run, links),
    )


def _slow(run: Evidence, links: Sequence[MeasuredLink]) -> Finding:
    links = sorted(links, key=lambda link: -link.transfer_s)
    worst, verb = links[0], "are" if len(links) > 1 else "is"
    rounds = worst.transfer_s / run.training_s
    limit = f"{figure_text(worst.mbps)} Mbit/s"
    if worst.latency_s > worst.transfer_s / 2:
        limit = f"a latency of {seconds_text(worst.latency_s)}"
    cost = f"that is the training of {rounds:.1f} rounds, so nodes wait or merge old networks"
    severity = rounds / (1 + rounds) * _reach(run, links) / 2
    is_awaited = COORDINATOR in worst.ends and not run.is_timed
    if is_awaited:  # every round waits for both ways
        severity = run.share_of(worst.transfer_s * sum(worst.arrived))
        cost = f"its transfers take {percent_text(severity)} of the run, and rounds wait for them"
    return Finding(
        kind="slow_link",
        links=[link.ends for link in links],
        what=f"{_named(run, links)} {verb} slow: a vector takes {seconds_text(worst.transfer_s)}, "
        f"at {limit}",
        cost=cost,
        remedy="raise `--exchange-every`, compress with `codec.format`, or use another link",
        severity=severity,
        costs_only_time=is_awaited,
    )


def _detour(run: Evidence, link: MeasuredLink) -> str:
    """Returns why a link is not direct, if it is not."""
    for node, peer in (link.ends, link.ends[::-1]):
        route = run.contact(node, peer).route
        if route and route.outward in ("reverse", "relayed") and peer not in run.callers:
            way = f"{quoted(route.relay)} relays" if route.relay else "it connects one way only"
            reason = f" ({printable(route.reason)})" if route.reason else ""
            return f"{quoted(node)} cannot reach {quoted(peer)}{reason}, so {way}"
    return ""


def _indirect(run: Evidence, links: Sequence[MeasuredLink]) -> Finding:
    return Finding(
        kind="indirect_link",
        links=[link.ends for link in links],
        what=f"{_named(run, links)} took a detour: {_detour(run, links[0])}",
        cost="no vectors are lost, but they depend on another connection",
        remedy="open the port or correct the address, unless this is intended",
        severity=0.0,
    )

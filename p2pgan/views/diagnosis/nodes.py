"""Finds the nodes that are slow or absent, or that spend their time on scores."""

import math
from collections.abc import Iterator, Mapping
from statistics import median_low
from typing import Final

from p2pgan.record.schema import NodeState
from p2pgan.text.wording import count_text, duration_text
from p2pgan.types import COORDINATOR
from p2pgan.views.diagnosis.evidence import Evidence, typical
from p2pgan.views.diagnosis.findings import (
    EXPECTED,
    MEND_REFUSAL,
    NAMED_MAX,
    Finding,
    nodes_text,
    percent_text,
    quoted,
    seconds_text,
    spans_text,
)
from p2pgan.views.diagnosis.timings import common, length_s, without

_SLOW: Final = 1.75
"""A node is slow if it takes so many times as long as the median of the nodes that keep up."""

_FAR_SLOWER: Final = 3.0
"""If most nodes are slow, they take so many times as long as the fastest quarter."""

_ABSENT_SHARE: Final = 0.05
_ROUNDS_MIN: Final = 3
"""A shorter absence, or a speed over fewer rounds, says nothing."""

_SCORING_SHARE: Final = 1 / 3
_SCORING_S: Final = 60.0

_FASTER: Final = "give it a faster or less busy machine"

_UNREACHED: Final = "was out of reach"
"""This is all that peers can tell, since a cut and an absence look alike to them."""

_REACH: Final = "check that it runs, and that its address can be reached"

_RESTS: Final[Mapping[NodeState, tuple[str, str]]] = {
    "paused": ("was paused", "let it go on with `p2pgan node resume`"),
    "asleep": ("was asleep", "keep its machine from sleeping, and do not suspend its process"),
}


def node_findings(run: Evidence) -> Iterator[Finding]:
    if run.is_lockstep:  # its nodes share one machine and one clock
        yield from _crashed(run)
        return
    yield from _slow_machines(run)
    yield from _awaited_peers(run) if run.is_paired else _slow_peers(run)
    yield from _absent(run)
    yield from _scoring(run)


def _slower(times_s: Mapping[str, float]) -> dict[str, float]:
    """Returns how many times as long as the others each slow node takes, the slowest first."""
    known = sorted(time_s for time_s in times_s.values() if time_s > 0)
    if not known:
        return {}
    median_s, fast_s = typical(known), known[(len(known) - 1) // 4]
    # A very slow node must not raise the median so far that it hides another slow one.
    usual_s = median_low(time_s for time_s in known if time_s <= _SLOW * median_s)
    usual_s = fast_s if median_s >= _FAR_SLOWER * fast_s else usual_s
    ranked = sorted(times_s, key=lambda node: -times_s[node])
    return {node: times_s[node] / usual_s for node in ranked if times_s[node] >= _SLOW * usual_s}


def _are(nodes: Mapping[str, float]) -> str:
    return f"{nodes_text(nodes)} {'are up to' if len(nodes) > 1 else 'is'}"


def _slow_machines(run: Evidence) -> Iterator[Finding]:
    # A node that ran mostly at another time than the others sets no standard for them.
    there = [name for name in run.trainers if absent_s(run, name) <= run.duration_s / 2]
    factors = _slower({name: run.nodes[name].iteration_s for name in there})
    lost_s = {name: run.nodes[name].usual_train_s * (1 - 1 / factors[name]) for name in factors}
    slow = {name: factor for name, factor in factors.items() if lost_s[name] > run.noise_s}
    if not slow:
        return
    name, factor = next(iter(slow.items()))
    node = run.nodes[name]
    usual = typical(one.trained for other, one in run.trainers.items() if other not in slow)
    trains_less = run.is_timed or node.trained * _SLOW < usual
    if trains_less:
        cost = f"node {quoted(name)} made {node.trained:,} iterations and others {usual:,.0f}"
        cost += ", so its images count less" if node.trained < usual else ""
        remedy, severity = _FASTER, (1 - 1 / factor) * len(slow) / len(run.trainers)
    else:
        cost = f"up to {duration_text(lost_s[name])} of the run's {duration_text(run.duration_s)}"
        remedy = f"{_FASTER}, or use `--minutes`, with which no one waits for it"
        severity = run.share_of(lost_s[name])
    yield Finding(
        kind="slow_node",
        nodes=[*slow],
        what=f"{_are(slow)} {factor:.1f} times slower than the others: an iteration takes "
        f"{seconds_text(node.iteration_s)} instead of {seconds_text(node.iteration_s / factor)}",
        cost=cost,
        remedy=remedy,
        severity=severity,
        costs_only_time=not trains_less,
    )


def _waits_s(run: Evidence, node: str) -> dict[str, float]:
    """Returns for how long a node has waited for each regular partner whose log is missing."""
    return {
        peer: contact.waited_s
        for peer, contact in run.nodes[node].contacts.items()
        if peer not in run.nodes and contact.sends >= _ROUNDS_MIN
    }


def _awaited_peers(run: Evidence) -> Iterator[Finding]:
    """Yields the unlogged partner awaited longest, if a node has waited as for a slow machine."""
    waits = []
    for name, node in run.nodes.items():
        waits_s = _waits_s(run, name)
        if sum(waits_s.values()) > max(run.noise_s, (_SLOW - 1) * node.train_s):
            waits += [(waited_s, peer, name) for peer, waited_s in waits_s.items()]
    if waits:
        waited_s, peer, name = max(waits)
        yield Finding(
            kind="slow_node",
            nodes=[peer],
            what=f"node {quoted(peer)} comes late to meetings: it is slow, or waits for others",
            cost=f"node {quoted(name)} waited {duration_text(waited_s)} for it",
            remedy="see its own log, or use `--minutes`, with which no one waits for a slow node",
            severity=run.share_of(waited_s),
            costs_only_time=not run.is_timed,
        )


def _paces(run: Evidence) -> tuple[dict[str, float], str]:
    """Returns numbers in proportion to the nodes' slowness as peers see it, and their source."""
    if run.has_coordinator:
        replies = {name: run.contact(COORDINATOR, name).replies for name in run.neighbors}
        paces = {name: typical(time_s for time_s, _ in each) for name, each in replies.items()}
        return paces, "the time of its answers"
    paces = dict.fromkeys(run.nodes, 1.0)
    for peer in (name for name in run.unlogged if name not in run.partial):
        theirs, ours = max(run.contact(name, peer).rounds for name in run.nodes)
        if theirs > 0 and max(theirs, ours) > 2 * _ROUNDS_MIN and not absent_s(run, peer):
            paces[peer] = ours / theirs
    return paces, "the rounds in which it has sent"


def _slow_peers(run: Evidence) -> Iterator[Finding]:
    """Yields the slow nodes of a run of which only one node's log, or a few, are there."""
    least_s = _ROUNDS_MIN * max(run.round_s, run.noise_s)
    if not (run.unlogged and run.round_s) or run.duration_s <= least_s:
        return
    paces, source = _paces(run)
    slow = _slower(paces)
    for name, node in run.trainers.items():
        # A node that waits for its partners makes few rounds on any machine.
        times = slow.pop(name, 0.0) * node.usual_train_s / (node.usual_s or math.inf)
        if times >= _SLOW and len(run.trainers) == 1:  # several logs are compared directly
            slow[name] = times
    if slow:
        factor = max(slow.values())
        how = f"{_are(slow)} {factor:.1f} times slower than the others"
        cost = f"in the same time, it adds {percent_text(1 / factor)} of another site's training"
        clue = "its waiting time" if slow.keys() <= run.nodes.keys() else "its own log"
        yield Finding(
            kind="slow_node",
            nodes=[*slow],
            what=f"{how}, to judge by {source}",
            cost=cost,
            remedy=f"{_FASTER}, or a faster link; {clue} tells which",
            severity=(1 - 1 / factor) * len(slow) / len(paces),
            costs_only_time=not run.is_timed,
        )


def absent_s(run: Evidence, node: str) -> float:
    """Returns for how long a node was absent, or 0 if that is too short to matter."""
    away_s = length_s(run.away[node])
    least_s = max(_ABSENT_SHARE * run.duration_s, _ROUNDS_MIN * run.training_s, 2 * run.noise_s)
    is_whole = away_s >= run.duration_s
    return away_s if away_s > least_s or is_whole or node in run.gone else 0.0


def _absence(run: Evidence, name: str) -> tuple[str, str]:
    """Returns how a node was absent, and the remedy."""
    spans = run.away[name]
    is_late, is_gone = spans[0][0] <= run.training[0][0], run.is_away_at_end(name)
    for state, (how, remedy) in _RESTS.items():
        if length_s(rests := common(run.rests(name, state), spans)) > length_s(spans) / 2:
            is_over = run.presence.state(name) != state
            return f"{how} {spans_text(rests)}", "" if is_over and state == "paused" else remedy
    if any(run.contact(peer, name).is_refused for peer in run.neighbors[name]):
        return "was refused", MEND_REFUSAL
    # An absence that began before the resume has another cause.
    first_s = next((from_s for from_s, to_s in spans if to_s - from_s > run.round_s), spans[0][0])
    if any(abs(first_s - at_s) <= run.round_s for at_s in run.extensions_s):
        is_back = length_s(without(run.training, [(-math.inf, first_s), *spans])) > 0
        how = "came late" if is_back else "did not come back"
        return f"{how} after a resume", "resume all nodes together, or raise `daemon.wait_s`"
    if name not in run.nodes:
        if length_s(spans) >= run.duration_s:
            return f"{_UNREACHED} throughout", _REACH
        is_down = length_s(run.rests(name, "dead")) > length_s(spans) / 2
        how = "was down" if is_down else _UNREACHED
        return f"{how} {spans_text(spans)}", _REACH if is_gone else "ask there what has happened"
    if length_s(run.stalls[name]) > length_s(spans) / 2:
        return "stood still", "check whether its machine sleeps, swaps or has other work"
    if is_gone:
        if not (run.history.ends.get(name) or run.presence.state(name) == "dead"):
            return f"{_UNREACHED} {spans_text(spans[-1:])}", _REACH
        return "died" if name in run.gone else "stopped early", "start it again with `--resume`"
    if is_late and len(spans) == 1:
        if run.planned and not any(name in pair for pair in run.planned):  # no one awaits it
            return "joined late", "list it in the overlay of the next run"
        return "started late", "start all nodes together, or raise `daemon.wait_s`"
    return "was down until its restart", "see why it ended, with `p2pgan logs node`"


def _absent(run: Evidence) -> Iterator[Finding]:
    times_s = {name: time_s for name in run.neighbors if (time_s := absent_s(run, name))}
    groups: dict[tuple[str, str], list[str]] = {}
    for name in sorted(times_s, key=lambda name: -times_s[name]):
        how, remedy = _absence(run, name)
        if len(times_s) > NAMED_MAX:  # the times of each would make too many findings
            how = how.partition(" from ")[0]
        groups.setdefault((how, EXPECTED if name in run.faulted else remedy), []).append(name)
    for (how, remedy), names in groups.items():
        share = run.share_of(times_s[names[0]])
        whose, up_to = ("their", "up to ") if len(names) > 1 else ("its", "")
        absent = "cut off or absent" if _UNREACHED in how else "absent"
        missed = "no one could train" if COORDINATOR in names else f"{whose} images were missing"
        yield Finding(
            kind="absent_node",
            nodes=names,
            what=f"{'each of the ' if up_to else ''}{nodes_text(names)} {how}, and was "
            f"{absent} for {up_to}{duration_text(times_s[names[0]])}",
            cost=f"{missed} in {up_to}{percent_text(share)} of the run",
            remedy=remedy,
            severity=share,
        )


def _crashed(run: Evidence) -> Iterator[Finding]:
    ends = run.history.ends
    names = [name for name in run.trainers if name in run.gone or ends.get(name) == "crash"]
    most = max((node.iterations for node in run.nodes.values()), default=0)
    if missed := max((most - run.nodes[name].iterations for name in names), default=0):
        yield Finding(
            kind="absent_node",
            nodes=names,
            what=f"{nodes_text(names)} died",
            cost=f"images were missing from the last {count_text(missed, 'iteration')}",
            remedy=EXPECTED,
            severity=missed / max(1, most),
        )


def _scoring(run: Evidence) -> Iterator[Finding]:
    busy = {
        name: node.score_s
        for name, node in run.nodes.items()
        if node.score_s > max(_SCORING_S, _SCORING_SHARE * length_s(node.lives))
    }
    if busy:
        yield Finding(
            kind="scoring",
            nodes=[*busy],
            what=f"scoring takes much of the time of {nodes_text(busy)}",
            cost=f"up to {duration_text(max(busy.values()))} without training",
            remedy="lower `score.times` or `score.samples`",
            severity=run.share_of(sum(busy.values()) / len(run.neighbors)),
            costs_only_time=not run.is_timed,
        )

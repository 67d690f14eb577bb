"""Draws the outages of a run before it begins.

Crashes follow the thesis, section 3.3.4: each iteration is the last with a small probability.
Sessions come from a trace, or are log-normal as Saroiu, Gummadi and Gribble (2002) and Stutzbach
and Rejaie (2006) measured for file-sharing peers. Other outages begin as a Poisson process and last
an exponential time.

Each node has one stream per kind, so adding nodes or changing one rate moves no other outage.

The timeline of `virtual.scenario` adds planned outages to the random ones.
"""

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import chain, count
from typing import Final, Literal, get_args

import numpy as np

from p2pgan.config.distributions import FromFile, Sessions
from p2pgan.config.distributions import sessions as parsed
from p2pgan.config.virtual import ScenarioEntry, VirtualConfig, changes
from p2pgan.errors import ConfigError, nearest
from p2pgan.overlay.graph import Overlay
from p2pgan.seeds import EVERYONE, stream
from p2pgan.sim.virtual.hardware import read_table
from p2pgan.types import COORDINATOR

_RandomKind = Literal["crash", "absence", "freeze", "pause", "partition", "full_disk", "late"]

Kind = _RandomKind | Literal["cut", "speed"]
"""The kinds of outage:

- `crash`: the process dies, and restarts from its checkpoint if the outage has an end;
- `absence`: the machine sleeps between two sessions: connections are cut, its state is kept;
- `freeze`: the process is suspended with its connections open;
- `pause`: training is suspended, but the node still communicates;
- `partition`: no message passes between these nodes and the others;
- `full_disk`: nothing can be saved;
- `late`: the node has not started yet;
- `cut`: no message passes between these two nodes;
- `speed`: the machine has another speed from now on.
"""

KINDS: tuple[Kind, ...] = get_args(_RandomKind)
"""The kinds that are drawn at random. Only a scenario has the others."""

KEY = "virtual.sessions"

HOUR_S = 3600.0

Span = tuple[float, float]
"""Start and end in virtual seconds; the end may be infinite."""


@dataclass(frozen=True, kw_only=True)
class Outage:
    """A simulated fault, such as a crash or a network partition, and the time that it lasts.

    `nodes` holds the one affected node, or all nodes on one side of a partition.
    """

    kind: Kind
    nodes: frozenset[str]
    from_s: float
    to_s: float
    """The end time; infinite if the outage never ends."""
    speed: float = 1.0
    """For the kind `speed`, what the machine's first speed is multiplied by."""


def outages(
    config: VirtualConfig,
    nodes: Sequence[str],
    horizon_s: float,
    iteration_s: Mapping[str, float],
    seed: int,
) -> list[Outage]:
    """Samples all simulated faults (crashes, freezes, partitions, …) of a run, by start time.

    Outages of one kind and node never overlap. Only partitions affect a node before it joins or
    after it has crashed for good. The nodes that hold data get the same faults with and without a
    coordinator, which fails only if a file of sessions lists it.

    Args:
        nodes: all nodes. The first is never late, so that the run can begin.
        horizon_s: the end of the run. No outage begins later, or in the final `calm_s`.
        iteration_s: each node's seconds per iteration; crashes are drawn per iteration.
    Raises:
        ConfigError: if the session trace cannot be read, does not match the run's nodes, or has
            sessions that overlap or end before they begin.
    """
    plan = _Plan(config, nodes, horizon_s)
    planned = [*plan.partitions(stream(seed, EVERYONE, "outages")), *plan.of_coordinator()]
    for place, node in enumerate(plan.nodes):
        rngs = stream(seed, node, "outages").spawn(len(KINDS))
        streams = dict(zip(KINDS, rngs, strict=True))
        planned += plan.of_node(node, iteration_s[node], streams, may_be_late=place > 0)
    return sorted(planned, key=lambda o: (o.from_s, o.kind, sorted(o.nodes)))


class _Plan:
    """Samples the times of one run's simulated faults, such as crashes and network partitions."""

    def __init__(self, config: VirtualConfig, nodes: Sequence[str], horizon_s: float) -> None:
        self._config, self.nodes = config, [node for node in nodes if node != COORDINATOR]
        self._half_s, self._end_s = horizon_s / 2, max(0.0, horizon_s - config.calm_s)
        sessions = parsed(config.sessions, KEY)
        self._sessions = sessions if isinstance(sessions, Sessions) else None
        self._trace = _trace(sessions.path, nodes) if isinstance(sessions, FromFile) else {}

    def partitions(self, rng: np.random.Generator) -> Iterator[Outage]:
        """Yields the run's network partitions; each cuts off a random half of the nodes."""
        half = len(self.nodes) // 2
        if half:
            config = self._config
            for span in self._poisson(config.partitions, config.partition_s, rng, 0.0):
                places = rng.permutation(len(self.nodes))[:half].tolist()
                side = [self.nodes[place] for place in places]
                yield self._outage("partition", side, span)

    def of_coordinator(self) -> Iterator[Outage]:
        spans = self._recorded(COORDINATOR, 0.0) if COORDINATOR in self._trace else ()
        return (self._outage("absence", [COORDINATOR], span) for span in spans)

    def of_node(
        self,
        node: str,
        iteration_s: float,
        rngs: Mapping[Kind, np.random.Generator],
        *,
        may_be_late: bool,
    ) -> Iterator[Outage]:
        """Yields the simulated faults of one node, in no particular order.

        `iteration_s` is the node's seconds per iteration, `rngs` has one random generator per kind
        of fault, and `may_be_late` allows the node to join after the run has begun.
        """
        config = self._config
        joins_s = self._joining_s(rngs["late"]) if may_be_late else 0.0
        if joins_s:
            yield self._outage("late", [node], (0.0, joins_s))
        crashes = list(self._crashes(iteration_s, rngs["crash"], joins_s))
        dies_s = crashes[-1][0] if crashes and crashes[-1][1] == math.inf else math.inf
        spans: dict[Kind, Iterable[Span]] = {
            "crash": crashes,
            "absence": self._absences(node, rngs["absence"], joins_s),
            "freeze": self._poisson(config.freezes, config.freeze_s, rngs["freeze"], joins_s),
            "pause": self._poisson(config.pauses, config.pause_s, rngs["pause"], joins_s),
            "full_disk": self._poisson(
                config.full_disks, config.full_disk_s, rngs["full_disk"], joins_s
            ),
        }
        for kind, of_kind in spans.items():
            for span in of_kind:
                if span[0] < dies_s or kind == "crash":
                    yield self._outage(kind, [node], span)

    def _outage(self, kind: Kind, nodes: Iterable[str], span: Span) -> Outage:
        from_s, to_s = span
        is_for_good = kind == "crash" and to_s == math.inf
        if self._config.calm_s and not is_for_good:
            to_s = min(to_s, self._end_s)
        return Outage(kind=kind, nodes=frozenset(nodes), from_s=from_s, to_s=to_s)

    def _joining_s(self, rng: np.random.Generator) -> float:
        """Returns the time at which a node joins; 0 unless it is late."""
        is_late = rng.random() < self._config.joins
        return rng.uniform(0, min(self._half_s, self._end_s)) if is_late else 0.0

    def _crashes(
        self, iteration_s: float, rng: np.random.Generator, start_s: float
    ) -> Iterator[Span]:
        if not self._config.crash:
            return iter(())
        ups = (int(rng.geometric(self._config.crash)) * iteration_s for _ in count())
        restart_s = self._config.restart_s
        downs = (rng.exponential(restart_s) if restart_s else math.inf for _ in count())
        return self._spans(ups, downs, start_s)

    def _absences(self, node: str, rng: np.random.Generator, start_s: float) -> Iterator[Span]:
        if node in self._trace:
            return self._recorded(node, start_s)
        if self._sessions is None:
            return iter(())
        on_s, off_s = self._sessions.on_s, self._sessions.off_s
        # Nodes start in the middle of a session, so that they do not all leave at once.
        first_s = on_s.draw(rng) * rng.random()
        ons = chain([first_s], (on_s.draw(rng) for _ in count()))
        return self._spans(ons, (off_s.draw(rng) for _ in count()), start_s)

    def _recorded(self, node: str, start_s: float) -> Iterator[Span]:
        """Yields the `(start, end)` times at which `node` is offline according to the sessions
        file.

        It skips times before `start_s`, and periods that begin in the run's fault-free final part.
        """
        for from_s, to_s in self._trace[node]:
            if to_s > start_s and from_s < self._end_s:
                yield max(from_s, start_s), to_s

    def _poisson(
        self, per_hour: float, mean_s: float, rng: np.random.Generator, start_s: float
    ) -> Iterator[Span]:
        if not per_hour:
            return iter(())
        gaps = (rng.exponential(HOUR_S / per_hour) for _ in count())
        return self._spans(gaps, (rng.exponential(mean_s) for _ in count()), start_s)

    def _spans(
        self, gaps: Iterator[float], lengths: Iterator[float], start_s: float
    ) -> Iterator[Span]:
        """Yields the `(start, end)` times of successive faults, from `start_s` on.

        `gaps` gives the seconds before each fault and `lengths` its duration. No fault begins in
        the run's fault-free final part (`virtual.calm_s`).
        """
        from_s = start_s + next(gaps)
        while from_s < self._end_s:
            to_s = from_s + next(lengths)
            yield from_s, to_s
            from_s = to_s + next(gaps)


def _trace(path: str, nodes: Sequence[str]) -> dict[str, list[Span]]:
    """Reads a CSV file of the times when nodes are online, and returns when each is offline.

    The result holds `(start, end)` times in seconds, by node.
    """
    rows = read_table(path, ("on_s", "off_s"), nodes, KEY)
    gone_s = {row.node: 0.0 for row in rows}
    absences: dict[str, list[Span]] = {node: [] for node in gone_s}
    for row in sorted(rows, key=lambda row: row.numbers):
        on_s, off_s = row.numbers
        if not 0 <= on_s < off_s:
            raise ConfigError(
                expected="a start time `on_s` of 0 or more and a later end time `off_s`",
                got=f"`{on_s:g}` and `{off_s:g}`",
                at=row.at,
            )
        if on_s < gone_s[row.node]:
            raise ConfigError(
                message=f"two online periods of node `{row.node}` overlap: one begins at "
                f"{on_s:g} s, before another ends at {gone_s[row.node]:g} s",
                at=row.at,
            )
        if on_s > gone_s[row.node]:
            absences[row.node].append((gone_s[row.node], on_s))
        gone_s[row.node] = off_s
    for node, off_s in gone_s.items():
        absences[node].append((off_s, math.inf))
    return absences


_KINDS: Final[dict[str, Kind]] = {
    "cut": "cut",
    "split": "partition",
    "stop": "crash",
    "sleep": "absence",
    "speed": "speed",
}

_OF_LINKS: Final = ("cut", "partition")
_OF_NODES: Final = ("crash", "absence")


def planned_outages(
    entries: Iterable[str], overlay: Overlay, beside: str | None = None
) -> list[Outage]:
    """Returns a scenario's outages by their start. One that nothing ends lasts for good.

    A coordinator that stands `beside` a node of a map is on that node's side of a split.

    Raises:
        ConfigError: for an entry that names no node or link of the overlay, or changes nothing.
    """
    planned: list[Outage] = []
    for change in changes(entries):
        _check_names(change, overlay)
        each = [frozenset({node}) for node in sorted(change.nodes)]
        if change.verb == "heal":
            _end(planned, change, _OF_LINKS, change.nodes)
        elif change.verb == "return":
            for node in each:
                _end(planned, change, _OF_NODES, node)
        else:
            kind = _KINDS[change.verb]
            for nodes in [change.nodes] if kind in _OF_LINKS else each:
                if kind in _OF_NODES and _lasting(planned, _OF_NODES, nodes):
                    raise change.error(f"`{min(nodes)}` has not returned by then")
                span = {"from_s": change.at_s, "to_s": math.inf}
                planned.append(Outage(kind=kind, nodes=nodes, speed=change.factor, **span))
    return [_with_coordinator(one, overlay, beside) for one in planned]


def _with_coordinator(outage: Outage, overlay: Overlay, beside: str | None) -> Outage:
    """Adds the coordinator to its node's side, unless the split is to part it from all workers."""
    side = outage.nodes | {COORDINATOR}
    follows = outage.kind == "partition" and beside in outage.nodes
    return replace(outage, nodes=side) if follows and len(side) < len(overlay.nodes) else outage


def _check_names(change: ScenarioEntry, overlay: Overlay) -> None:
    for node in sorted(change.nodes - {*overlay.nodes}):
        ids = [f"`{one}`" for one, label in overlay.graph.nodes(data="label") if label == node]
        hint = f"it is a label; name the id {' or '.join(ids)}" if ids else ""
        raise change.error(
            f"the overlay has no node `{node}`", hint or nearest(node, overlay.nodes)
        )
    if change.verb == "cut" and max(change.nodes) not in overlay.neighbors(min(change.nodes)):
        if COORDINATOR in overlay.nodes:
            raise change.error(
                "workers have links only to their coordinator",
                f"use `split`, which suits every algorithm, or `cut {COORDINATOR} A`",
            )
        raise change.error("the overlay has no such link", "`split` parts any nodes from the rest")
    if change.verb == "split" and len(change.nodes) == len(overlay.nodes):
        raise change.error("no node is left on the other side", "name the nodes of one side")


def _lasting(planned: list[Outage], kinds: tuple[str, ...], nodes: frozenset[str]) -> list[int]:
    """Returns the places of the open outages of these nodes, or of all if `nodes` is empty."""
    return [
        place
        for place, one in enumerate(planned)
        if one.kind in kinds and one.to_s == math.inf and (not nodes or one.nodes == nodes)
    ]


def _end(
    planned: list[Outage], change: ScenarioEntry, kinds: tuple[str, ...], nodes: frozenset[str]
) -> None:
    if not (places := _lasting(planned, kinds, nodes)):
        earlier = "`cut` or `split`" if kinds == _OF_LINKS else "`stop` or `sleep`"
        raise change.error(f"it ends no earlier {earlier}", "name the same nodes as there")
    for place in places:
        planned[place] = replace(planned[place], to_s=change.at_s)

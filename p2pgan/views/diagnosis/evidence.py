"""The facts that a diagnosis rests on, with the times of all nodes on one clock."""

import math
from collections.abc import Iterable
from functools import cached_property, reduce
from statistics import median_low
from typing import Final

from p2pgan.config.sites import DIALS_OUT
from p2pgan.files import natural
from p2pgan.record.history import RunHistory, figure_in
from p2pgan.record.presence import Span
from p2pgan.record.rundir import Log
from p2pgan.record.schema import NodeState
from p2pgan.types import COORDINATOR
from p2pgan.views.algorithms import StoredOverlay, has_partial_views, stored_overlay, traits_of
from p2pgan.views.diagnosis.timings import LoggedPeer, Timings, common, length_s, without
from p2pgan.views.site_names import ids_in
from p2pgan.views.vectors.exchanges import VectorTally

Pair = tuple[str, str]

_NO_CONTACT: Final = LoggedPeer()


def pair_of(one: str, other: str) -> Pair:
    return (one, other) if one <= other else (other, one)


def typical(values: Iterable[float]) -> float:
    """Returns the median of the positive values, or 0 if there are none."""
    return median_low([value for value in values if value > 0] or [0.0])


class Evidence:
    """Who should have taken part in a run, and when each node did."""

    def __init__(
        self,
        log: Log,
        timings: Timings,
        history: RunHistory,
        tally: VectorTally,
        faulted: set[str],
        partial: set[str],
    ) -> None:
        self._log, self.history, self.tally, self.gone = log, history, tally, history.gone
        self.is_virtual, self.is_lockstep = history.clock.is_virtual, history.clock.is_lockstep
        self.presence, self.faulted = history.presence, faulted
        """`faulted` has the nodes that a simulator has stopped or cut off."""
        self.partial = partial
        logged = {name: node for name, node in timings.nodes.items() if name}
        self.nodes = {name: logged[name] for name in logged if name not in partial} or logged
        """The nodes whose own logs are there. Parts of logs count only if none is whole."""
        self.trainers = {name: node for name, node in self.nodes.items() if name != COORDINATOR}
        self._is_connected = timings.is_connected
        self.has_coordinator = traits_of(history.settings.get("algorithm")).has_coordinator
        self.is_timed = bool(figure_in(history.settings, "minutes"))
        exchange = history.settings.get("exchange")
        has_pairs = isinstance(exchange, dict) and exchange.get("draw") == "pairs"
        self.is_paired = has_pairs and not self.has_coordinator
        self.edges = {(edge.sender, edge.receiver): edge for edge in tally.edges()}
        self.round_s = typical(node.round_s for node in self.nodes.values())
        self.training_s = typical(
            node.usual_train_s / max(1, node.usual_rounds) for node in self.trainers.values()
        )
        """The time for which a typical node trains in a round."""
        self.noise_s = 0.0 if self.is_virtual else 1.0
        """The loss of time that any busy machine may cause."""

    def contact(self, node: str, peer: str) -> LoggedPeer:
        times = self.nodes.get(node)
        return times.contacts.get(peer, _NO_CONTACT) if times else _NO_CONTACT

    @cached_property
    def _overlay(self) -> StoredOverlay:
        return stored_overlay(self._log)

    @cached_property
    def callers(self) -> set[str]:
        """The sites that only dial out, as planned."""
        return {site.id for site in self._overlay.nodes if DIALS_OUT in (site.address or "")}

    def lost(self, node: str, peer: str) -> list[Span]:
        """Returns when `node` had lost `peer`, by its log or its account."""
        spans = self.presence.lost.get((node, peer), ())
        is_left_out = node in self.partial and node not in self.nodes
        return [] if is_left_out else self.aligned(node, spans)

    def rests(self, node: str, *states: NodeState) -> list[Span]:
        """Returns when a node was in these states, by default when it was paused or asleep."""
        return self.aligned(node, self.presence.spans(node, *states or ("paused", "asleep")))

    @cached_property
    def planned(self) -> set[Pair]:
        """The links that the overlay provides; none if the run does not keep to its overlay."""
        if self._is_connected:  # a link that was never used cannot be at fault
            return set()
        edges, names = self._overlay.edges, {node: name for name, node in ids_in(self._log).items()}
        ends = [[names.get(end, end) for end in (edge.source, edge.target)] for edge in edges]
        if self.has_coordinator:
            workers = {end for pair in ends for end in pair} - {COORDINATOR}
            return {pair_of(COORDINATOR, worker) for worker in workers}
        contacts = (one for node in self.nodes.values() for one in node.contacts.values())
        is_used = self.edges or self.is_paired or any(one.route for one in contacts)
        is_fixed = not has_partial_views(self.history.settings, len(self.nodes))
        return {pair_of(*pair) for pair in ends} if is_used and is_fixed else set()

    @cached_property
    def pairs(self) -> list[Pair]:
        """All links that were planned or tried."""
        tried = {
            pair_of(name, peer)
            for name, node in self.nodes.items()
            for peer, contact in node.contacts.items()
            if contact.joins or contact.route
        }
        used = {pair_of(*way) for way in self.edges}
        return sorted(pair for pair in self.planned | tried | used if pair[0] != pair[1])

    @cached_property
    def neighbors(self) -> dict[str, list[str]]:
        """The other ends of each node's links, with the nodes in natural order."""
        names = {*self.nodes, *(end for pair in self.pairs for end in pair)}
        neighbors: dict[str, list[str]] = {name: [] for name in sorted(names, key=natural)}
        for one, other in self.pairs:
            neighbors[one].append(other)
            neighbors[other].append(one)
        return neighbors

    @cached_property
    def unlogged(self) -> list[str]:
        """The nodes of which only others tell."""
        return [] if self.is_lockstep else [one for one in self.neighbors if one not in self.nodes]

    # -- time --------------------------------------------------------------------------------------

    @cached_property
    def ahead_s(self) -> dict[str, float]:
        """By how much each node's clock is ahead. Both ends log a handshake at about one moment."""
        ahead_s = dict.fromkeys(self.nodes, 0.0) if self.is_virtual else {}
        for root in self.nodes:
            reached = [] if root in ahead_s else [root]
            ahead_s.setdefault(root, 0.0)
            for name in reached:
                for peer, ours in self.nodes[name].contacts.items():
                    theirs = self.contact(peer, name)
                    if peer not in ahead_s and ours.joins == theirs.joins > 0:
                        ahead_s[peer] = ahead_s[name] + theirs.joined_s - ours.joined_s
                        reached.append(peer)
        return ahead_s

    def aligned(self, node: str, spans: Iterable[Span]) -> list[Span]:
        """Converts spans from a node's clock to the common one."""
        ahead_s = self.ahead_s.get(node, 0.0)
        return [(from_s - ahead_s, to_s - ahead_s) for from_s, to_s in spans]

    @cached_property
    def training(self) -> list[Span]:
        """When any node trained, or waited in vain for one that is known to have been away.

        None did before a resume, or in a pause of the whole run.
        """
        spans = [
            span
            for name, node in self.nodes.items()
            for span in without(
                self.aligned(name, common(node.lives, [node.training])), self._pauses(name)
            )
        ]
        for name, node in self.nodes.items():
            for peer in self.neighbors[name] if node.vain_waits else ():
                away = self.rests(peer, "paused", "asleep", "dead")
                spans += common(self.aligned(name, node.vain_waits), away)
        rests = [self.rests(name, "paused") for name in self.neighbors]
        return without(spans, reduce(common, rests) if rests else ())

    def _pauses(self, name: str) -> list[Span]:
        return self.aligned(name, self.nodes[name].pauses)

    @cached_property
    def extensions_s(self) -> list[float]:
        """When any node that had finished began to train again."""
        nodes = self.nodes.items()
        return [at_s - self.ahead_s[name] for name, node in nodes for at_s in node.extended_s]

    @cached_property
    def duration_s(self) -> float:
        return length_s(self.training)

    def share_of(self, time_s: float) -> float:
        return min(1.0, time_s / self.duration_s) if self.duration_s else 0.0

    def out_of_reach(self, node: str, peer: str) -> list[Span]:
        """Returns when `node` had no connection to `peer`, although it should have had one."""
        contact = self.contact(node, peer)
        is_due = contact.route or pair_of(node, peer) in self.planned
        has_start = node in self.nodes and node not in self.presence.headless
        is_known = contact.joins or (contact.heard_s is None and node in self.history.ends)
        before = [(-math.inf, contact.joined_s)] if is_due and has_start and is_known else []
        ends_together = self.is_paired or self.has_coordinator
        again = contact.awaited if pair_of(node, peer) in self.planned else []
        left = [*contact.departures, (contact.left_s, math.inf)]
        after = left if ends_together and peer not in self.nodes else []
        return self.aligned(node, [*before, *again, *after]) + self.lost(node, peer)

    @cached_property
    def away(self) -> dict[str, list[Span]]:
        """When each node was missing from the training of the others."""
        away = {
            name: self._not_running(name) + self.stalls[name] + self.rests(name)
            for name in self.nodes
        }
        for name in self.unlogged:
            witnesses = [one for one in self.neighbors[name] if one in self.nodes]
            if COORDINATOR in witnesses:  # workers meet each other too seldom to tell
                witnesses = [COORDINATOR]
            watched, seen = [], []
            for witness in witnesses:
                lives = self.aligned(witness, self.nodes[witness].lives)
                watched += lives
                seen += without(lives, self.out_of_reach(witness, name))
            away[name] = without(watched, seen)
            if name in self.presence.accounts:
                away[name] = self._away_by_account(name, away[name])
        return {name: common(away.get(name, ()), self.training) for name in self.neighbors}

    def is_away_at_end(self, name: str) -> bool:
        return any(to_s >= self.training[-1][1] for _, to_s in self.away[name][-1:])

    def _away_by_account(self, name: str, unreached: list[Span]) -> list[Span]:
        """Returns when a site was away by its account, or `unreached` before it and since.

        An account holds only the latest changes, and none from before the loss of a disk.
        """
        away = self.rests(name, "paused", "asleep", "dead", "stopped", "waiting")
        untold = [(-math.inf, from_s) for from_s, _ in self.presence.changes(name)[:1]]
        lost = [span for peer in self.nodes for span in self.lost(peer, name)[-1:]]
        return [*away, *common(unreached, untold), *(span for span in lost if span[1] == math.inf)]

    def _not_running(self, name: str) -> list[Span]:
        node, end = self.nodes[name], self.history.ends.get(name)
        if end is None or name in self.partial:
            return []
        due = figure_in(self.history.settings, "iterations")
        is_done = 0 < due <= node.iterations and not self.extensions_s
        after = self.aligned(name, [(node.seen_s, math.inf)])
        is_over = end or name in self.gone  # the mere end of its log shows nothing
        there = self.aligned(name, node.lives) + ([] if is_over and not is_done else after)
        for from_s in (at_s - self.ahead_s[name] for at_s in node.finished_s):
            # A node that has finished is due again once another one goes on with a longer run.
            later_s = (at_s for at_s in self.extensions_s if at_s > from_s)
            there.append((from_s, min(later_s, default=math.inf)))
        return without(self.training, there)

    @cached_property
    def stalls(self) -> dict[str, list[Span]]:
        """When each node stood still: in its training, or in a wait that no other node explains."""
        stalls = {name: self.aligned(name, node.stalls) for name, node in self.nodes.items()}
        for name, node in self.trainers.items():
            for wait in self.aligned(name, node.long_waits):
                others = [
                    span
                    for peer in self.neighbors[name]
                    if (times := self.nodes.get(peer))
                    for span in self.aligned(peer, times.stalls + times.long_waits)
                ]
                for peer in self.neighbors[name]:
                    others += self.rests(peer, "paused", "asleep", "dead") + self.lost(name, peer)
                is_alone = length_s(common([wait], others)) < length_s([wait]) / 2
                has_no_slow_peer = all(
                    peer in self.nodes and self.nodes[peer].iteration_s < 2 * node.iteration_s
                    for peer in self.neighbors[name]
                )
                if is_alone and has_no_slow_peer:
                    stalls[name].append(wait)
        return stalls

    def trained_s(self, name: str) -> float:
        """Returns for how long a node has trained without standing still."""
        node = self.nodes[name]
        # A daemon's pause interrupts its training, while a simulated one is a part of it.
        rests = self.rests(name) if self.is_virtual else self.rests(name, "asleep")
        rested_s = length_s(common(self.aligned(name, node.rested), rests))
        return max(0.0, node.train_s - length_s(node.stalls) - rested_s)

    def waiting_s(self, name: str) -> float:
        """Returns for how long a node has run without training or scoring."""
        node = self.nodes[name]
        lives = self.aligned(name, node.lives)
        running_s = length_s(without(lives, self.stalls[name] + self.rests(name)))
        return max(0.0, running_s - self.trained_s(name) - node.score_s)

    def together(self, pair: Pair) -> list[Span]:
        """Returns when both ends of a link were training."""
        spans = without(self.training, self.away[pair[0]] + self.away[pair[1]])
        for name in pair:
            if (node := self.nodes.get(name)) and node.round:
                spans = common(spans, self.aligned(name, [(-math.inf, node.last_s)]))
                spans = without(spans, self._pauses(name))
        return spans

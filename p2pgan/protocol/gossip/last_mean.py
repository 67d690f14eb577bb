"""The last step of paired nodes: the exact mean of their networks, in about two transfers each.

The nodes grow a spanning tree over the links that work, by the echo algorithm with extinction. Each
begins a tree of its own, and joins any higher one that a neighbor tells of. Once all its neighbors
are in its tree, a node merges its children's networks and hands the mean to its parent, with the
sum of their weights. The root thus gets the mean of all, and the same bytes travel back.

A node that loses its parent begins a higher tree. Weight that it has handed on stays where it is,
unless that neighbor is gone. A node ends when it has the mean and its neighbors have the same.

`contacts.py` says which neighbors a node talks to, and `shared_work.py` how much each node counts.
With the guard, a node neither joins the tree of a neighbor that is out of line nor merges its
networks, and it checks the mean before it takes it. It still sends such a neighbor the mean.
"""

import math
from collections.abc import Collection, Mapping
from typing import Final

from msgspec.structs import asdict, replace

from p2pgan.protocol.core import Core
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.gossip import shared_work as _shares
from p2pgan.protocol.gossip.contacts import Contacts, precedence
from p2pgan.protocol.gossip.shared_work import ROUND
from p2pgan.protocol.instructions import GuardedJudge, GuardedMix, Mix, Send
from p2pgan.protocol.links.neighborhood import Neighborhood
from p2pgan.protocol.messages import MAX_COUNT, Branch
from p2pgan.protocol.settings import LastStepSettings
from p2pgan.protocol.suspicions import GATE_REASONS
from p2pgan.protocol.vectors.exchanges import Exchanges, Outgoing, Parcel
from p2pgan.record import schema
from p2pgan.record.absences import is_majority
from p2pgan.text.wording import names_text
from p2pgan.types import LEAST_WEIGHT, MOST_WEIGHT

OF_THE_MEAN: Final = ("average", "adopt")
"""The purposes of the networks that travel toward the root of the last mean, and back."""

_ASK_S: Final = 2.0
"""The interval at which a node asks the neighbors that it waits for. They answer at once."""

_REFUSALS_MAX: Final = 3

_NEGLIGIBLE: Final = 0.003
"""Networks that count less against the root's are not sent, since all would wait for them."""


def rounds_to_mean(nodes: float, neighbors: int) -> float:
    """Returns the rounds that explain how far the mean of so many nodes is from one of them."""
    return max(0.0, nodes / (1 + neighbors) - 1)


def _height(branch: Branch) -> tuple[int, int, tuple[int, str]]:
    """Orders trees."""
    return branch.attempt, branch.progress, precedence(branch.root)


def _mean_of(branch: Branch | None) -> tuple[int, str]:
    """Names the mean that a node holds. Of two means, the one of more nodes is greater."""
    return (branch.nodes, branch.root) if branch and branch.state == "done" else (0, "")


class LastMean:
    """One node's part in the last mean. Call `advance` after every event, unless a merge runs."""

    def __init__(
        self,
        core: Core,
        settings: LastStepSettings,
        neighborhood: Neighborhood,
        exchanges: Exchanges,
    ) -> None:
        self._core, self.settings = core, settings
        self._neighborhood, self._exchanges = neighborhood, exchanges
        self._contacts = Contacts(core, neighborhood)
        self._own = self._told = Branch(clock=0, state="training", root=core.us.node)
        self._branches: dict[str, Branch] = {}
        self._heard_s: dict[str, float] = {}
        self._lost_s: dict[str, float] = {}
        self._sent: dict[str, float] = {}
        """When networks were sent to each neighbor that may not have them yet."""
        self._transfer_s = 0.0
        """The time of a transfer on the node's slowest link, in which nothing may be heard."""
        self._refusals: dict[str, int] = {}
        self._is_sound = False
        self._weight, self._progress = 0.0, 0
        """The weight and the progress of the networks that the node holds now."""
        self.lead = 0
        """The progress of the root of the tree in which the node has last summed its branch."""
        self._handed: dict[str, float] = {}
        """The weight that each neighbor has taken."""
        self._began_s = self._asked_s = self._until_s = math.inf
        self.held: Arrival | None = None
        """The mean. It has no data at the root, where it stands for the node's own networks."""
        self.round = 0
        """The rounds of the step that are over. The log counts all of it as one."""
        self.is_over = False
        self._record = _shares.EQUAL
        self._is_weighed = False
        self._composition: _shares.Composition = {core.us.node: 1.0}
        """Whose networks those of the node are the mean of."""
        self._is_guarded = False
        self._left_out: set[str] = set()
        self._candidate: Arrival | None = None
        """A mean that has arrived, and is held once the guard has let it pass."""
        self.judging: Arrival | None = None
        self._held_s, self._round = math.inf, 0

    def count_by(self, record: _shares.Contribution, suspects: Collection[str] | None) -> None:
        """Makes weights follow merged work. `suspects` is `None` in a run without the guard."""
        self._record, self._is_guarded = record, suspects is not None
        self._left_out = {*(suspects or ())}

    def begin(self, trained_s: float, transfer_s: float = 0.0, *, is_sound: bool) -> None:
        """Takes part in the mean. Networks that have diverged are not sound, and have no weight."""
        self._is_sound, self._transfer_s = is_sound, transfer_s
        self._weight, self._progress = float(is_sound), self._record.progress * is_sound
        self._began_s = self._asked_s = self._core.now
        self._until_s = self._began_s + max(self.settings.limit_s, trained_s)
        self._begin_tree(attempt=0)

    def _begin_tree(self, attempt: int) -> None:
        us, progress = self._core.us.node, self._progress
        self._own = Branch(clock=0, state="summing", root=us, attempt=attempt, progress=progress)

    # -- events ------------------------------------------------------------------------------------

    def hear(self, peer: str, branch: Branch, *, answers: bool) -> None:
        """Takes a neighbor's state. A node that is paused or stuck gives no `answers`."""
        if peer not in self._branches or branch.clock > self._branches[peer].clock:
            self._branches[peer] = branch
        self._heard_s[peer] = self._core.now
        self._contacts.hear(peer, branch.reach)
        if branch.asks and answers and peer in self._neighborhood.ready():
            self._tell(peer)

    def welcomed(self, peer: str) -> None:
        self._branches.pop(peer, None)
        self._lost_s.pop(peer, None)
        self._heard_s[peer] = self._core.now

    def lost(self, peer: str) -> None:
        self._sent.pop(peer, None)
        self._weight += self._handed.pop(peer, 0.0)
        if peer in self._heard_s:
            self._lost_s.setdefault(peer, self._core.now)

    def unwanted(self, arrival: Arrival) -> str:
        own = self._own
        if self.is_over or own.state == "training":
            return "finished" if self.is_over else "busy"
        if arrival.purpose == "average":
            return "finished" if own.state == "done" else ""
        is_greater = (arrival.number, arrival.origin) > _mean_of(own)
        is_free = self._candidate is None and self.judging is None
        return "" if is_greater and is_free and arrival.peer == own.parent else "late"

    def keep(self, arrival: Arrival, round: int) -> None:
        self._round = round
        if arrival.purpose == "average":
            self._exchanges.keep(arrival)
        elif self._is_guarded:
            self._candidate = arrival
        else:
            self._take_mean(arrival)

    def judged(self, score: float) -> None:
        """Takes the guard's answer on a mean, which is 0 if that is in line."""
        mean, self.judging = self.judging, None
        assert mean is not None
        if score:
            self._exchanges.discard((mean,), "out_of_line")
            self._leave_out(mean.peer)
        else:
            self._take_mean(mean)

    def failed_gate(self, peer: str, reason: str) -> None:
        if self._is_guarded and reason in GATE_REASONS:
            self._leave_out(peer)

    def _leave_out(self, peer: str) -> None:
        self._left_out.add(peer)
        if self.held is not None and self._own.parent == peer:
            self._own = replace(self._own, parent="")

    def _take_mean(self, mean: Arrival) -> None:
        """Lets the mean stand for the node's networks, which it replaces at the end."""
        self._exchanges.mixed(mean, weight=1.0, round=self._round)
        self._hold(mean)

    def _hold(self, mean: Arrival) -> None:
        self.held, self._held_s = mean, self._core.now
        self._own = Branch(clock=0, state="done", root=mean.origin, nodes=mean.number)
        self._sent.clear()

    def answered(self, out: Outgoing, reason: str) -> None:
        """Takes a neighbor's answer to networks; an empty `reason` says that it has them."""
        if reason in ("norm", "not_finite"):
            self._refusals[out.peer] = self._refusals.get(out.peer, 0) + 1
            self._sent.pop(out.peer, None)
        elif not reason and out.purpose == "average" and self.held is None:
            self._handed[out.peer] = self._handed.get(out.peer, 0.0) + self._weight
            self._weight = 0.0
            self._sent.pop(out.peer, None)

    # -- the step ----------------------------------------------------------------------------------

    def advance(self, round: int) -> Mix | None:
        """Does what has become possible, and returns any merge that must come before the rest."""
        if self._candidate is not None:
            self.judging, self._candidate = self._candidate, None
            apart = self._apart(self.judging.number)
            self._core.emit(GuardedJudge(arrival=self.judging, apart=apart))
            return None
        if self._contacts.widen(self._present()):
            self._asked_s = -math.inf
        peers = {peer: self._branches.get(peer) for peer in self._present()}
        if self.held is None:
            peers = {peer: one for peer, one in peers.items() if not self._is_minority(one)}
        greatest = max(map(_mean_of, peers.values()), default=(0, ""))
        if greatest > _mean_of(self._own):
            holders = [peer for peer, branch in peers.items() if _mean_of(branch) == greatest]
            if self._own.parent not in holders:
                self._own = replace(self._own, parent=holders[0])
        elif self.held is None:
            self._join_highest_tree(peers)
            if mix := self._sum(peers, round):
                return mix
        if self.held is not None:
            self._spread(self.held, peers, round)
        self.is_over |= self._core.now >= self._until_s
        self._keep_in_touch()
        return None

    def _is_minority(self, branch: Branch | None) -> bool:
        """Returns whether a neighbor holds the mean of another tree, with at most half the nodes.

        Such a mean is made behind a partition. It must not replace the networks of nodes that may
        still make the mean of a majority.
        """
        nodes, root = _mean_of(branch)
        return bool(nodes) and root != self._own.root and not is_majority(nodes, len(self._members))

    def _present(self) -> list[str]:
        """Returns the connected neighbors that answer, and with which networks are exchanged."""
        since_s, present = self._core.now - self.settings.silence_s - self._transfer_s, []
        for peer in self._contacts.ready():
            if peer in self._left_out:
                continue
            branch = self._branches.get(peer)
            heard_s = max(self._heard_s.get(peer, 0.0), self._began_s, self._contacts.since_s(peer))
            is_silent = heard_s < since_s and not self._exchanges.is_moving(peer)
            is_late = branch is not None and branch.state == "training" and not self.settings.wait_s
            if not (is_silent or is_late) and self._refusals.get(peer, 0) < _REFUSALS_MAX:
                present.append(peer)
        return present

    def _join_highest_tree(self, peers: Mapping[str, Branch | None]) -> None:
        own = self._own
        trees = {peer: one for peer, one in peers.items() if one and one.state != "training"}
        highest = max(
            trees, key=lambda peer: (_height(trees[peer]), peer == trees[peer].root), default=""
        )
        if highest and _height(trees[highest]) > _height(own):
            tree = trees[highest]
            if tree.root == self._core.us.node:  # it is left from before this node's restart
                self._begin_tree(min(tree.attempt + 1, MAX_COUNT))
            else:
                self._own = replace(tree, state="summing", parent=highest, nodes=0)
        elif own.parent and not (own.parent in trees and self._is_in_tree(trees[own.parent])):
            self._begin_tree(min(own.attempt + 1, MAX_COUNT))

    def _is_in_tree(self, branch: Branch | None) -> bool:
        if branch is None or branch.state == "training":
            return False
        return _height(branch) == _height(self._own)

    def _sum(self, peers: Mapping[str, Branch | None], round: int) -> Mix | None:
        us, parent = self._core.us.node, self._own.parent
        self._weight += sum(map(self._handed.pop, sorted(self._handed.keys() - peers.keys())))
        if any(map(self._is_sending, self._sent)):
            return None
        children = [branch for branch in peers.values() if branch and branch.parent == us]
        is_whole = all(map(self._is_in_tree, peers.values())) and not self._expects_a_return()
        if not is_whole or any(child.state != "summed" for child in children):
            return None
        self._weigh(peers)
        arrivals = self._exchanges.take("average")
        unwanted = tuple(one for one in arrivals if one.peer in self._left_out)
        self._exchanges.discard(unwanted, "out_of_line")
        if arrivals := tuple(one for one in arrivals if one.peer not in self._left_out):
            return self._merge(arrivals)
        nodes = min(self._is_sound + sum(child.nodes for child in children), len(self._members))
        shares = _shares.listed(self._composition)
        if not parent:
            (nets,) = self.settings.bundles
            own = Arrival(peer=us, exchange="", nets=nets, round=round, data=b"", purpose="adopt")
            self._hold(replace(own, origin=us, number=nodes, shares=shares))
        elif self._weight > _NEGLIGIBLE:
            weight = min(max(self._weight, LEAST_WEIGHT), MOST_WEIGHT)
            parcel = Parcel(purpose="average", weight=weight, number=self._progress, shares=shares)
            self._send(parent, parcel, round)
        else:
            self._own = replace(self._own, state="summed", nodes=nodes)
        return None

    def _weigh(self, peers: Mapping[str, Branch | None]) -> None:
        """Settles the node's own weight, once its neighbors have ended their training."""
        if not self._is_weighed:
            self.lead, self._is_weighed = self._lead_among(peers), True
            self._weight *= self._record.weight(self.lead)

    def _lead_among(self, peers: Mapping[str, Branch | None]) -> int:
        claims = (branch.own_progress for branch in peers.values() if branch)
        return self._record.lead([claim for claim in claims if isinstance(claim, int)])

    @property
    def _members(self) -> set[str]:
        core = self._core
        joined = core.view.neighbors if core.view else ()
        return {*self.settings.around, *joined, *self._neighborhood.links, core.us.node}

    def _apart(self, nodes: float) -> float:
        """Returns the rounds that explain how far the mean of so many nodes is from this one."""
        lead = self._lead_among({peer: self._branches.get(peer) for peer in self._present()})
        spread = rounds_to_mean(min(nodes, len(self._members)), len(self._neighborhood.ready()))
        return abs(lead - self._progress) / ROUND + spread

    def _merge(self, arrivals: tuple[Arrival, ...]) -> Mix:
        members, own = self._members, self._composition if self._weight else ()
        counted = {*own, *(one.peer for one in arrivals)}
        weights = tuple(
            max(_shares.credible_weight(one, members, counted), LEAST_WEIGHT) for one in arrivals
        )
        mix = Mix(arrivals=arrivals, own=self._weight, weights=weights)
        if not self._is_guarded:
            return mix
        apart = (
            self._apart(w) + self._lag(one, w) for one, w in zip(arrivals, weights, strict=True)
        )
        return GuardedMix(**asdict(mix), apart=tuple(apart))

    def _lag(self, arrival: Arrival, weight: float) -> float:
        """Returns the rounds by which a child is behind, as far as its weight admits that."""
        lag = max(0, self.lead - arrival.number)
        return min(lag, _shares.lag_max(weight, self.lead)) / ROUND

    def merged(self, mix: Mix, shares: Mapping[str, float], out_of_line: Collection[str]) -> None:
        """Takes the result of the merge that `advance` has asked for."""
        for arrival, weight in zip(mix.arrivals, mix.weights, strict=True):
            if arrival.exchange in out_of_line:
                self._leave_out(arrival.peer)
            else:
                self._weight += weight
        members, used = self._members, [shares[one.exchange] for one in mix.arrivals]
        parts = [self._composition, *(_shares.composition_of(one, members) for one in mix.arrivals)]
        kept = 1 - sum(used) if mix.own or not any(used) else 0.0
        self._composition = _shares.blend(parts, [kept, *used])

    def _expects_a_return(self) -> bool:
        """Returns whether the node still waits for a lost neighbor that is not known to be dead."""
        links, since_s = self._neighborhood.links, self._core.now - self.settings.wait_s
        recent = (
            peer for peer, lost_s in self._lost_s.items() if max(lost_s, self._began_s) > since_s
        )
        awaited = (peer for peer in recent if peer not in self._left_out)
        return any(peer in links and not links[peer].is_settled for peer in awaited)

    def _spread(self, mean: Arrival, peers: Mapping[str, Branch | None], round: int) -> None:
        own = _mean_of(self._own)
        parcel = Parcel(purpose="adopt", origin=mean.origin, number=mean.number, data=mean.data)
        parcel = replace(parcel, shares=mean.shares)
        if (
            self._core.now < self._held_s + self.settings.silence_s
        ):  # those left out get the mean too
            ready = self._left_out.intersection(self._contacts.ready())
            behind = [peer for peer in sorted(ready) if _mean_of(self._branches.get(peer)) < own]
            peers = {**peers, **{peer: self._branches.get(peer) for peer in behind}}
        for peer, branch in peers.items():
            is_child = branch is not None and branch.parent == self._core.us.node
            if is_child and _mean_of(branch) < own and not self._is_sending(peer):
                self._send(peer, parcel, round)
        agree = all(_mean_of(branch) == own for branch in peers.values())
        self.is_over = agree and not self._expects_a_return()

    def _is_sending(self, peer: str) -> bool:
        if peer not in self._sent:
            return False
        return self._exchanges.is_moving(peer, self._sent[peer] + self._transfer_s)

    def _send(self, peer: str, parcel: Parcel, round: int) -> None:
        (nets,) = self.settings.bundles
        self._exchanges.send(peer, nets, round=round, parcel=parcel)
        self._sent[peer] = self._core.now

    def _keep_in_touch(self) -> None:
        """Tells the neighbors of any change, and now and then asks for their state."""
        now, is_changed = self._core.now, self._own != self._told
        is_due = now >= self._asked_s + _ASK_S
        if is_changed or is_due:
            for peer in self._contacts.ready():
                self._tell(peer, asks=is_due or peer not in self._branches)
        self._told, self._asked_s = self._own, now if is_due else self._asked_s

    def _tell(self, peer: str, *, asks: bool = False) -> None:
        message = replace(self._own, clock=self._core.tick(), asks=asks, reach=self._contacts.reach)
        if message.state != "training":
            message = replace(message, own_progress=self._record.progress)
        self._core.emit(Send(peer=peer, message=message))

    # -- the end -----------------------------------------------------------------------------------

    def end(self) -> None:
        self.is_over, self.round = True, 1

    @property
    def participants(self) -> int:
        """The number of nodes whose networks are in the mean that this node holds."""
        return _mean_of(self._own)[0]

    @property
    def in_mean(self) -> set[str]:
        """The nodes that have a share in that mean; none in a run too large to list them."""
        return {node for node, _ in self.held.shares} if self.held is not None else set()

    @property
    def left_out(self) -> set[str]:
        """The neighbors that this node keeps out, if the mean's shares can confirm that."""
        return self._left_out if self._left_out and _shares.is_listable(self._members) else set()

    def let_go(self) -> None:
        unjudged = (self._candidate, self.judging)
        self._exchanges.discard(tuple(mean for mean in unjudged if mean is not None), "finished")
        self.held = self._candidate = self.judging = None

    @property
    def failure(self) -> str:
        """Why the node has ended without the mean that its neighbors have; empty if it has not."""
        if self._own.state != "done":
            return "the last step has failed: the nodes did not finish their mean in time"
        links = (one for one in self._neighborhood.links.values() if one.peer not in self._left_out)
        living = (self._branches.get(link.peer) for link in links if link.is_ready or link.left)
        if any(_mean_of(branch) > _mean_of(self._own) for branch in living):
            return "the last step has failed: the other nodes' mean did not reach this node"
        known = self._neighborhood.links
        apart = [
            peer
            for peer in self._heard_s
            if not (peer in known and known[peer].left) and not self._confirms(peer)
        ]
        if apart and not is_majority(self._own.nodes, self._own.nodes + len(apart)):
            return f"the last step has failed: the mean lacks {names_text(apart)}"
        return ""

    def _confirms(self, peer: str) -> bool:
        is_alike = _mean_of(self._branches.get(peer)) == _mean_of(self._own)
        return is_alike or self._contacts.is_left_to_hubs(peer)

    def record(self) -> None:
        """Logs which mean the node holds, and the neighbors that have not confirmed it."""
        own, links = _mean_of(self._own), self._neighborhood.links
        attached = (peer for peer, link in links.items() if link.is_attached)
        peers = sorted({*self._core.settings.neighbors, *attached, *self._lost_s})
        unconfirmed = [peer for peer in peers if not self._confirms(peer)]
        if self.held is not None:
            body = schema.Averaged(
                nodes=own[0],
                origin=own[1],
                unconfirmed=unconfirmed or None,
                shares=dict(self.held.shares) or None,
                left_out=sorted(self._left_out) or None,
            )
            self._core.log(body)

    def waits_for(self) -> list[str]:
        """Returns the neighbors that lag behind this node in the step, or else its parent."""
        own, us = self._own, self._core.us.node
        peers = {peer: self._branches.get(peer) for peer in self._present()}
        if own.state == "done":
            behind = [peer for peer, one in peers.items() if _mean_of(one) != _mean_of(own)]
        else:
            outside = [peer for peer, one in peers.items() if not self._is_in_tree(one)]
            children = {peer: one for peer, one in peers.items() if one and one.parent == us}
            behind = outside or [peer for peer, one in children.items() if one.state != "summed"]
        return behind or ([own.parent] if own.parent else [*self._lost_s])

    def held_bytes(self) -> int:
        means = self.held, self._candidate, self.judging
        return sum(len(mean.data) for mean in means if mean is not None)

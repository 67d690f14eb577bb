"""Lockstep exchanges that are more than one product `W X`, and the log records of all exchanges.

The rules are those of the daemons (`p2pgan.mixing.robust`, `p2pgan.mixing.attacks`). But an
attacker here knows the vectors of all nodes, the worst case; a real one knows those it has
received.

Shape letters: N nodes, O nodes of one rank, E values of a network as it is exchanged.
"""

import math
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import product
from typing import Any, ClassVar

import numpy as np
import torch
from scipy.sparse import csr_array
from torch import Tensor

from p2pgan.compression.formats import WORD_BYTES
from p2pgan.compression.sparse import Copies
from p2pgan.config.robust import AIMED
from p2pgan.devices import to_device
from p2pgan.gan import judges as judges_module
from p2pgan.gan.size_table import counts_guarded
from p2pgan.mixing import attacks
from p2pgan.mixing.averaging import DIFFERENCE_SHARE, Incoming, MixingMatrix, arrival_weight
from p2pgan.mixing.own import Exchange
from p2pgan.mixing.own_calls import Came, OwnState
from p2pgan.mixing.peer_selection import Arrivals, in_turns
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.merging import Details, MergeNotes, mixer_of, without_negative_moments
from p2pgan.record import schema
from p2pgan.seeds import EVERYONE, stream
from p2pgan.sim.parallel.ranks import RankNodes
from p2pgan.types import COORDINATOR, NETS, Net


class Attackers:
    """Forges the network weights that a simulation's malicious nodes send, to test defenses."""

    STATE: ClassVar = {"rngs": "_rngs"}

    def __init__(self, plan: LoadedPlan) -> None:
        nodes, seed = plan.nodes, plan.config.seed
        self._attack = plan.config.attack
        self._rngs = {
            index: stream(seed, node, "attack")
            for index, node in enumerate(nodes)
            if node in plan.attackers
        }
        self._honest = [index for index in range(len(nodes)) if index not in self._rngs]

    def __len__(self) -> int:
        return len(self._rngs)

    def without(self, vectors_NE: Tensor) -> Tensor:
        """Returns `vectors_NE`, which has one row per node, without the attackers' rows."""
        return vectors_NE[self._honest]

    def crowd(self, net: Net, vectors_NE: Tensor) -> attacks.Crowd | None:
        """Returns the mean and standard deviation of the honest nodes' weights for network `net`.

        `vectors_NE` has one row per node. The result is `None` if the attack does not need them.
        """
        is_needed = self._rngs and self._attack.kind in AIMED and net in self._attack.poisoned
        return attacks.Crowd.of(self.without(vectors_NE)) if is_needed else None

    def sent(
        self,
        net: Net,
        sender: int,
        receiver_E: Tensor | None,
        own_E: Tensor,
        crowd: attacks.Crowd | None,
    ) -> Tensor:
        """Returns the weights that node `sender` sends: `own_E` if it is honest, else a forgery.

        Some attacks use `receiver_E`, the receiver's weights, and `crowd`, statistics of the honest
        nodes' weights.
        """
        if sender not in self._rngs or net not in self._attack.poisoned:
            return own_E
        return attacks.forged(self._attack, own_E, self._rngs[sender], receiver_E, crowd)

    def swap(self, net: Net, vectors_NE: Tensor, sources: Sequence[int]) -> None:
        """Replaces, in place, the rows of attackers that swap networks with forged weights.

        `vectors_NE` has one row per node, and node `i` is about to receive row `sources[i]`.
        """
        crowd = self.crowd(net, vectors_NE)
        forgeries = {
            source: self.sent(net, source, vectors_NE[receiver], vectors_NE[source], crowd)
            for receiver, source in enumerate(sources)
            if source != receiver and source in self._rngs
        }
        for source, given_E in forgeries.items():
            vectors_NE[source] = given_E

    def poison(self, net: Net, vectors_NE: Tensor) -> None:
        """Replaces the attackers' rows of `vectors_NE` with forged updates for the coordinator."""
        crowd = self.crowd(net, vectors_NE)
        for index in self._rngs:
            vectors_NE[index] = self.sent(net, index, None, vectors_NE[index], crowd)


class OwnStates:
    """The memories and the latest losses of all nodes, for a user's draw and mixer."""

    STATE: ClassVar = {"of_draws": "_of_draws"}

    def __init__(self, plan: LoadedPlan) -> None:
        self.of_mixers: dict[tuple[Net, int], dict[str, Any]] = {}
        """The memories by network and node. `NodewiseExchange` saves them."""
        self._of_draws: dict[tuple[Net, int], dict[str, Any]] = {}
        """The memories of an algorithm that has no mixer."""
        self._memories = self.of_mixers if plan.algorithm.has_own_mixer else self._of_draws
        self.losses_N2 = np.full((len(plan.nodes), len(NETS)), np.nan)

    def of(self, node: int) -> OwnState:
        memories = {net: self._memories.setdefault((net, node), {}) for net in NETS}
        return OwnState(memories, dict(zip(NETS, self.losses_N2[node].tolist(), strict=True)))


class NodewiseExchange:
    """Merges received networks one node at a time, when one matrix product cannot do it.

    That is the case with attackers, robust rules, sparse compression or a custom merge function.
    """

    STATE: ClassVar = {
        "attackers": "_attackers",
        "senders": "_senders",
        "mixers": "_mixers",
        "memories": "_memories",
        "copies": "_copies",
    }

    def __init__(
        self, plan: LoadedPlan, exchanged: Mapping[Net, Tensor], own_states: OwnStates
    ) -> None:
        """Takes the untrained weights in `exchanged`: a matrix per network, with a row per node.

        `mix` later changes these matrices in place.
        """
        self._networks, self._exchanged = plan.model.networks, exchanged
        self._attackers = Attackers(plan)
        self._senders = {net: plan.sender(net) for net in NETS}
        self._plan = plan
        self._mixers = {
            net: [
                mixer_of(plan.config, net, own_E, partial(self._merit, net, node))
                for node, own_E in enumerate(vectors_NE)
            ]
            for net, vectors_NE in exchanged.items()
        }
        self._own_states, self._memories = own_states, own_states.of_mixers
        self._copies: dict[tuple[Sequence[Net], int], Copies] | None = None
        if plan.sparse:
            bundles, nodes = plan.algorithm.bundles, range(len(plan.nodes))
            self._copies = {(nets, i): plan.copies(nets) for nets in bundles for i in nodes}
        self.sizes: dict[Sequence[Net], dict[tuple[str, str], int]] = {}
        """Bytes of the last sparse or custom messages, by group, sender and receiver."""
        self._values: dict[tuple[Net, int], Mapping[str, float]] = {}
        """The numbers in the last custom messages, by network and sender."""
        self.details: dict[Sequence[Net], dict[tuple[str, str], Details]] = {}
        """Further log fields of the last messages, by group, sender and receiver."""

    def _sparse(self, nets: Sequence[Net], sender: int, receiver: int) -> Mapping[Net, Tensor]:
        """Simulates a sparsely compressed message with the networks `nets` from one node to
        another.

        Records its size, and returns the weights that the receiver reconstructs from it.
        """
        assert self._copies is not None
        source, target = self._copies[nets, sender], self._copies[nets, receiver]
        ids = self._plan.nodes
        data = source.encode(ids[receiver], [self._exchanged[net][sender] for net in nets])
        self.sizes[nets][ids[sender], ids[receiver]] = len(data)
        message = target.decode(ids[sender], data)
        source.answered(ids[receiver], message.id, is_kept=target.keep(ids[sender], message))
        nearest = message.nearest([self._exchanged[net][receiver] for net in nets])
        return {net: one.to(self._exchanged[net]) for net, one in zip(nets, nearest, strict=True)}

    def _at(self, net: Net, node: int, round_: int) -> Exchange:
        exchange, id_ = self._plan.own_exchange, self._plan.nodes[node]
        first, state = exchange.first, self._own_states.of(node)
        return exchange.at(id_, round_, (net,), first[id_], first, state)

    def _own_mix(
        self, net: Net, node: int, round_: int, incoming: Mapping[int, Incoming], own: float
    ) -> list[float]:
        ids, merit = self._plan.nodes, partial(self._merit, net, node)
        came = [
            Came(ids[j], round_, one, self._values.get((net, j), {})) for j, one in incoming.items()
        ]
        own_E = self._exchanged[net][node]
        return self._plan.own_exchange.mix(self._at(net, node, round_), own_E, came, own, merit)

    def _custom(
        self, nets: Sequence[Net], senders: Sequence[Sequence[int]], round_: int
    ) -> dict[Net, list[dict[int, Tensor]]]:
        """Returns what each node reads in a user's messages, and notes their sizes."""
        custom, ids, own = self._plan.own_messages, self._plan.nodes, self._exchanged
        assert custom is not None
        drawn = {j for sources in senders for j in sources}
        sending = sorted(drawn) if self._plan.algorithm.has_own_draw else range(len(ids))
        data = {
            j: custom.write([(self._at(n, j, round_), own[n][j]) for n in nets]) for j in sending
        }
        messages: dict[Net, list[dict[int, Tensor]]] = {net: [{} for _ in ids] for net in nets}
        for (node, sources), net in product(enumerate(senders), nets):
            for j in sources:
                self.sizes[nets][ids[j], ids[node]] = len(data[j])
                read = custom.received(net, data[j], own[net][node])
                messages[net][node][j], self._values[net, j] = read
        return messages

    def _merit(self, net: Net, node: int, vector_E: Tensor) -> float:
        plan = self._plan
        own = {other: vectors_NE[node] for other, vectors_NE in self._exchanged.items()}
        return plan.merit(net, vector_E, own, plan.nodes[node])

    def _messages(
        self, nets: Sequence[Net], senders: Sequence[Sequence[int]], round_: int | None
    ) -> dict[Net, list[dict[int, Tensor]]]:
        """Returns what each node receives from each of its `senders`: encoded, or forged."""
        self.sizes[nets] = {}
        if self._plan.own_messages and round_ is not None:
            return self._custom(nets, senders, round_)
        if self._copies is not None and round_ is not None:
            sparse = [
                {source: self._sparse(nets, source, node) for source in sources}
                for node, sources in enumerate(senders)
            ]
            return {
                net: [{j: one[net] for j, one in came.items()} for came in sparse] for net in nets
            }
        messages = {}
        for net in nets:
            sent_NE = self._exchanged[net].clone()
            self._senders[net].round_(sent_NE, {j for sources in senders for j in sources})
            crowd = self._attackers.crowd(net, sent_NE)
            messages[net] = [
                {j: self._attackers.sent(net, j, sent_NE[node], sent_NE[j], crowd) for j in sources}
                for node, sources in enumerate(senders)
            ]
        return messages

    def mix(
        self,
        nets: Sequence[Net],
        rows: MixingMatrix,
        round_: int | None = None,
        limited: Callable[[Mapping[Net, Sequence[Mapping[int, Tensor]]]], MixingMatrix]
        | None = None,
    ) -> MixingMatrix:
        """Merges into every node the networks `nets` that it receives, in place.

        Args:
            rows: the mixing matrix of a plain average, which says who sends to whom.
            round_: the round, passed to a custom merge function; `None` when averaging after
                training.
            limited: returns the matrix that the guards allow, given what each node
                has received.
        Returns:
            The mixing matrix with the shares that were actually used. If two networks were merged,
                a sender's entry is the smaller of its two shares.
        """
        heard = [_row(rows, node) for node in range(len(rows.row_of_N))]
        ids, notes = self._plan.nodes, [MergeNotes() for _ in heard]
        senders = [sources.tolist() for sources, _, _ in heard]
        messages = self._messages(nets, senders, round_)
        if limited is not None:
            rows = limited(messages)
            heard = [_row(rows, node) for node in range(len(heard))]
        for net in nets:
            for node, (sources, weights, own) in enumerate(heard):
                if not len(sources):
                    continue
                own_E = self._exchanged[net][node]
                incoming = {
                    j: Incoming(messages[net][node][j], weight)
                    for j, weight in zip(sources.tolist(), weights.tolist(), strict=True)
                }
                sent = {ids[j]: one.vector_P for j, one in incoming.items()}
                with counts_guarded(self._plan.size_table, net, own_E, sent):
                    if round_ is not None and self._plan.algorithm.has_own_mixer:
                        used = self._own_mix(net, node, round_, incoming, own)
                    else:
                        used = self._mixers[net][node](own_E, [*incoming.values()], own)
                without_negative_moments(own_E, self._networks[net])
                notes[node].add(net, [*sent], used)
        self.details[nets] = {
            (sender, receiver): details
            for receiver, noted in zip(ids, notes, strict=True)
            for sender, details in noted.details().items()
        }
        given = [np.array([*noted.weights().values()]) for noted in notes]
        columns = [np.r_[sources, node] for node, (sources, _, _) in enumerate(heard)]
        values = [np.append(used, 1 - used.sum()) for used in given]
        starts = np.cumsum([0, *map(len, columns)])
        shape = (len(heard), len(heard))
        w_NN = csr_array((np.concatenate(values), np.concatenate(columns), starts), shape=shape)
        return MixingMatrix(w_NN, np.arange(len(heard)))


def _row(rows: MixingMatrix, node: int) -> tuple[np.ndarray, np.ndarray, float]:
    """Returns from the mixing matrix a node's senders, their shares, and the node's own share."""
    w_MN, row_of_N = rows
    row = slice(*w_MN.indptr[row_of_N[node] : row_of_N[node] + 2])
    columns, weights = w_MN.indices[row], w_MN.data[row]
    is_own = columns == node
    return columns[~is_own], weights[~is_own], float(weights[is_own].sum())


class LossyExchange:
    """Averages networks as if they had been sent with lossy compression.

    Each node averages its own exact weights with the compressed weights of its senders.
    """

    STATE: ClassVar = {"senders": "_senders"}

    def __init__(self, plan: LoadedPlan, shares: RankNodes) -> None:
        self._rank, self._networks = shares, plan.model.networks
        self._senders = {net: plan.sender(net) for net in NETS}
        self._buffers: dict[Net, Tensor] = {}

    @torch.no_grad()
    def mix(
        self, net: Net, w: MixingMatrix, vectors_OE: Tensor, arrivals: Arrivals | None = None
    ) -> None:
        """Averages network `net` across nodes in place, compressing what they send each other.

        Args:
            w: the mixing matrix of all nodes.
            vectors_OE: the weights of this process's nodes, one row each.
            arrivals: each node's senders; `None` if all nodes send.
        """
        sender = self._senders[net]
        if sender.codec.is_exact:
            self._rank.mix(w, vectors_OE)
            return
        own = np.arange(self._rank.own.start, self._rank.own.stop)
        kept_O = torch.from_numpy(np.asarray(w.w_MN[w.row_of_N[own], own])).to(vectors_OE.dtype)
        kept_O1 = to_device(kept_O, vectors_OE.device)[:, None]
        error_OE = self._buffer(net, vectors_OE)
        error_OE.copy_(vectors_OE)
        sender.round_(vectors_OE, self._sending_rows(arrivals) if sender.has_feedback else None)
        error_OE.sub_(vectors_OE).mul_(kept_O1)
        if not kept_O.all():  # NaN * 0 would keep a diverged network that leaves
            error_OE.masked_fill_(kept_O1 == 0, 0.0)
        self._rank.mix(w, vectors_OE)
        vectors_OE += error_OE
        without_negative_moments(vectors_OE, self._networks[net])

    def _buffer(self, net: Net, vectors_OE: Tensor) -> Tensor:
        """Returns a reused buffer for rounding errors. Allocating is slower than the rounding."""
        if net not in self._buffers:
            self._buffers[net] = torch.empty_like(vectors_OE)
        return self._buffers[net]

    def _sending_rows(self, arrivals: Arrivals | None) -> Sequence[int] | None:
        """Returns the local row indices of this process's nodes that send in this round.

        `arrivals` lists each node's senders. If it is `None`, all send, and the result is `None`.
        """
        if arrivals is None:
            return None
        own = self._rank.own
        heard = {source for sources in arrivals for source in sources}
        return [index - own.start for index in heard if index in own]


Entry = tuple[str, schema.Body]
"""A node's id and its record."""


class ExchangeLog:
    """Builds the log records for the networks that simulated nodes send each other in one round.

    Args:
        nodes: the ids of all nodes.
        round_: the round, counted from 1.
        nets: the networks that are sent together in one message.
        size: the size of such a message in bytes.
        purpose: why they are sent, as the log states it; `None` for ordinary averaging.
    """

    def __init__(
        self,
        nodes: Sequence[str],
        round_: int,
        nets: Sequence[Net],
        size: int,
        purpose: str | None = None,
    ) -> None:
        self._nodes = nodes
        self._round = round_
        self.nets, self._purpose = tuple(nets), purpose
        self.bytes = size
        self.sizes: Mapping[tuple[str, str], int] = {}
        """The sizes of the messages that differ from `bytes`, by sender and receiver."""
        self.details: Mapping[tuple[str, str], Mapping[str, Any]] = {}
        """Further fields of the records of merged messages, by sender and receiver."""
        self.messages = self.total_bytes = 0

    def between_nodes(
        self, arrivals: Arrivals, rows: MixingMatrix | None = None
    ) -> Iterator[Entry]:
        """Yields a "sent", a "received" and a "mixed" log record for every message between peers.

        `arrivals[i]` lists the nodes that send to node `i`. The logged averaging shares come from
        the mixing matrix `rows`; without it, they are uniform.
        """
        for receiver, sources in enumerate(arrivals):
            row = dict(_shares(rows, receiver)) if rows is not None else {}
            for source in sources:
                weight = row.get(source, 0.0) if row else arrival_weight(len(sources))
                yield from self._passage(self._nodes[source], self._nodes[receiver], weight)

    def between_pairs(self, arrivals: Arrivals) -> Iterator[Entry]:
        """Yields the log records of pairwise averaging, in which two nodes send to each other.

        `arrivals[i]` holds node `i`'s partner, if it has one.
        """
        for one, partners in enumerate(arrivals):
            for other in partners:
                if one < other:
                    first, second = self._nodes[one], self._nodes[other]
                    yield from self._passage(first, second, DIFFERENCE_SHARE, "pair")
                    yield from self._passage(second, first, DIFFERENCE_SHARE, "answer")

    def between_partners(self, sources: Sequence[int], weight: float) -> Iterator[Entry]:
        """Yields the log records of a swap, in which node `i` gets node `sources[i]`'s network.

        `weight` is the received network's share in the result. A node that is its own source does
        not swap.
        """
        for receiver, source in enumerate(sources):
            if source != receiver:
                yield from self._passage(self._nodes[source], self._nodes[receiver], weight, "swap")

    def through_coordinator(self, weights: Mapping[int, float] | None = None) -> Iterator[Entry]:
        """Yields the log records of a federated round: updates go up, and the model comes down.

        If all workers take part, they are logged as receiving the model at the end of the round.
        Otherwise the selected ones are logged as receiving it at the start.

        Args:
            weights: each selected worker's share in the mean, by node index; `None` if all take
                part equally.
        """
        if weights is None:
            weights = dict.fromkeys(range(len(self._nodes)), 1 / len(self._nodes))
        if len(weights) < len(self._nodes):
            yield from self._from_coordinator(weights)
        for index, weight in weights.items():
            yield from self._passage(self._nodes[index], COORDINATOR, weight)
        if len(weights) == len(self._nodes):
            yield from self._from_coordinator(weights)

    def _from_coordinator(self, receivers: Iterable[int]) -> Iterator[Entry]:
        for index in receivers:
            yield from self._passage(COORDINATOR, self._nodes[index], 1.0)

    def judged(self, source: int, receiver: int, score: float) -> Iterator[Entry]:
        """Yields the log records of `source` sending networks that `receiver` scores."""
        sender, receiver_id = self._nodes[source], self._nodes[receiver]
        fields = yield from self._arrival(sender, receiver_id, "judge")
        yield receiver_id, schema.VectorJudged(peer=sender, score=score, **fields)

    def adopted(self, source: int, receiver: int) -> Iterator[Entry]:
        """Yields the log records of `source` sending networks that replace those of `receiver`."""
        yield from self._passage(self._nodes[source], self._nodes[receiver], 1.0, "adopt")

    def moved(self, sender: str, receiver: str) -> Iterator[Entry]:
        """Yields the records of a discriminator that moves to another worker."""
        yield from self._passage(sender, receiver, 1.0, "move")

    def dropped(self, source: int, receiver: int, reason: str, purpose: str) -> Iterator[Entry]:
        """Yields the log records of `source` sending networks that `receiver` discards."""
        sender, receiver_id = self._nodes[source], self._nodes[receiver]
        fields = yield from self._arrival(sender, receiver_id, purpose)
        yield receiver_id, schema.VectorDropped(peer=sender, reason=reason, **fields)

    def _passage(
        self, sender: str, receiver: str, weight: float, purpose: str | None = None
    ) -> Iterator[Entry]:
        fields = yield from self._arrival(sender, receiver, purpose)
        fields["weight"] = None if math.isnan(weight) else weight
        fields |= self.details.get((sender, receiver), {})
        yield receiver, schema.VectorMixed(peer=sender, staleness_rounds=0, **fields)

    def _arrival(
        self, sender: str, receiver: str, purpose: str | None = None
    ) -> Generator[Entry, None, dict[str, Any]]:
        """Counts one message, and yields its sender's and its receiver's log record.

        The generator's return value holds the fields that the two records share.
        """
        size = self.sizes.get((sender, receiver), self.bytes)
        self.messages += 1
        self.total_bytes += size
        fields: dict[str, Any] = {
            "round": self._round,
            "nets": list(self.nets),
            "exchange": f"{self._round}.{''.join(self.nets)}.{sender}>{receiver}",
            "bytes": size,
            "purpose": purpose or self._purpose,
        }
        yield sender, schema.VectorSent(peer=receiver, **fields)
        yield receiver, schema.VectorReceived(peer=sender, **fields)
        return fields


def _shares(rows: MixingMatrix, node: int) -> Iterator[tuple[int, float]]:
    """Yields `(index, share)` for every node that contributes to `node`'s average."""
    w_MN, row_of_N = rows
    start, end = w_MN.indptr[row_of_N[node]], w_MN.indptr[row_of_N[node] + 1]
    yield from zip(w_MN.indices[start:end].tolist(), w_MN.data[start:end].tolist(), strict=True)


class FeedbackRequests:
    """Chooses the neighbors whose discriminators give feedback to each node's generator.

    It serves `gossip-feedback`, and also counts the resulting traffic. A node's own discriminator
    counts in proportion to its number of images. The feedback of the chosen neighbors is scaled up
    so that they stand in for all its neighbors.
    """

    STATE: ClassVar = {"rng": "_rng"}

    def __init__(self, plan: LoadedPlan) -> None:
        self._nodes, self._config = plan.nodes, plan.config
        self._image_shape = plan.model.image_shape
        self._device = plan.device
        self._neighbors = plan.overlay.neighbor_indices()
        self._degrees_N = np.array([len(around) for around in self._neighbors])
        self._sizes_N = np.array([len(plan.shards[node]) for node in self._nodes])
        self._rng = stream(self._config.seed, EVERYONE, "judges")
        self._asked_N, self._answered_N = np.zeros((2, len(self._nodes)), dtype=np.int64)
        """How often each node has asked and answered others since the last `traffic`."""

    @property
    def asking(self) -> judges_module.Asking:
        """What the trainer needs to choose the neighbors to ask and combine their feedback."""
        judges = self._config.judges
        return judges_module.Asking(
            self._next, judges_module.rule_of(judges), judges.generated_share
        )

    def _next(self) -> judges_module.Turns:
        own_N = np.arange(len(self._nodes))
        asked_TN = in_turns(self._neighbors, self._config.judges.asked, self._rng)
        is_other_TN = asked_TN != own_N
        self._asked_N += is_other_TN.sum(0)
        self._answered_N += np.bincount(asked_TN[is_other_TN], minlength=len(own_N))
        represented_N = self._degrees_N / np.maximum(1, is_other_TN.sum(0))
        weights_TN = is_other_TN * represented_N * self._sizes_N[asked_TN]
        return judges_module.Turns(
            to_device(np.vstack([own_N, asked_TN]), self._device),
            to_device(np.vstack([self._sizes_N, weights_TN]), self._device).float(),
        )

    def traffic(self, round_: int) -> Iterator[tuple[str, schema.Traffic]]:
        """Yields each node's traffic since the last call."""
        batch = self._config.batch_size or 0
        values = batch * int(np.prod(self._image_shape))
        sizes = {"batches": values, "feedback": values + batch}
        asked_N, answered_N = self._asked_N.tolist(), self._answered_N.tolist()
        for node, asked, answered in zip(self._nodes, asked_N, answered_N, strict=True):
            sent, received = (
                {
                    kind: schema.Tally(messages=count, payload_bytes=count * size * WORD_BYTES)
                    for (kind, size), count in zip(sizes.items(), counts, strict=True)
                }
                for counts in ((asked, answered), (answered, asked))
            )
            yield node, schema.Traffic(round=round_, sent=sent, received=received)
        self._asked_N[:] = self._answered_N[:] = 0

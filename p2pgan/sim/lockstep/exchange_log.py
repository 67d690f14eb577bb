"""Builds the log records of a lockstep exchange, as daemons would have written them."""

import math
from collections.abc import Generator, Iterable, Iterator, Mapping, Sequence
from typing import Any, ClassVar

import numpy as np

from p2pgan.compression.formats import WORD_BYTES
from p2pgan.devices import to_device
from p2pgan.gan import judges as judges_module
from p2pgan.mixing.averaging import DIFFERENCE_SHARE, Rows, arrival_weight
from p2pgan.mixing.peer_selection import Arrivals, in_turns
from p2pgan.plan.experiment import Experiment
from p2pgan.record import schema
from p2pgan.seeds import EVERYONE, stream
from p2pgan.types import COORDINATOR, Net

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

    def between_nodes(self, arrivals: Arrivals, rows: Rows | None = None) -> Iterator[Entry]:
        """Yields a "sent", a "received" and a "mixed" log record for every message between peers.

        `arrivals[i]` lists the nodes that send to node `i`. The logged averaging shares come from
        the mixing matrix `rows`; without it, they are uniform.
        """
        for receiver, sources in enumerate(arrivals):
            row = dict(_row(rows, receiver)) if rows is not None else {}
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


def _row(rows: Rows, node: int) -> Iterator[tuple[int, float]]:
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

    def __init__(self, experiment: Experiment) -> None:
        self._nodes, self._config = experiment.nodes, experiment.config
        self._image_shape = experiment.model.image_shape
        self._device = experiment.device
        self._neighbors = experiment.overlay.neighbor_indices()
        self._degrees_N = np.array([len(around) for around in self._neighbors])
        self._sizes_N = np.array([len(experiment.shards[node]) for node in self._nodes])
        self._rng = stream(self._config.seed, EVERYONE, "judges")
        self._asked_N, self._answered_N = np.zeros((2, len(self._nodes)), dtype=np.int64)
        """How often each node has asked and answered others since the last `traffic`."""

    @property
    def asking(self) -> "judges_module.Asking":
        """What the trainer needs to choose the neighbors to ask and combine their feedback."""
        judges = self._config.judges
        return judges_module.Asking(
            self._next, judges_module.rule_of(judges), judges.generated_share
        )

    def _next(self) -> "judges_module.Turns":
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

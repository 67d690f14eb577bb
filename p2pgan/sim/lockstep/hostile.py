"""Lockstep exchanges in which nodes mix one by one: where some send poison, others beware of it,
or the mixer is a user's.

What a node makes of its arrivals then depends on them, and one matrix for all would not do. The
rules are those of the daemons (`p2pgan.mixing.mixers`, `p2pgan.mixing.attacks`). But a hostile
member knows what everybody has, where a real one knows what it has received: the worst that can be.

Shape letters: N nodes, E values of a network as it is exchanged.
"""

from collections.abc import Mapping, Sequence
from functools import partial

import numpy as np
from scipy.sparse import csr_array
from torch import Tensor

from p2pgan.mixing.attacks import AIMED, Crowd, forged
from p2pgan.mixing.mixers import mixer
from p2pgan.mixing.own import Arrival
from p2pgan.mixing.rules import Incoming, Rows
from p2pgan.node.work.gossip import without_negative_moments
from p2pgan.run.experiment import Experiment
from p2pgan.seeds import stream
from p2pgan.types import NETS, Net


class Liars:
    """The hostile members of a run."""

    STATE = ("_rngs",)

    def __init__(self, experiment: Experiment) -> None:
        nodes, seed = experiment.nodes, experiment.config.seed
        self._attack = experiment.config.attack
        self._rngs = {
            index: stream(seed, node, "attack")
            for index, node in enumerate(nodes)
            if node in experiment.attackers
        }
        self._honest = [index for index in range(len(nodes)) if index not in self._rngs]

    def __len__(self) -> int:
        return len(self._rngs)

    def without(self, vectors_NE: Tensor) -> Tensor:
        """The vectors of all others."""
        return vectors_NE[self._honest]

    def crowd(self, net: Net, vectors_NE: Tensor) -> Crowd | None:
        """What they know of the others, if it matters."""
        is_needed = self._rngs and self._attack.kind in AIMED and net in self._attack.poisoned
        return Crowd.of(self.without(vectors_NE)) if is_needed else None

    def sent(
        self, net: Net, sender: int, receiver_E: Tensor | None, own_E: Tensor, crowd: Crowd | None
    ) -> Tensor:
        """What anybody sends to a receiver: its own vector, if it is honest."""
        if sender not in self._rngs or net not in self._attack.poisoned:
            return own_E
        return forged(self._attack, own_E, self._rngs[sender], receiver_E, crowd)

    def swap(self, net: Net, vectors_NE: Tensor, sources: Sequence[int]) -> None:
        """Puts what they give away in the place of what they have.

        Args:
            net: which network changes places.
            vectors_NE: those of all nodes, as they are exchanged.
            sources: whose each node is about to get; its own, if it keeps that.
        """
        crowd = self.crowd(net, vectors_NE)
        given = {
            source: self.sent(net, source, vectors_NE[receiver], vectors_NE[source], crowd)
            for receiver, source in enumerate(sources)
            if source != receiver and source in self._rngs
        }
        for source, given_E in given.items():
            vectors_NE[source] = given_E

    def poison(self, net: Net, vectors_NE: Tensor) -> None:
        """Puts what they send to a coordinator in the place of what they have."""
        crowd = self.crowd(net, vectors_NE)
        for index in self._rngs:
            vectors_NE[index] = self.sent(net, index, None, vectors_NE[index], crowd)


class OneByOne:
    """Mixes all nodes, each with its own rule."""

    STATE = ("_liars", "_senders", "_mixers", "_memories")

    def __init__(self, experiment: Experiment, exchanged: Mapping[Net, Tensor]) -> None:
        """Nodes that have not trained yet.

        Args:
            experiment: what is run.
            exchanged: what they exchange, as in `Cohort`; changed in place.
        """
        self._networks, self._exchanged = experiment.model.networks, exchanged
        self._liars = Liars(experiment)
        self._senders = {net: experiment.sender(net) for net in NETS}
        self._experiment = experiment
        self._mixers = {
            net: [
                mixer(experiment.config.robust, net, own_E, partial(self._merit, net, node))
                for node, own_E in enumerate(vectors_NE)
            ]
            for net, vectors_NE in exchanged.items()
        }
        self._memories: dict[tuple[Net, int], dict[str, Tensor]] = {}
        """Of a user's mixer."""

    def _own_mix(
        self, net: Net, node: int, round_: int, incoming: Mapping[int, Incoming]
    ) -> list[float]:
        exchange, ids = self._experiment.own_exchange, self._experiment.nodes
        arrivals = [
            Arrival(sender=ids[source], vector=came.vector_P, round=round_, weight=came.weight)
            for source, came in incoming.items()
        ]
        at = exchange.at(ids[node], round_, (net,), exchange.first[ids[node]], exchange.first)
        memory = self._memories.setdefault((net, node), {})
        return exchange.mix(at, self._exchanged[net][node], arrivals, memory)

    def _merit(self, net: Net, node: int, vector_E: Tensor) -> float:
        experiment = self._experiment
        own = {other: vectors_NE[node] for other, vectors_NE in self._exchanged.items()}
        return experiment.merit(net, vector_E, own, experiment.nodes[node])

    def mix(self, nets: Sequence[Net], rows: Rows, round_: int | None = None) -> Rows:
        """One exchange.

        Args:
            nets: the networks that travel together.
            rows: `W` of plain averages, by which it is known who hears from whom.
            round_: of the training, for a user's mixer; `None` in a last step.
        Returns:
            `W` with the weights that arrivals were given: of two networks, the lesser.
        """
        heard = [_row(rows, node) for node in range(len(rows.row_of_N))]
        given = [np.ones(len(sources)) for sources, _, _ in heard]
        senders = {source for sources, _, _ in heard for source in sources.tolist()}
        for net in nets:
            sent_NE = self._exchanged[net].clone()
            self._senders[net].round_(sent_NE, senders)
            crowd = self._liars.crowd(net, sent_NE)
            for node, (sources, weights, own) in enumerate(heard):
                if not len(sources):
                    continue
                own_E = self._exchanged[net][node]
                incoming = {
                    j: Incoming(self._liars.sent(net, j, sent_NE[node], sent_NE[j], crowd), weight)
                    for j, weight in zip(sources.tolist(), weights.tolist(), strict=True)
                }
                if round_ is not None and self._experiment.algorithm.has_own_mixer:
                    shares = self._own_mix(net, node, round_, incoming)
                else:
                    shares = self._mixers[net][node](own_E, [*incoming.values()], own)
                without_negative_moments(own_E, self._networks[net])
                given[node] = np.minimum(given[node], shares)
        columns = [np.append(sources, node) for node, (sources, _, _) in enumerate(heard)]
        values = [np.append(shares, 1 - shares.sum()) for shares in given]
        starts = np.cumsum([0, *map(len, columns)])
        shape = (len(heard), len(heard))
        w_NN = csr_array((np.concatenate(values), np.concatenate(columns), starts), shape=shape)
        return Rows(w_NN, np.arange(len(heard)))


def _row(rows: Rows, node: int) -> tuple[np.ndarray, np.ndarray, float]:
    """Whom a node hears, their weights, and its own."""
    w_MN, row_of_N = rows
    row = slice(*w_MN.indptr[row_of_N[node] : row_of_N[node] + 2])
    columns, weights = w_MN.indices[row], w_MN.data[row]
    is_own = columns == node
    return columns[~is_own], weights[~is_own], float(weights[is_own].sum())

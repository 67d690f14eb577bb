"""The nodes of a lockstep run agree on the best pair (`final = "agree"`).

Every rank runs the whole election, which is cheap, but scores only for its own nodes. No networks
are copied until the end; a node only holds the index of its chosen pair's origin.
"""

from collections.abc import Iterator, Sequence

import numpy as np
from torch import Tensor

from p2pgan.mixing.last_step import WORST, Schedule, Stage, Voter
from p2pgan.mixing.peer_selection import Arrivals
from p2pgan.run.experiment import Experiment
from p2pgan.sim.lockstep.exchange_log import Entry, ExchangeLog
from p2pgan.sim.parallel.collectives import RankNodes


class Election:
    """Simulates the vote in which nodes choose the best networks after training."""

    def __init__(
        self, experiment: Experiment, shares: RankNodes, generators_OP: Tensor, schedule: Schedule
    ) -> None:
        """Prepares the vote for all nodes; `shares` says which of them are in this process.

        `generators_OP` holds those nodes' generator weights, which must not change during the vote.
        """
        self._experiment, self._rank, self._generators_OP = experiment, shares, generators_OP
        self._schedule = schedule
        self._voters = [Voter(node) for node in experiment.nodes]
        self._index = {node: index for index, node in enumerate(experiment.nodes)}

    def play(self, round_: int, arrivals: Arrivals, log: ExchangeLog) -> Iterator[Entry]:
        """Runs round `round_` (from 1) of the vote on the best networks, and yields its log
        records.

        `arrivals[i]` lists the nodes that send to node `i` in this round.
        """
        phase = self._schedule.stage(round_)
        # The votes known at the time of sending.
        books = [voter.book.copy() for voter in self._voters]
        choices = [voter.choice for voter in self._voters] if phase is Stage.SPREADING else []
        if phase is not Stage.JUDGING:  # as with daemons, no votes are sent while judging
            for receiver, sources in enumerate(arrivals):
                for source in sources:
                    self._voters[receiver].book.merge(books[source])
        match phase:
            case Stage.JUDGING:
                yield from self._judge(arrivals, log)
            case Stage.SPREADING:
                for receiver, sources in enumerate(arrivals):
                    yield from self._spread(receiver, sources, choices, log)

    def origins(self) -> list[int]:
        """Returns, for every node, the index of the node whose trained networks it adopts."""
        return [self._index[voter.choice] for voter in self._voters]

    def voters(self) -> Sequence[Voter]:
        """Returns every node's voting state, in node order."""
        return self._voters

    def _judge(self, arrivals: Arrivals, log: ExchangeLog) -> Iterator[Entry]:
        scores = self._scores(arrivals)
        for receiver, sources in enumerate(arrivals):
            voter = self._voters[receiver]
            for source, score in zip(sources, scores[receiver], strict=False):
                origin = self._experiment.nodes[source]
                if voter.may_judge(origin):
                    voter.judged(origin, score)
                    yield from log.judged(source, receiver, score)
                else:
                    yield from log.dropped(source, receiver, "judged before", "judge")

    def _scores(self, arrivals: Arrivals) -> np.ndarray:
        """Has every node score the generators that it receives, on its own data.

        Entry `[i, k]` of the result is node `i`'s score for the generator of node `arrivals[i][k]`,
        or 0 if no score is needed.
        """
        most = max(map(len, arrivals))
        nodes, own = self._experiment.nodes, self._rank.own
        scores_OK = np.zeros((len(own), most))
        for k in range(most):
            sources_N = [
                sources[k] if k < len(sources) else node for node, sources in enumerate(arrivals)
            ]
            fetched = self._rank.fetch(sources_N, self._generators_OP)
            for place, node in enumerate(own):
                if self._voters[node].may_judge(nodes[sources_N[node]]):
                    vector_P = fetched[place]
                    scores_OK[place, k] = min(WORST, self._experiment.judge(vector_P, nodes[node]))
        return self._rank.gather(scores_OK)

    def _spread(
        self, receiver: int, sources: Sequence[int], choices: Sequence[str], log: ExchangeLog
    ) -> Iterator[Entry]:
        voter = self._voters[receiver]
        for source in sorted(sources, key=lambda source: voter.merit(choices[source])):
            if voter.is_better(choices[source]):
                voter.keep(choices[source])
                yield from log.adopted(source, receiver)
            else:
                yield from log.dropped(source, receiver, "not better", "adopt")

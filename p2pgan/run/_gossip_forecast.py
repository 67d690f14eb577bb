"""Predicts the mixing and the traffic of a new `gossip` run on an overlay, from its own draws.

It assumes equal weights and no faults. Shape letters: N nodes.
"""

from collections import Counter
from collections.abc import Mapping
from functools import cache
from typing import Final, Literal, NamedTuple

import numpy as np

from p2pgan.config.daemon import TABLE_NODES_MAX
from p2pgan.inspect.vectors.mixing import LEAST_SHARE, gap_of, left
from p2pgan.mixing._pairing import Pairing
from p2pgan.overlay.graph import Overlay
from p2pgan.overlay.schedules import EQUAL, Round, Schedule, consensus
from p2pgan.seeds import EVERYONE, stream

_SAMPLED_ROUNDS, _SAMPLED_DRAWS = 200, 200_000
"""Limits on the rounds, and on rounds times nodes, over which random traffic is averaged."""

_CHECK_ROUNDS: Final = 8
"""The rounds between two checks of whether a long cycle has left any difference to measure."""


class GossipForecast(NamedTuple):
    """How the gossip of a new run behaves on an overlay."""

    exchange: Literal["pairs", "schedule", "push"]
    mixing_rounds: int | None
    """Rounds that shrink the nodes' disagreement to a thousandth; `None` if never, or unknown."""
    mixing_gap: float | None
    """The spectral gap of a round of pairs, which `logs mixing` measures in a run."""
    mean_transfers: float
    """The transfers that a node sends plus those that it receives in a round, on average."""
    busiest_node: str
    busiest_transfers: float


def forecast(overlay: Overlay, seed: int) -> GossipForecast:
    """Returns the forecast for an overlay without a schedule of its own."""
    count = len(overlay.nodes)
    if count > TABLE_NODES_MAX:
        return GossipForecast("push", None, None, *_traffic(_pushed(overlay)))
    pairs = _pairs(overlay, seed)
    rounds, gap = None, 0.0
    if len(overlay.components()) == 1:
        rounds = consensus(pairs, count, stream(seed, EVERYONE, "draws")).rounds
        gap = _gap(pairs, count)
    return GossipForecast("pairs", rounds, gap, *_traffic(_scheduled(overlay, pairs)))


def scheduled_forecast(overlay: Overlay, schedule: Schedule, rounds: int | None) -> GossipForecast:
    """Returns the forecast for an overlay whose schedule reaches consensus in so many `rounds`."""
    return GossipForecast("schedule", rounds, None, *_traffic(_scheduled(overlay, schedule)))


def _pairs(overlay: Overlay, seed: int) -> Schedule:
    pairing = Pairing(overlay.adjacency, seed)
    places = {node: place for place, node in enumerate(overlay.nodes)}
    shares = {node: {place: EQUAL} for node, place in places.items()}

    @cache
    def at(turn: int) -> Round:
        partners = (pairing.partner(node, turn) for node in overlay.nodes)
        return {place: shares[peer] for place, peer in enumerate(partners) if peer is not None}

    return Schedule(lambda round_: at(round_ % pairing.period), pairing.period)


def _gap(pairs: Schedule, count: int) -> float:
    """Returns the spectral gap per round of one cycle of pairs."""
    w_NN = np.eye(count)
    for round_ in range(1, (pairs.period or 1) + 1):
        table = pairs.at(round_)
        nodes, partners = [*table], [peer for (peer,) in table.values()]
        w_NN[nodes] = (w_NN[nodes] + w_NN[partners]) / 2
        if round_ % _CHECK_ROUNDS == 0 and left(w_NN) < LEAST_SHARE:
            break
    return gap_of(w_NN, round_)


def _scheduled(overlay: Overlay, schedule: Schedule) -> dict[str, float]:
    """Returns each node's transfers per round under a schedule."""
    rounds = schedule.period or min(_SAMPLED_ROUNDS, 1 + _SAMPLED_DRAWS // len(overlay.nodes))
    counts = Counter[int]()
    for round_ in range(1, rounds + 1):
        for sender, receivers in schedule.at(round_).items():
            for receiver in receivers:
                counts[sender] += 1
                counts[receiver] += 1
    return {node: counts[place] / rounds for place, node in enumerate(overlay.nodes)}


def _pushed(overlay: Overlay) -> dict[str, float]:
    """Returns each node's expected transfers per round if all push to one random neighbor."""
    around = overlay.neighbor_indices()
    return {
        node: bool(peers) + sum(1 / len(around[peer]) for peer in peers)
        for node, peers in zip(overlay.nodes, around, strict=True)
    }


def _traffic(transfers: Mapping[str, float]) -> tuple[float, str, float]:
    busiest = max(transfers, key=transfers.__getitem__)
    return sum(transfers.values()) / len(transfers), busiest, transfers[busiest]

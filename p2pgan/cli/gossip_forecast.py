"""Predicts the mixing and the traffic of a new `gossip` run on an overlay, from its own draws.

It assumes equal weights and no faults. Shape letters: N nodes, R rounds of a cycle, T trials.
"""

import math
from collections import Counter
from collections.abc import Mapping
from typing import Final, Literal, NamedTuple

import numpy as np

from p2pgan.config.daemon import TABLE_NODES_MAX
from p2pgan.mixing.pairing import Pairing
from p2pgan.overlay.graph import Overlay
from p2pgan.overlay.schedules import LEFT, ROUNDS_MAX, Schedule
from p2pgan.seeds import EVERYONE, stream
from p2pgan.views.vectors.mixing import LEAST_SHARE, gap_of, left

_SAMPLED_ROUNDS, _SAMPLED_DRAWS = 200, 200_000
"""Limits on the rounds, and on rounds times nodes, over which random traffic is averaged."""

_TRIALS: Final = 16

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
    partner_RN = _partners(overlay, seed)
    gap = _gap(partner_RN) if len(overlay.components()) == 1 else 0.0
    rounds = _mixing_rounds(partner_RN, gap, seed) if gap else None
    transfers_N = 2 * (partner_RN != np.arange(count)).mean(0)
    transfers = dict(zip(overlay.nodes, transfers_N.tolist(), strict=True))
    return GossipForecast("pairs", rounds, gap, *_traffic(transfers))


def scheduled_forecast(overlay: Overlay, schedule: Schedule, rounds: int | None) -> GossipForecast:
    """Returns the forecast for an overlay whose schedule reaches consensus in so many `rounds`."""
    return GossipForecast("schedule", rounds, None, *_traffic(_scheduled(overlay, schedule)))


def _partners(overlay: Overlay, seed: int) -> np.ndarray:
    """Returns the index of each node's partner in each round of a cycle, or else its own."""
    pairing = Pairing(overlay.adjacency, seed)
    places = {node: place for place, node in enumerate(overlay.nodes)}
    return np.array(
        [
            [places[pairing.partner(node, round_) or node] for node in overlay.nodes]
            for round_ in range(1, pairing.period + 1)
        ]
    )


def _average(values_NT: np.ndarray, partner_N: np.ndarray) -> None:
    """Plays a round in place."""
    paired = np.flatnonzero(partner_N != np.arange(len(partner_N)))
    values_NT[paired] = (values_NT[paired] + values_NT[partner_N[paired]]) / 2


def _gap(partner_RN: np.ndarray) -> float:
    """Returns the spectral gap per round of one cycle of pairs."""
    w_NN = np.eye(partner_RN.shape[1])
    for round_, partner_N in enumerate(partner_RN, 1):
        _average(w_NN, partner_N)
        if round_ % _CHECK_ROUNDS == 0 and left(w_NN) < LEAST_SHARE:
            break
    return gap_of(w_NN, round_)


def _mixing_rounds(partner_RN: np.ndarray, gap: float, seed: int) -> int:
    """Averages random values until they agree. After `ROUNDS_MAX`, the gap gives the rest."""
    values_NT = stream(seed, EVERYONE, "draws").normal(size=(partner_RN.shape[1], _TRIALS))
    values_NT -= values_NT.mean(0)
    goal = LEFT * np.linalg.norm(values_NT)
    for round_ in range(ROUNDS_MAX):
        if np.linalg.norm(values_NT) <= goal:
            return round_
        _average(values_NT, partner_RN[round_ % len(partner_RN)])
    return ROUNDS_MAX + math.ceil(math.log(goal / np.linalg.norm(values_NT)) / math.log1p(-gap))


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

"""Defines schedules: overlays whose active edges change from round to round.

The graph has every edge that is ever used. Its `schedule` attribute says who sends to whom in each
round, either by name or as a list of rounds that repeats. A schedule is therefore plain data that
is stored with its overlay.

Shape letters: N nodes, M messages of a round, T trials.
"""

import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from itertools import permutations, zip_longest
from typing import Any, Final, NamedTuple

import numpy as np

from p2pgan.errors import OverlayError
from p2pgan.overlay.graph import Overlay
from p2pgan.seeds import EVERYONE, stream

SCHEDULE: Final = "schedule"

EQUAL: Final = 0.0
"""Placeholder weight that makes the receiver take the plain mean of its own and all arrivals."""

LEFT: Final = 1e-3
"""Consensus is reached once the nodes' distance from their mean has shrunk to this fraction."""

MESSAGES_MAX: Final = 5_000_000
"""Maximum number of messages that `consensus` simulates before it extrapolates."""

ROUNDS_MAX: Final = 10_000
"""Maximum number of rounds in a listed schedule, and in the simulation of `consensus`."""

Rounds = list[list[tuple[int, int, float]]]
"""The messages of each round, as (sender, receiver, sender's weight in the receiver's mean)."""

Round = Mapping[int, Mapping[int, float]]
"""The sender's weight in the receiver's mean, by sender index and then receiver index."""


@dataclass(frozen=True)
class Schedule:
    """A schedule, which says who sends to whom in each round."""

    at: Callable[[int], Round]
    """Returns the messages of a round; rounds are numbered from 1."""
    period: int | None
    """Number of rounds after which the schedule repeats; `None` if each round is drawn at random.
    """
    has_shares: bool = False


def exponential(count: int) -> Rounds:
    """Returns rounds in which node i sends to node `i + 2^t` in round t (Assran et al. 2019)."""
    hops = (2**t for t in range((count - 1).bit_length()))
    return [[(i, (i + hop) % count, EQUAL) for i in range(count)] for hop in hops]


def base_graph(count: int, k: int) -> Rounds:
    """Returns a communication schedule after which `count` nodes all hold their exact mean.

    This is the Base-(k+1) graph, in which a node has at most `k` partners per round. Of the two
    constructions, the one with fewer rounds is returned.

    Source: Takezawa et al. 2023, *Beyond exponential graph*, algorithms 1 to 3, without the
    optional links between nodes that are idle in a round.
    """
    nodes, smooth = range(count), math.prod(_factors(count, k))
    rest = count // smooth
    within = _side_by_side(_by_digits(nodes[i : i + rest], k) for i in range(0, count, rest))
    across = _side_by_side(_hypercube(nodes[i::rest], k) for i in range(rest))
    return min(within + across, _by_digits(nodes, k), key=len)


def _factors(count: int, k: int) -> list[int]:
    """Divides all factors from `k + 1` down to 2 out of `count`, and returns them, largest first.

    Prime factors above `k + 1` are left out, so the product may be less than `count`.
    """
    factors = []
    for factor in range(min(count, k + 1), 1, -1):
        while count % factor == 0:
            factors.append(factor)
            count //= factor
    return factors


def _hypercube(nodes: Sequence[int], k: int) -> Rounds:
    """Returns rounds that give `nodes` their exact mean by averaging along the axes of a grid.

    The nodes are arranged in a multidimensional grid with sides of at most `k + 1`, and each round
    averages along one axis. The number of nodes must have no prime factor above `k + 1`.
    """
    rounds, stride = [], 1
    for factor in _factors(len(nodes), k):
        firsts = (i for i in range(len(nodes)) if i // stride % factor == 0)
        groups = [nodes[i : i + stride * factor : stride] for i in firsts]
        rounds.append([(*pair, 1 / factor) for group in groups for pair in permutations(group, 2)])
        stride *= factor
    return rounds


def _by_digits(nodes: Sequence[int], k: int) -> Rounds:
    """Returns rounds that give any number of nodes their exact mean, with `k` partners at most.

    The node count is written in base `k + 1`, and each digit `a` gives a group of `a` blocks of
    nodes, whose size is that digit's power of `k + 1`. Every group first averages within itself.
    Then, largest first, a group exchanges with all later nodes until each of its blocks has the
    overall mean, and the blocks average within themselves.
    """
    if math.prod(_factors(len(nodes), k)) == len(nodes):
        return _hypercube(nodes, k)
    groups, later = [], nodes
    while later:
        size = 1
        while size * (k + 1) <= len(later):
            size *= k + 1
        blocks = [later[i : i + size] for i in range(0, len(later) - size + 1, size)]
        group, later = later[: size * len(blocks)], later[size * len(blocks) :]
        groups.append((group, blocks, later))
    ends = []
    for turn, (group, blocks, later) in enumerate(groups[:-1]):
        share = len(group) / (len(blocks) * (len(group) + len(later)))
        pairs = [pair for block in blocks for pair in zip(block, later, strict=False)]
        trade = [(*way, share) for pair in pairs for way in (pair, pair[::-1])]
        idle: Rounds = [[] for _ in range(turn)]
        ends.append([*idle, trade, *_side_by_side(_hypercube(block, k) for block in blocks)])
    return _side_by_side(_hypercube(group, k) for group, _, _ in groups) + _side_by_side(ends)


def _side_by_side(parts: Iterable[Rounds]) -> Rounds:
    """Merges the rounds of disjoint sets of nodes, so that they run at the same time."""
    rounds = zip_longest(*parts, fillvalue=())
    return [[message for part in together for message in part] for together in rounds]


def schedule_of(overlay: Overlay, seed: int) -> Schedule | None:
    """Returns the overlay's schedule, or `None` if it has none.

    Raises:
        OverlayError: if the schedule is malformed, or uses an edge that the graph lacks.
    """
    given, count = overlay.graph.graph.get(SCHEDULE), len(overlay.nodes)
    if given is None:
        return None
    if isinstance(given, list):
        return _repeated(overlay, _listed(overlay, given))
    name, _, text = str(given).partition(":")
    number = int(text) if text.isascii() and text.isdigit() and len(text) < 7 else 0
    if given == "one-peer-exponential":
        return _repeated(overlay, exponential(count))
    if name == "base" and number:
        return _repeated(overlay, base_graph(count, number))
    if given != "matchings" and not (name == "epidemic" and number):
        names = "`one-peer-exponential`, `base:K`, `matchings`, `epidemic:S` or a list of rounds"
        raise _wrong(overlay, names, given)
    neighbors = [np.sort(np.array(around, dtype=np.int64)) for around in overlay.neighbor_indices()]

    @lru_cache(maxsize=32)  # simulated nodes may be in different rounds
    def drawn(round_: int) -> Round:
        rng = stream(seed, f"{EVERYONE}/{round_}", "overlay")
        return _epidemic(neighbors, number, rng) if number else _matching(neighbors, rng)

    return Schedule(drawn, None)


def _epidemic(neighbors: Sequence[np.ndarray], count: int, rng: np.random.Generator) -> Round:
    """Draws a round: each node sends to `count` random neighbors (EL-Local; de Vos et al. 2023)."""
    drawn = (rng.permutation(around)[:count].tolist() for around in neighbors)
    return {node: dict.fromkeys(peers, EQUAL) for node, peers in enumerate(drawn)}


def _matching(neighbors: Sequence[np.ndarray], rng: np.random.Generator) -> Round:
    """Draws a round: in random order, each free node pairs up with a random free neighbor."""
    is_free_N, pairs = np.ones(len(neighbors), dtype=bool), {}
    for node in rng.permutation(len(neighbors)).tolist():
        if is_free_N[node] and len(free := neighbors[node][is_free_N[neighbors[node]]]):
            other = int(free[rng.integers(len(free))])
            is_free_N[[node, other]] = False
            pairs[node], pairs[other] = {other: EQUAL}, {node: EQUAL}
    return pairs


def _listed(overlay: Overlay, given: list[Any]) -> Rounds:
    if not 0 < len(given) <= ROUNDS_MAX or not all(isinstance(one, list) for one in given):
        raise _wrong(overlay, f"1 to {ROUNDS_MAX:,} rounds, each a list of messages", given)
    place = {node: index for index, node in enumerate(overlay.nodes)}

    def read(message: Any, round_: int) -> tuple[int, int, float]:
        match message:
            case [sender, receiver, *shares] if {str(sender), str(receiver)} <= place.keys():
                share = shares[0] if len(shares) == 1 else None
                if not shares or (isinstance(share, int | float) and 0 < share <= 1):
                    return place[str(sender)], place[str(receiver)], share or EQUAL
        expected = "`[SENDER, RECEIVER]` with known node ids, and optionally a weight in (0, 1]"
        raise _wrong(overlay, expected, message, round_)

    return [[read(message, r) for message in one] for r, one in enumerate(given, 1)]


def _repeated(overlay: Overlay, rounds: Rounds) -> Schedule:
    nodes, tables = overlay.nodes, []
    has_shares = any(share for one in rounds for *_, share in one)
    for round_, messages in enumerate(rounds or [[]], 1):
        table: dict[int, dict[int, float]] = {}
        taken_N = np.zeros(len(nodes))
        for sender, receiver, share in messages:
            ends = [nodes[sender], nodes[receiver]]
            taken_N[receiver] += share
            if not overlay.graph.has_edge(*ends) or receiver in table.get(sender, ()):
                raise _wrong(
                    overlay,
                    "a sender and receiver that are neighbors, listed once per round",
                    ends,
                    round_,
                )
            if has_shares and not (share and taken_N[receiver] < 1 + 1e-9):
                expected = "weights on all messages or none, summing to at most 1 per receiver"
                raise _wrong(overlay, expected, ends, round_)
            table.setdefault(sender, {})[receiver] = share
        tables.append(table)
    return Schedule(lambda round_: tables[(round_ - 1) % len(tables)], len(tables), has_shares)


def _wrong(overlay: Overlay, expected: str, got: object, round_: int = 0) -> OverlayError:
    at = f"`schedule` of overlay `{overlay.name}`" + (f", round {round_}" if round_ else "")
    return OverlayError(expected=expected, got=f"`{str(got)[:80]}`", at=at)


class ConsensusSpeed(NamedTuple):
    """The speed at which a schedule reaches consensus."""

    rounds: int | None
    """Rounds until the distance from the mean shrinks to `LEFT`; `None` if it never does."""
    is_exact: bool
    """Whether the nodes have the exact mean after those rounds."""
    messages: float
    """Mean number of messages per node and round."""


def consensus(schedule: Schedule, count: int, rng: np.random.Generator) -> ConsensusSpeed:
    """Measures how many rounds a communication schedule needs to bring `count` nodes to agreement.

    It simulates the averaging of random vectors. For a slow schedule, the result is extrapolated
    from the second half of the simulated rounds.
    """
    values_NT = rng.normal(size=(count, 16))
    distances, messages = [float(np.linalg.norm(values_NT - values_NT.mean(0)))], 0
    while distances[-1] > LEFT * distances[0] and len(distances) <= ROUNDS_MAX:
        if messages > MESSAGES_MAX and len(distances) > 2 * (schedule.period or 1):
            break
        table = schedule.at(len(distances))
        values_NT = _averaged(table, values_NT)
        messages += sum(map(len, table.values()))
        distances.append(float(np.linalg.norm(values_NT - values_NT.mean(0))))
    played, last = len(distances) - 1, distances[-1]
    rounds: int | None = played
    if last > LEFT * distances[0]:
        rate = math.log(distances[played // 2] / last) / (played - played // 2)
        more = math.log(last / (LEFT * distances[0])) / rate if rate > 1e-12 else None
        rounds = None if more is None else played + math.ceil(more)
    return ConsensusSpeed(rounds, last <= 1e-9 * distances[0], messages / count / max(1, played))


def _averaged(table: Round, values_NT: np.ndarray) -> np.ndarray:
    from scipy.sparse import coo_array

    rows = [(to, of, share) for of, shares in table.items() for to, share in shares.items()]
    receivers_M, senders_M, shares_M = np.array(rows).reshape(-1, 3).T
    ends = receivers_M.astype(np.int64), senders_M.astype(np.int64)
    equal_M = 1 / (1 + np.bincount(ends[0])[ends[0]])
    w_NN = coo_array((np.where(shares_M, shares_M, equal_M), ends), (len(values_NT),) * 2)
    return np.asarray(values_NT * (1 - w_NN.sum(1))[:, None] + w_NN @ values_NT)

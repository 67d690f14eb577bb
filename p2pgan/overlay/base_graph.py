"""Builds the Base-(k+1) graph, on which n nodes reach their exact mean in about `2 log n` rounds.

No node has more than k partners in a round. Source: Takezawa et al. 2023, *Beyond exponential
graph*, algorithms 1 to 3, without the optional links between nodes that are idle in a round.
"""

import math
from collections.abc import Iterable, Sequence
from itertools import permutations, zip_longest

Rounds = list[list[tuple[int, int, float]]]
"""The messages of each round, as (sender, receiver, sender's weight in the receiver's mean)."""


def base_graph(count: int, k: int) -> Rounds:
    """Returns a communication schedule after which `count` nodes all hold their exact mean.

    This is the Base-(k+1) graph of Takezawa et al. 2023, in which a node has at most `k` partners
    per round. Each round is a list of `(sender, receiver, mixing weight)`. Of the paper's two
    constructions, the one with fewer rounds is returned.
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

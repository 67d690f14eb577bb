"""Finds the sites whose images are alike, and divides their groups among their parts.

Alone, each of these sites would teach its part every kind of image from few examples. In a *pool*,
each part learns one kind from all of them. Every site computes the same pools from the same
sketches, so no site has to lead.

Shape letters: G groups of one site, E values of a sketch, N sites (and parts) of a pool.
"""

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

import numpy as np
from scipy.optimize import linear_sum_assignment

_POOL_MAX: Final = 8
"""In a larger pool, a part would forget a site's groups before it came back."""

_GAIN_MIN: Final = 0.35
"""The share of its own scatter that a site must save by joining a pool."""

_PASSES: Final = 4


class _Division(NamedTuple):
    parts: list[np.ndarray]
    """For each site of a pool, the number of the part that learns each of its groups."""
    scatter: float
    """The squared distances of all sketches from the mean sketch of their part."""


def divided(sketches: Mapping[int, np.ndarray]) -> dict[int, np.ndarray]:
    """Returns, for each site's slot, the slot of the part that should learn each of its groups.

    `sketches` has a matrix `(G, E)` for each slot. A site gives at least one group to every part of
    its pool, and none to any other part. A site that resembles no other is a pool of its own.
    """
    waiting, plan = sorted(sketches), {}
    while waiting:
        pool = [waiting.pop(0)]
        division = _division([sketches[pool[0]]])
        for slot in [*waiting]:
            joined = [sketches[member] for member in (*pool, slot)]
            if len(joined) > min(_POOL_MAX, *map(len, joined)):
                continue
            alone = _division([sketches[slot]])
            # The pool's nearest groups must describe the site's groups better than their own mean.
            nearest_G = _squared_distances(sketches[slot], np.concatenate(joined[:-1])).min(1)
            if nearest_G.sum() >= alone.scatter:
                continue
            together = _division(joined)
            if together.scatter < division.scatter + (1 - _GAIN_MIN) * alone.scatter:
                pool.append(slot)
                waiting.remove(slot)
                division = together
        for slot, parts_G in zip(pool, division.parts, strict=True):
            plan[slot] = np.array(pool)[parts_G]
    return plan


def _division(sites: Sequence[np.ndarray]) -> _Division:
    """Runs k-means with a cluster for each site, from the groups of each, and keeps the best."""
    all_GE, divisions = np.concatenate(sites), []
    for first_GE in sites:
        centers_NE = _far_apart(first_GE, len(sites))
        for _ in range(_PASSES):
            parts = [_even_parts(own_GE, centers_NE) for own_GE in sites]
            parts_G = np.concatenate(parts)
            centers_NE = np.stack([all_GE[parts_G == part].mean(0) for part in range(len(sites))])
        divisions.append(_Division(parts, float(np.square(all_GE - centers_NE[parts_G]).sum())))
    return min(divisions, key=lambda division: division.scatter)


def _far_apart(own_GE: np.ndarray, count: int) -> np.ndarray:
    """Returns `count` rows, each as far as possible from those before it."""
    chosen = [0]
    while len(chosen) < count:
        chosen.append(int(_squared_distances(own_GE, own_GE[chosen]).min(1).argmax()))
    return own_GE[chosen]


def _even_parts(own_GE: np.ndarray, centers_NE: np.ndarray) -> np.ndarray:
    """Assigns a site's groups to near centers, so that each gets at least half an even share.

    A site trains every part for equally long, so a part with very few of its images would learn
    them by heart.
    """
    distances_GN = _squared_distances(own_GE, centers_NE)
    least = max(1, len(own_GE) // (2 * len(centers_NE)))
    extra_GN = distances_GN - distances_GN.min(1, keepdims=True)
    groups, places = linear_sum_assignment(extra_GN.repeat(least, 1))
    parts_G: np.ndarray = distances_GN.argmin(1)
    parts_G[groups] = places // least
    return parts_G


def _squared_distances(rows: np.ndarray, others: np.ndarray) -> np.ndarray:
    distances: np.ndarray = np.square(rows[:, None] - others).sum(2)
    return distances

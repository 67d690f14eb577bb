"""Lengthens the rounds of a study until the links can carry the changes of all sites.

Every site receives every other site's change of each round. A round therefore lasts as long as
those changes take at the usual rate, and longer if a site reports that they reach it more slowly.
All sites follow the slowest link, since each of them adds to its load.
"""

import math
from collections import defaultdict
from collections.abc import Collection
from typing import Final

from p2pgan.study.replica import Replica

_RATE_BYTES_S: Final = 1e6
"""What a site receives in a second on a fast link, and sends on average: 8 Mbit/s."""

_HEADROOM: Final = 1.25
"""How much longer a round is than its transfers, so that a backlog shrinks."""

_SLOW_ROUND_MAX_S: Final = 60.0
"""The longest round that a slow link can ask for. Beyond it, only that link's site falls behind."""

_STEP: Final = 4
"""A round's iterations are a multiple of this, which keeps a site's cores busy to its end."""


def usual_round_s(sites: int, change_bytes: int) -> float:
    """Returns how long a round of so many sites lasts at least, if all links are fast."""
    return (sites - 1) * change_bytes / _RATE_BYTES_S


def iterations_in(round_s: float, iteration_s: float, least: int) -> int:
    """Returns the iterations of a round that should last `round_s`, and has `least` or more."""
    return max(least, _STEP * math.ceil(round_s / max(iteration_s, 1e-3) / _STEP))


def next_round_s(replica: Replica, present: Collection[str]) -> float:
    """Returns how long this site's next round should last, and tells the others what it needs."""
    training = [site for site in present if not replica.statuses[site].is_done]
    usual_s, busy_s = (
        usual_round_s(len(training), replica.codec.bytes),
        defaultdict[str, float](float),
    )
    for site, (peer, fetch_s) in replica._fetches.items():
        if site in training:  # the changes that come through one member come one after another
            busy_s[peer] += fetch_s
    needed_s = _HEADROOM * max(busy_s.values(), default=0)
    needed_s = needed_s if needed_s > usual_s else 0
    if not math.isclose(needed_s, replica.status.round_s, rel_tol=0.1):
        replica.declare(round_s=needed_s)
    slowest_s = max((replica.statuses[site].round_s for site in training), default=0)
    return max(usual_s, min(slowest_s, _SLOW_ROUND_MAX_S))

"""Lengthens the rounds of a study until the links can carry the changes of all sites.

Every site receives every other site's change of each round. A round therefore lasts as long as
those changes take at the usual rate, and longer if a site reports that they reach it more slowly.
All sites follow the slowest link, since each of them adds to its load.
"""

import math
from collections import defaultdict
from collections.abc import Collection
from typing import Final

from p2pgan.study.replica import PRESENT_S, Replica

_RATE_BYTES_S: Final = 1e6
"""What a site receives in a second on a fast link, and sends on average: 8 Mbit/s."""

_HEADROOM: Final = 1.25
"""How much longer a round is than its transfers, so that a backlog shrinks."""

_SLOW_ROUND_MAX_S: Final = 60.0
"""The longest round that a slow link can ask for. Beyond it, only that link's site falls behind."""

_ROUNDS_KEPT: Final = 16

_STEP: Final = 4
"""A round's iterations are a multiple of this, which keeps a site's cores busy to its end."""


def usual_round_s(sites: int, change_bytes: int) -> float:
    """Returns how long a round of so many sites lasts at least, if all links are fast."""
    return (sites - 1) * change_bytes / _RATE_BYTES_S


def iterations_in(round_s: float, iteration_s: float, least: int) -> int:
    """Returns the iterations of a round that should last `round_s`, and has `least` or more."""
    return max(least, _STEP * math.ceil(round_s / max(iteration_s, 1e-3) / _STEP))


class Pace:
    """Chooses how long the rounds of one site last."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self._made_s: dict[int, float] = {}
        """When this site made each of its latest changes, by round."""
        self._met_s: dict[str, float] = {}
        """Since when this site has been talking directly to each other site that trains."""

    def round_s(self, now_s: float) -> float:
        """Returns how long the next round should last, and tells the others what this site needs.

        Call it after each round, and while the site waits.
        """
        replica = self._replica
        training = [site for site in replica.present(now_s) if not replica.statuses[site].is_done]
        usual_s, needed_s = (
            usual_round_s(len(training), replica.codec.bytes),
            self._need_s(training),
        )
        needed_s = needed_s if needed_s > usual_s else 0
        if not math.isclose(needed_s, replica.status.round_s, rel_tol=0.1):
            replica.declare(round_s=needed_s)
        asked_s = [replica.statuses[site].round_s for site in training]
        slowest_s = max([self._backlog_s(training, now_s), *asked_s])
        return max(usual_s, min(slowest_s, _SLOW_ROUND_MAX_S))

    def _need_s(self, training: Collection[str]) -> float:
        """Returns how long a round must last for this site to fetch the others' changes."""
        busy_s = defaultdict[str, float](float)
        for site, (peer, fetch_s) in self._replica._fetches.items():
            if site in training:  # the changes that come through one member come one after another
                busy_s[peer] += fetch_s
        return _HEADROOM * max(busy_s.values(), default=0)

    def _backlog_s(self, training: Collection[str], now_s: float) -> float:
        """Returns how long an earlier change of this site has been waiting for another site.

        A site's own report comes late, since it queues behind the weights. Meanwhile the rounds
        double, which keeps that site from falling so far behind that it needs the whole sum.
        """
        replica, own = self._replica, self._replica.round_of(self._replica.name)
        self._made_s.setdefault(own, now_s)
        self._made_s = dict([*self._made_s.items()][-_ROUNDS_KEPT:])
        held = {
            peer: letter.rounds.get(replica.name, -1)
            for peer, (heard_s, letter) in replica._letters.items()
            if peer in training and now_s < heard_s + PRESENT_S
        }
        self._met_s = {peer: self._met_s.get(peer, now_s) for peer in held}
        since_s = [
            max(self._met_s[peer], self._made_s.get(round_ + 1, -math.inf))
            for peer, round_ in held.items()
            if round_ + 1 < own
        ]
        return now_s - min(since_s, default=now_s)

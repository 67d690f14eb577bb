"""Decides when a site of a study waits, scores and is done, so that all sites end together.

With a time limit, every site does what its machine can, and one that was away takes the others'
time. With a number of iterations, a site waits for those that lag. Without `Terms.ends_together`,
each site has its own time and pace.
"""

import math
from collections import defaultdict
from collections.abc import Iterable
from typing import Final

from p2pgan.protocol._time_limit import TimeLimit
from p2pgan.run.experiment import Experiment
from p2pgan.study.replica import PRESENT_S, Replica, Result
from p2pgan.text.wording import count_text, duration_text

_LEAD_SHARE: Final = 0.25
"""A site may begin a round while it is one round ahead, or at most this share of its rest."""

_TAIL_ROUNDS: Final = 2
"""The rounds that a site may have left when another is done, although it has kept the pace."""

_TRAINING_PER_SCORING: Final = 3
"""Under a time limit, a site trains at least so many times as long as it scores."""

_FEW: Final = 1 / 3
"""A result names the sites that have less than this share of the most iterations."""


class Schedule:
    """The schedule of one site. The caller holds the replica's lock."""

    def __init__(self, replica: Replica, plan: Experiment) -> None:
        self._replica, self._plan = replica, plan
        self._is_shared = replica.members.terms.ends_together
        self._since_s = math.inf
        """Since when time has passed that the site's status does not count yet."""
        self._scores_from_s = -math.inf
        self._met: dict[str, tuple[int, int]] = {}
        """The iterations that this site and each other had left when they began to train along."""
        self._awaited, self._awaited_s = "", 0.0
        self.waits_s = defaultdict[str, float](float)
        """For how long this site has waited for each other since its last round."""
        self._patience_s = max(replica.members.terms.wait_s, PRESENT_S)
        self._standing: dict[str, tuple[int, float]] = {}
        """The iterations that each awaited site has left, and since when it is awaited at those."""

    def goal(self, site: str) -> int:
        """Returns the iterations that are planned for a site."""
        config = self._plan.config
        if config.privacy.is_on:
            return config.iterations
        return self._replica.members._goal(site, config.iterations)

    def left(self, site: str) -> int:
        return self.goal(site) - self._replica.iterations().get(site, 0)

    # -- with a time limit -------------------------------------------------------------------------

    @property
    def is_open_ended(self) -> bool:
        """Whether only the time ends the training, and the planned iterations are an estimate."""
        is_free = bool(self._plan.model.sites) and not self._plan.config.privacy.is_on
        return self._is_shared and is_free and self._replica.members.limit_s > 0

    def keep_time(self, now_s: float, *, is_held_up: bool) -> None:
        """Lets the time run, unless the site is held up, as it is while it reaches no other."""
        self._since_s = math.inf if is_held_up else min(self._since_s, now_s)
        if is_held_up:
            self._standing.clear()

    def spend(self, now_s: float) -> float:
        """Returns the seconds to add to the site's status for the round that ends now."""
        used_s = self._running_limit(now_s).used_s(now_s)
        self._since_s = now_s
        return used_s - self._replica.status.trained_s

    def _running_limit(self, now_s: float) -> TimeLimit:
        limit = self._replica._time_limit()
        limit.start(self._since_s)
        if self._is_shared:
            limit.hear(self._common_s(), now_s)
        return limit

    def is_early(self, now_s: float) -> bool:
        """Returns whether another round now would send more than the study's terms announce.

        If rounds cannot grow longer, a fast site spreads the planned ones over the whole time.
        """
        members = self._replica.members
        if not self.is_open_ended or members.terms.is_paced:
            return False
        planned_s = max(0, self.left(self._replica.name)) * members.iteration_s
        return planned_s < self._running_limit(now_s).left_s(now_s)

    def _common_s(self) -> float:
        """Returns the time that two sites have reached, so that no single one can end a study."""
        replica, current = self._replica, self._replica.members.current
        times_s = sorted(
            status.trained_s
            for site, status in replica.statuses.items()
            if site in current and status.vote.epoch[0] == replica.status.vote.epoch[0]
        )
        return max(times_s[:-1], default=0.0)

    def shortened(self, length: int, iteration_s: float, now_s: float) -> int:
        """Returns how many of a round's `length` iterations come before the site's end."""
        if not self.is_open_ended:
            return min(length, max(0, self.left(self._replica.name)) or length)
        fitting = self._running_limit(now_s).left_s(now_s) / max(iteration_s, 1e-3)
        return min(length, max(1, math.ceil(fitting)))

    # -- scores ------------------------------------------------------------------------------------

    def scorings_due(self, times: int, now_s: float) -> int:
        """Returns how many of so many scorings are due. The last is that of the result."""
        replica, current = self._replica, self._replica.members.current
        if not self.is_open_ended:
            done = sum(replica.iterations().get(site, 0) for site in current)
            return min(times * done // max(1, sum(map(self.goal, current))), times - 1)
        if now_s < self._scores_from_s or replica.is_out_of_time:
            return 0
        return replica._time_limit().parts_over(times, now_s)

    def scored(self, from_s: float, now_s: float) -> None:
        """Notes a scoring. It counts toward a time that the sites share, but not toward its own."""
        self._scores_from_s = now_s + _TRAINING_PER_SCORING * (now_s - from_s)
        self._awaited = ""
        if not self._is_shared:
            self._since_s = now_s

    # -- with a number of iterations ---------------------------------------------------------------

    @property
    def _keeps_pace(self) -> bool:
        return self._is_shared and not self._replica.members.limit_s

    def _others_left(self, now_s: float) -> dict[str, int]:
        replica, stalled = self._replica, self.stalled(now_s)
        return {
            site: left
            for site in replica.present(now_s)
            if site != replica.name and not replica.statuses[site].is_done
            if site not in stalled and (left := self.left(site)) > 0
        }

    def awaited(self, length: int, now_s: float) -> str:
        """Returns the site to wait for before a round of `length` iterations, or an empty string.

        That site has more iterations left than this one, so the sites never all wait.
        """
        if self._awaited:
            self.waits_s[self._awaited] += now_s - self._awaited_s
        own = self.left(self._replica.name)
        others = self._others_left(now_s) if self._keeps_pace and own > 0 else {}
        self._met = {site: self._met.get(site, (own, left)) for site, left in others.items()}
        lead = min(length, _LEAD_SHARE * own)
        lagging = [site for site, left in others.items() if self._due(site, left) > own + lead]
        self._awaited, self._awaited_s = max(lagging, key=others.__getitem__, default=""), now_s
        self.note_wait(lagging, now_s)
        return self._awaited

    def note_wait(self, sites: Iterable[str], now_s: float) -> None:
        """Notes that this site cannot go on until `sites` do."""
        for site in sites if self._is_shared else ():
            self._standing.setdefault(site, (self.left(site), now_s))

    def stalled(self, now_s: float) -> set[str]:
        """Returns the online sites that were awaited in vain for `wait_s`, until they move."""
        replica, present = self._replica, self._replica.present(now_s)
        self._standing = {
            site: (left, since_s)
            for site, (left, since_s) in self._standing.items()
            if site in present and left == self.left(site) and not replica.statuses[site].is_done
        }
        latest_s = now_s - self._patience_s
        return {site for site, (_, since_s) in self._standing.items() if since_s <= latest_s}

    def _due(self, site: str, left: int) -> float:
        """Returns the iterations that this site should have left while `site` has `left`.

        A site that was away catches up evenly. But a generator that does not tell sites apart would
        then favor its images, so there it stays behind, and the others go on after their goals.
        """
        own, theirs = self._met[site]
        missed = max(0, theirs - own)
        return left - missed * (left / theirs if self._plan.model.sites else 1)

    def is_ending(self, now_s: float) -> bool:
        """Returns whether this site is at its goal, and all others are about to be."""
        if not self._keeps_pace or self.left(self._replica.name) != 0:
            return False
        most = max(self._others_left(now_s).values(), default=0)
        return most <= _TAIL_ROUNDS * self._plan.exchange_every

    def take_waits_s(self) -> dict[str, float]:
        """Returns the waits before the round that has ended, and forgets them."""
        waits_s = dict(self.waits_s)
        self.waits_s.clear()
        return waits_s

    # -- what a site says --------------------------------------------------------------------------

    def progress_line(self) -> str:
        replica, counts = self._replica, []
        for site in replica.members.current:
            extra = 0 if self.is_open_ended else max(0, -self.left(site))
            count = f"`{site}` {replica.iterations().get(site, 0) - extra:,}"
            counts.append(f"{count} (and {extra:,} more beside slower sites)" if extra else count)
        if not self.is_open_ended:
            return f"iterations of {self.goal(replica.name):,}: {', '.join(counts)}"
        limit_s = replica.members.limit_s
        used, whole = map(duration_text, (min(replica.status.trained_s, limit_s), limit_s))
        return f"iterations after {used} of {whole}: {', '.join(counts)}"

    def stall_warnings(self, now_s: float) -> list[str]:
        return [
            f"warning: `{site}` is online but has made no progress for "
            f"{duration_text(self._patience_s)}, so this site trains on without it; the result "
            "waits for it unless it is stopped, or a steward runs `p2pgan study remove`"
            for site in sorted(self.stalled(now_s))
        ]

    def shortfalls(self, result: Result) -> list[str]:
        """Returns a line for each site that was cut short, or has trained far less than another."""
        replica, lines = self._replica, []
        counts = {site: result.iterations.get(site, 0) for site in replica.members.current}
        first = max(counts, key=counts.__getitem__)
        was_ended = replica.members.ordered("end", replica.status.vote.epoch[0])
        for site, count in counts.items():
            status = replica.statuses.get(site)
            is_cut_short = was_ended or not (status and status.is_done and status.round)
            if is_cut_short and count < (goal := self.goal(site)):
                lines.append(f"`{site}` has contributed only {count:,} of {goal:,} iterations")
            elif self._is_shared and count < _FEW * counts[first]:
                lines.append(
                    f"`{site}` has contributed only {count_text(count, 'iteration')} and `{first}` "
                    f"{counts[first]:,}, so its images may be learned less well; "
                    "`p2pgan study extend --iterations` trains all sites equally"
                )
        return lines

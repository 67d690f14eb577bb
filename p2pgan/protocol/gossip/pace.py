"""How many iterations a peer makes in a round, so that unequal machines train together.

Each paired node proposes a round: `exchange_every` iterations, or more to suit its links. With a
time limit, the proposal that takes the least time holds, and every node makes as many iterations as
fit. With a number of iterations, the proposal with the fewest holds, and fast nodes wait for slow
ones; such rounds grow only in a run that has a `round_max`. Nodes pass on a proposal as it was
made, and never a time derived from it, because noise would then shorten the rounds again and again.
"""

import math
from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from p2pgan.errors import LocalProtocolError
from p2pgan.protocol.core import Core
from p2pgan.protocol.instructions import Send
from p2pgan.protocol.links.handshake import Link
from p2pgan.protocol.messages import MAX_COUNT, MAX_SECONDS, Elapsed, Speed
from p2pgan.protocol.settings import PeerSettings
from p2pgan.protocol.stopping import TimeLimit

SLACK: Final = 1.1
"""The factor by which a node's round may outlast that of the fastest machine."""

WAIT_MIN_S: Final = 0.25
"""The shortest timeout. Below it, the delays of a busy machine would pass for a slow link."""

TIME_NEWS_S: Final = 1.0
"""A neighbor's time is news if it is so far ahead of a node's own."""

_BEHIND_S: Final = 5.0
"""A node answers a neighbor whose time is so far behind its own, which no delay explains."""

_VALID_ROUNDS: Final = 16
"""The rounds after which a machine's speed is forgotten, since that machine may have left."""

_SPEEDS_KEPT: Final = 32

_UNSCORED_MIN: Final = 4
"""The fewest rounds between two timed scorings, so that a slow machine still gets to train."""

CATCH_UP_MAX: Final = 4
"""The longest round, in usual ones, of a node that makes up for missed rounds or has slow links."""

_TRANSFERS_IN_ROUND: Final = 3
"""A round should train for so many times the transfer on the node's best link."""

MATURE_MAX, _MATURE_TRANSFERS = 8, 12
"""What replaces these two numbers for a mature generator."""

_MATURE_FROM: Final = 480
"""The iterations after which a generator is mature, counting those of the run it starts from."""

_BRIEF_S: Final = 1.5
"""With a `round_max`, rounds as brief as a GPU's grow up to this time as if they were mature."""

_GROWS_FROM: Final = 32
"""A round grows toward `round_max` only as far as the generator has trained beyond this age, since
young networks drift apart the fastest."""

_FOR_A_NEIGHBOR_MAX: Final = 2
"""The longest round, in usual ones, that lets a slow neighbor make one iteration in it."""

_MEASURED_S: Final = 2.0
"""A speed is a mean over about this time, or over two rounds if they take longer."""

_OUTLIER: Final = 3.0
"""A round counts as at most so many times slower than the last ones, as the node may have hung."""

_OVERTIME_ROUNDS, _OVERTIME_MAX_S = 2, 10.0
"""A round may go on after the time limit for the shorter of these, and is then cut short."""


class Pace:
    """Decides how long a node's rounds are, when it scores, and when its time is over."""

    __slots__ = ("_age", "_front", "_measured", "_rounds", "_scores", "_settings", "_speeds",
                 "_unscored", "is_regular", "is_scored", "iteration_s", "limit", "span",
                 "transfer_s", "used_s")  # fmt: skip

    def __init__(self, settings: PeerSettings) -> None:
        self._settings, self.limit = settings, TimeLimit(settings.limit_s)
        self.used_s = 0.0
        """For how long the run had trained at the end of the node's last round."""
        self._scores = self._unscored = 0
        """The scorings that were due by time, and the rounds trained since the last one."""
        self.is_scored = False
        """Whether the generator is scored after that round."""
        self.is_regular = not (self.limit.is_set and settings.pairing)
        """Whether all rounds have ended at multiples of `exchange_every`."""
        self._rounds, self._age = 0, 0.0
        self.span = range(0)
        """The iterations of the current round, if the run has a number of them and may grow."""
        self._front = 0
        """The iterations that the node's last partner had made at their meeting."""
        self.iteration_s = 0.0
        """The recent time of an iteration; 0 until it is known."""
        self._measured = 0.0
        """The iterations that this time is a mean of, with older ones discounted."""
        self._speeds: dict[str, Speed] = {}
        """The latest speeds of the fastest other machines, if the nodes propose rounds."""
        self.transfer_s = 0.0
        """The recent time of a transfer on the node's best link."""

    @property
    def _may_grow(self) -> bool:
        """Whether rounds grow although the run has a number of iterations."""
        return bool(self._settings.round_max) and not self.limit.is_set

    def _has_grown(self, rounds: int, iterations: int) -> bool:
        """Returns whether usual rounds cannot have brought a node so far."""
        return self._may_grow and iterations > (rounds + 1) * self._settings.exchange_every

    def _size(self, proposal: Speed) -> float:
        return _round_s(proposal) if self.limit.is_set else proposal.length

    @property
    def fastest(self) -> Speed | None:
        """The shortest proposal of another node that this one has lately heard of."""
        return min(self._speeds.values(), key=self._size, default=None)

    @property
    def proposal(self) -> Speed:
        """The round that suits this node.

        Without a time limit it is that of a mature generator, which each node shortens by its age
        itself, since a proposal is passed on long after it was made. It is 0 before any transfer.
        """
        settings = self._settings
        length = usual = settings.exchange_every
        for_link = _MATURE_TRANSFERS * self.transfer_s / (self.iteration_s or math.inf)
        if self._may_grow:
            length = math.ceil(min(max(usual, for_link), settings.round_max)) if for_link else 0
        elif self.limit.is_set and self.iteration_s:
            ratios = (one.iteration_s / (SLACK * self.iteration_s) for one in self._speeds.values())
            for_neighbors = [one for one in ratios if one <= _FOR_A_NEIGHBOR_MAX * usual]
            wanted = max(usual, self._for_age(for_link, self.iteration_s), *for_neighbors)
            length = math.ceil(min(wanted, _longest(settings, self._age)))
        return Speed(settings.identity.node, self._rounds, self.iteration_s, length)

    def _for_age(self, length: float, iteration_s: float) -> float:
        """Returns the iterations that suit a link today, given those for a mature generator."""
        if _is_mature(self._settings, self._age):
            return length
        brief = _BRIEF_S / iteration_s if self._settings.round_max else 0.0
        return max(length / _MATURE_TRANSFERS * _TRANSFERS_IN_ROUND, min(length, brief))

    @property
    def agreed(self) -> Speed:
        """The proposal that holds."""
        own, usual = self.proposal, self._settings.exchange_every
        proposals = [one for one in (own, *self._speeds.values()) if one.length]
        if not proposals:
            return replace(own, length=usual)
        best = min(proposals, key=self._size)
        if not self._may_grow:
            return best
        length = min(
            self._for_age(best.length, best.iteration_s), _longest(self._settings, self._age)
        )
        return replace(best, length=max(1, int(length) // usual) * usual)

    @property
    def round_s(self) -> float:
        """The time for which a round should train; 0 until it is known."""
        return _round_s(self.agreed)

    @property
    def left_s(self) -> float:
        """The time that was left when the node's round began; infinite without a limit."""
        return self.limit.limit_s - self.used_s

    @property
    def is_out_of_time(self) -> bool:
        return self.used_s >= self.limit.limit_s

    def until_cut_s(self, now: float) -> float:
        """Returns for how long the current round may still train; infinite without a limit."""
        overtime_s = min(_OVERTIME_ROUNDS * self.round_s or math.inf, _OVERTIME_MAX_S)
        return max(0.0, self.limit.left_s(now)) + overtime_s

    def is_complete(self, rounds: int, iterations: int) -> bool:
        """Returns whether a node has trained all that the run asks for."""
        has_all_rounds = rounds >= self._settings.rounds or not self.is_regular
        return has_all_rounds and iterations >= self._settings.iterations

    def joined_at(self, rounds: int, iterations: int) -> tuple[int, int]:
        """Returns the rounds and iterations of a newcomer, given those of its first networks."""
        settings = self._settings
        if self.limit.is_set:  # no number of iterations is due, so it counts only its own
            return min(rounds, settings.rounds - 1), 0
        if iterations >= settings.iterations:  # the last round may be shorter
            return settings.rounds, settings.iterations
        if self._has_grown(rounds, iterations):
            return rounds, iterations
        return iterations // settings.exchange_every, iterations

    def resumed_at(self, rounds: int, done: int) -> int:
        """Returns the rounds that are over at a checkpoint with `done` iterations in `rounds`.

        Raises:
            LocalProtocolError: if the checkpoint does not fit the run.
        """
        settings, every = self._settings, self._settings.exchange_every
        is_short = done % every and rounds == done // every + 1
        if is_short and done < settings.iterations and self.is_regular:
            # If a finished run is extended, its short last round is completed first.
            rounds -= 1
        fits = 0 <= rounds <= settings.rounds and 0 <= done <= settings.iterations
        begun = min(rounds * every, settings.iterations)
        if self._has_grown(rounds, done) or (self._may_grow and done == settings.iterations):
            self.is_regular = False
        is_free = self.limit.is_set or self._may_grow  # such rounds may have any length
        is_behind = (is_free or settings.pairing is not None) and 0 <= done <= begun
        if not is_behind and not (fits and (is_free or begun <= done <= begun + every)):
            raise LocalProtocolError(
                message=f"the checkpoint has {done} iterations in {rounds} rounds, which does "
                f"not fit a run of {settings.iterations} iterations in rounds of {every}",
                at="checkpoint",
                hint="resume with the run's original settings",
            )
        return rounds

    def restore(self, used_s: float) -> None:
        self.limit, self.used_s = TimeLimit(self._settings.limit_s, used_s), used_s

    def begin(self, now: float) -> None:
        self.limit.start(now)
        self.used_s = self.limit.used_s(now)
        self._scores = self.limit.parts_over(self._settings.timed_scores, now)

    def finish_round(self, rounds: int, now: float) -> None:
        """Reads the clock at the end of the round with the number `rounds`."""
        settings, self.used_s = self._settings, self.limit.used_s(now)
        before, self._scores = self._scores, self.limit.parts_over(settings.timed_scores, now)
        usual, passed = settings.exchange_every, range(rounds, rounds + 1)
        if self._may_grow and not self.is_regular:  # scores are due by the usual rounds
            passed = range(self.span.start // usual + 1, self.span.stop // usual + 1)
        by_rounds = any(one <= settings.rounds and settings.is_scored(one) for one in passed)
        by_time = self._scores > before and self._unscored >= _UNSCORED_MIN
        self.is_scored = by_rounds or by_time
        self._unscored = 0 if self.is_scored else self._unscored + 1
        self._rounds = rounds
        self._speeds = {node: one for node, one in self._speeds.items() if self._is_valid(one)}

    def trained(self, iterations: int, train_s: float | None) -> None:
        if not (iterations and train_s):
            return
        each_s = min(train_s / iterations, _OUTLIER * self.iteration_s or math.inf, MAX_SECONDS)
        # The first iterations also prepare the training, so they are forgotten.
        if self._measured <= 1 and _OUTLIER * each_s < self.iteration_s:
            self._measured = 0.0
        if self.iteration_s:
            self._measured = self._measured * max(0.5, 1 - train_s / _MEASURED_S) + iterations
        share = iterations / (self._measured or iterations)
        self.iteration_s += share * (each_s - self.iteration_s)

    def hear(self, speed: Speed | None) -> None:
        """Takes the speed of a neighbor, or one that the neighbor has passed on."""
        if speed is None or not self._is_valid(speed):
            return
        if not (self.limit.is_set or (self._may_grow and speed.length)):
            return
        if speed.round >= self._speeds.get(speed.node, speed).round:
            longest = _longest(self._settings, age=math.inf)
            length = min(max(self._settings.exchange_every, speed.length), longest)
            self._speeds[speed.node] = replace(speed, length=length)
        if len(self._speeds) > _SPEEDS_KEPT:
            del self._speeds[max(self._speeds.values(), key=self._size).node]

    def met(self, iterations: int) -> None:
        """Takes the iterations of a partner, so that a node that has fewer makes up for them."""
        self._front = iterations

    def usual_rounds(self, claimed: int, rounds: int, iterations: int) -> int:
        """Returns the most training, in usual rounds, behind networks of the round `claimed`.

        The node itself has made `rounds` and `iterations`. With a number of iterations, its rounds
        are as long as everybody's, so only later ones count at the limit. With a time limit all
        do, since a machine that it has never heard of may be far faster.
        """
        usual, longest = self._settings.exchange_every, self._settings.round_max
        if longest <= usual:
            return claimed
        if self.limit.is_set:
            return max(claimed, rounds) * longest // usual
        known = max(iterations, self.span.stop, self._front)
        return (known + max(0, claimed - rounds - bool(self.span)) * longest) // usual

    def _is_valid(self, speed: Speed) -> bool:
        is_known = speed.iteration_s > 0 and speed.node != self._settings.identity.node
        return is_known and speed.round + _VALID_ROUNDS > self._rounds

    def length(self, rounds: int, iterations: int) -> int:
        """Returns the iterations of the next round, after so many `rounds` and `iterations`."""
        settings = self._settings
        usual, left = settings.exchange_every, settings.iterations - iterations
        is_behind = settings.pairing is not None and iterations < rounds * usual
        # A newcomer or a slow machine has few iterations of its own, but the others' rounds.
        self._age = settings.earlier_iterations + max(iterations, rounds * usual)
        common = self.agreed.length if self._may_grow else usual
        self.is_regular &= common == usual and not (
            is_behind or self._has_grown(rounds, iterations)
        )
        if self.is_regular and self.limit.is_set:
            length = usual - iterations % usual
        elif self.is_regular:
            length = (rounds + 1) * usual - iterations
        elif self.limit.is_set and not self.iteration_s:
            length = 1  # a machine may be very slow, so a single iteration measures it first
        elif self.limit.is_set:
            left_s = self.left_s + self.iteration_s
            fitting = int(min(SLACK * self.round_s, left_s) / self.iteration_s)
            length = max(1, min(self.agreed.length, fitting))
        else:
            front = max(self._front, iterations, rounds * usual)
            rounds_left = math.ceil((settings.iterations - front) / common)
            due = math.ceil(left / rounds_left) if rounds_left > 0 else 0
            length = min(max(common, due), CATCH_UP_MAX * common)
        if self._may_grow:
            self.span = range(iterations, iterations + min(length, left))
        return min(length, left)


class TimeNews:
    """Keeps a pushing node's time in step with its neighbors'. Pairs do that in their offers."""

    def __init__(self, core: Core, settings: PeerSettings, pace: Pace) -> None:
        self._core, self._settings, self._pace = core, settings, pace

    def tell(self, links: Iterable[Link]) -> None:
        if not self._pace.limit.is_running or self._settings.pairing is not None:
            return
        used_s = min(self._pace.limit.used_s(self._core.now), MAX_COUNT)
        for link in links:
            if link.is_ready and link.route is not None:
                message = Elapsed(clock=self._core.tick(), used_s=used_s)
                self._core.emit(Send(peer=link.peer, message=message))

    def hear(self, link: Link, used_s: float) -> bool:
        """Takes a neighbor's time, and returns whether it is news."""
        if not self._settings.trusts_time or self._pace.limit.is_held:
            return False
        own_s = self._pace.limit.used_s(self._core.now)
        if used_s < own_s - _BEHIND_S:
            self.tell([link])
        self._pace.limit.hear(used_s, self._core.now)
        return used_s > own_s + TIME_NEWS_S


def _is_mature(settings: PeerSettings, age: float) -> bool:
    return (settings.is_paced or settings.round_max > 0) and age >= _MATURE_FROM


def _longest(settings: PeerSettings, age: float) -> int:
    """Returns the most iterations that a proposal may have, for a generator of this `age`."""
    usual_ones = MATURE_MAX if _is_mature(settings, age) else CATCH_UP_MAX
    least = settings.exchange_every * (usual_ones if settings.limit_s < math.inf else 1)
    return max(least, int(min(settings.round_max, age - _GROWS_FROM)))


def _round_s(speed: Speed) -> float:
    return speed.length * speed.iteration_s

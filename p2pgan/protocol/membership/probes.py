"""Direct and indirect probes of neighbors.

Neighbors are probed in turn, in a new random order each pass, and suspects out of turn:

    pinged --no answer in time--> helped, pinged again --still none--> silent
    pinged --answer, or any message--> over
    helped --answer to us or to a helper, or any message--> over

Helpers are common neighbors; they ping the subject and report the result. Without a connection, a
probe begins with them.

The timeout adapts to each neighbor's response times, including late ones. Any message is a sign of
life, since answers queue behind vectors on a slow link. A neighbor that we have not met since our
start is not probed: it may not be up yet.
"""

from dataclasses import dataclass
from typing import Final

from p2pgan.protocol.core import Core
from p2pgan.protocol.instructions import CancelTimer, SetTimer
from p2pgan.protocol.membership.table import MemberTable, Neighbors, RumorQueues
from p2pgan.protocol.messages import Ask, Ping, Pong
from p2pgan.protocol.settings import MembershipSettings
from p2pgan.protocol.timers import Alarms, Deadline, DeadlineSettings

HEALTH_MAX: Final = 8
"""The worst local health, at which probes are nine times slower. memberlist stops at 7."""


class LocalHealth:
    """A score of how overloaded this node seems, from 0 (healthy) to `HEALTH_MAX`.

    A node short of processor time reads replies late, and would suspect all its peers. With a
    higher score it pings less often and waits longer (Lifeguard: Dadgar, Phillips, Currey 2018;
    memberlist `awareness.go`).
    """

    __slots__ = ("score",)

    def __init__(self) -> None:
        self.score = 0

    def better(self) -> None:
        """Lowers the overload score by one, after a ping was answered in time."""
        self.score = max(0, self.score - 1)

    def worse(self) -> None:
        """Raises the overload score by one, after a ping got no reply or this node was wrongly
        suspected."""
        self.score = min(HEALTH_MAX, self.score + 1)

    @property
    def factor(self) -> int:
        """The factor by which ping intervals and timeouts are stretched while this node is
        overloaded."""
        return 1 + self.score


PROBE_TIMER: Final = "member-probe"
ANSWER_TIMER: Final = "member-answer"

HELP_TIMES: Final = 1.5
"""The timeout of an indirect probe, in direct timeouts: it adds a round trip to the helper."""

MAX_TIMES: Final = 6
"""The longest adaptive timeout, in multiples of `timeout_s`."""

MAX_FAVOURS: Final = 64
"""Concurrent probes on behalf of others; further requests are ignored."""


@dataclass(slots=True, kw_only=True)
class Probe:
    """A check in progress of whether `peer` is alive, by a direct ping or through other nodes."""

    peer: str
    sent_s: float
    is_pinged: bool = False
    """Whether the direct ping was sent."""
    helpers: tuple[str, ...] | None = None
    """The peers asked for an indirect probe; `None` before that stage."""
    is_answered: bool = False
    """Whether any helper has replied."""
    asker: str = ""
    """The peer that requested this probe; empty for our own."""
    number: int = 0
    """The number of the asker's probe."""


class Probes:
    """Checks whether neighbors are alive by pinging them in turn, directly or through other nodes.

    Invariant: every check (probe) in progress has a timeout set.
    """

    __slots__ = ("_alarms", "_core", "_deadlines", "_heard_s", "_news", "_number", "_open",
                 "_order", "_pinged", "_round", "_soon", "_table", "_timing", "_under",
                 "_voice", "health")  # fmt: skip

    def __init__(
        self,
        core: Core,
        settings: MembershipSettings,
        voice: Neighbors,
        table: MemberTable,
        news: RumorQueues,
    ) -> None:
        self._core = core
        self._timing = settings.timing
        self._order = settings.order
        self._voice = voice
        self._table = table
        self._news = news
        self.health = LocalHealth()
        self._alarms = Alarms[int](core, ANSWER_TIMER)
        self._number = 0
        self._open: dict[int, Probe] = {}
        self._under: dict[str, int] = {}
        """Number of our own probe of a peer that is under way."""
        self._pinged: dict[str, tuple[int, float]] = {}
        """Number and time of the last ping to a peer, until it is answered, however late."""
        self._heard_s: dict[str, float] = {}
        """The time of each peer's last message; peers never met are missing."""
        self._deadlines: dict[str, Deadline] = {}
        self._round: list[str] = []
        """The peers left in this pass, the next one last."""
        self._soon: dict[str, None] = {}
        """The peers to probe out of turn."""

    # -- turns -------------------------------------------------------------------------------------

    def begin(self) -> None:
        self._set_timer()

    def turn(self) -> None:
        """Probes the next neighbor. Called when the probe timer fires."""
        peer = self._next()
        if peer is not None:
            self.probe(peer)
        self._set_timer()

    def soon(self, peer: str) -> None:
        """Schedules `peer` to be pinged next, ahead of the regular order."""
        self._soon[peer] = None

    def _set_timer(self) -> None:
        at_s = self._core.now + self._timing.probe_s * self.health.factor
        self._core.emit(SetTimer(name=PROBE_TIMER, at_s=at_s))

    def _next(self) -> str | None:
        neighbors = self._voice.neighbors()
        while self._soon:
            peer = next(iter(self._soon))
            del self._soon[peer]
            if peer in neighbors and self._is_due(peer):
                return peer
        left = len(self._round) + len(neighbors)
        for _ in range(left):
            if not self._round:
                self._round = [*self._order(neighbors)]
            peer = self._round.pop()
            if peer in neighbors and self._is_due(peer):
                return peer
        return None

    def _is_due(self, peer: str) -> bool:
        return self._may_miss(peer) and peer not in self._under

    def _may_miss(self, peer: str) -> bool:
        return peer in self._heard_s and self._table.state(peer) in ("alive", "suspect")

    # -- a probe -----------------------------------------------------------------------------------

    def probe(self, peer: str) -> None:
        """Starts checking whether a neighbor is alive. If it is not connected, other
        nodes ping it."""
        if self._is_due(peer):
            number = self._begin(peer)
            if not self._open[number].is_pinged:
                self._seek_help(number)

    def greet(self, peer: str) -> None:
        """Pings a neighbor right after its handshake. If no connection is open yet, nothing
        happens."""
        if peer in self._voice.neighbors() and self._is_due(peer):
            number = self._begin(peer)
            if not self._open[number].is_pinged:
                self._close(number)

    def _begin(self, peer: str) -> int:
        number = self._send(Probe(peer=peer, sent_s=self._core.now))
        self._under[peer] = number
        return number

    def rescue(self, peer: str) -> None:
        """Asks other nodes to ping a neighbor at once, because this node's connection
        to it broke."""
        self.probe(peer)
        number = self._under.get(peer)
        if number is not None and self._open[number].helpers is None:
            self._seek_help(number)

    def favour(self, asker: str, ask: Ask) -> None:
        """Pings the neighbor named in `ask` on behalf of `asker`, which could not reach it
        directly."""
        favours = len(self._open) - len(self._under)
        if ask.subject in self._voice.neighbors() and favours < MAX_FAVOURS:
            sent_s = self._core.now
            self._send(Probe(peer=ask.subject, sent_s=sent_s, asker=asker, number=ask.number))

    def _send(self, probe: Probe) -> int:
        self._number += 1
        number, peer = self._number, probe.peer
        self._open[number] = probe
        probe.is_pinged = self._say_ping(peer, number)
        if probe.is_pinged:
            self._pinged[peer] = (number, self._core.now)
        self._alarms.put(number, self._limit_s(peer) if probe.is_pinged else 0.0)
        return number

    def _say_ping(self, peer: str, number: int) -> bool:
        ping = Ping(
            clock=self._core.tick(),
            number=number,
            digest=self._table.digest,
            rumors=self._news.take(peer),
        )
        return self._voice.say(peer, ping)

    def _seek_help(self, number: int) -> None:
        """Asks shared neighbors to ping the target of probe `number`, and pings
        it again directly."""
        probe = self._open[number]
        if probe.sent_s < self._core.now:
            probe.is_pinged = self._say_ping(probe.peer, number) or probe.is_pinged
        around = frozenset(self._voice.around(probe.peer))
        common = [peer for peer in self._voice.neighbors() if peer in around]
        asked: list[str] = []
        if common:
            for peer in self._order(common):
                if len(asked) == self._timing.helpers:
                    break
                if self._may_miss(peer) and self._say_ask(peer, number, probe.peer):
                    asked.append(peer)
        probe.helpers = tuple(asked)
        wait_s = HELP_TIMES * self._limit_s(probe.peer) if asked or probe.is_pinged else 0.0
        self._alarms.put(number, wait_s)

    def _say_ask(self, helper: str, number: int, subject: str) -> bool:
        rumors = self._news.take(helper)
        ask = Ask(clock=self._core.tick(), number=number, subject=subject, rumors=rumors)
        return self._voice.say(helper, ask)

    def _limit_s(self, peer: str) -> float:
        """Returns how many seconds to wait for `peer` to answer a ping."""
        least_s = self._timing.timeout_s
        known = self._deadlines.get(peer)
        usual_s = least_s if known is None else min(known.limit_s, MAX_TIMES * least_s)
        return usual_s * self.health.factor

    def silent(self) -> list[str]:
        """Handles the pings that have timed out, and returns the neighbors to suspect of having
        failed.

        A neighbor that missed only the direct ping is first pinged through other nodes.
        """
        suspects = []
        for number in self._alarms.take():
            probe = self._open[number]
            if self._heard_s.get(probe.peer, probe.sent_s) > probe.sent_s:
                self._close(number)
                if not probe.is_pinged:  # the message may predate the broken connection
                    self.soon(probe.peer)
            elif probe.asker:
                self._close(number)
                self._report(probe, is_there=False)
            elif probe.helpers is None:
                self._seek_help(number)
            else:
                self._close(number)
                if (probe.is_pinged or probe.helpers) and not probe.is_answered:
                    self.health.worse()
                suspects.append(probe.peer)
        return suspects

    def _close(self, number: int) -> None:
        probe = self._open.pop(number)
        self._alarms.drop(number)
        if not probe.asker:
            del self._under[probe.peer]

    # -- answers -----------------------------------------------------------------------------------

    def heard(self, peer: str) -> None:
        """Records that a message came from `peer`, which shows that it is alive."""
        self._heard_s[peer] = self._core.now

    def answered(self, peer: str, pong: Pong) -> None:
        """Handles the reply to a ping, from the pinged node or from a node that pinged
        it for us."""
        probe = self._open.get(pong.number)
        if pong.subject in ("", peer):
            self._observe(peer, pong.number)
            if probe is not None and probe.peer == peer:
                self._over(pong.number, probe, is_degraded=pong.is_degraded)
        elif probe is not None and probe.peer == pong.subject and peer in (probe.helpers or ()):
            probe.is_answered = True
            if pong.is_there:
                self._close(pong.number)

    def _over(self, number: int, probe: Probe, *, is_degraded: bool) -> None:
        self._close(number)
        if probe.asker:
            self._report(probe, is_there=True, is_degraded=is_degraded)
        elif probe.helpers is None:
            self.health.better()

    def _observe(self, peer: str, number: int) -> None:
        last = self._pinged.get(peer)
        if last is not None and last[0] == number:
            del self._pinged[peer]
            if peer not in self._deadlines:
                least_s = self._timing.timeout_s
                self._deadlines[peer] = Deadline(DeadlineSettings(first_s=least_s, min_s=least_s))
            self._deadlines[peer].observe(self._core.now - last[1])

    def _report(self, probe: Probe, *, is_there: bool, is_degraded: bool = False) -> None:
        pong = Pong(
            clock=self._core.tick(),
            number=probe.number,
            subject=probe.peer,
            is_there=is_there,
            is_degraded=is_degraded,
            rumors=self._news.take(probe.asker),
        )
        self._voice.say(probe.asker, pong)

    # -- ends --------------------------------------------------------------------------------------

    def gone(self, peer: str) -> None:
        """Forgets the pings and response times of a peer that has died or left."""
        number = self._under.get(peer)
        if number is not None:
            self._close(number)
        self._deadlines.pop(peer, None)
        self._pinged.pop(peer, None)
        self._heard_s.pop(peer, None)
        self._soon.pop(peer, None)

    def rest(self) -> None:
        """Stops this node's regular pings. It still pings neighbors when other nodes ask it to."""
        self._core.emit(CancelTimer(name=PROBE_TIMER))

    def stop(self) -> None:
        self.rest()
        self._alarms.clear()
        self._open.clear()
        self._under.clear()

    def validate(self) -> None:
        assert len(self._under) <= len(self._open), "a tracked probe is not open"

    def validate_all(self) -> None:
        self.validate()
        for number in self._open:
            assert self._alarms.has(number), f"probe {number} never ends"
            self._alarms.validate(number)
        for peer, number in self._under.items():
            assert self._open[number].peer == peer, f"{peer}: tracks another peer's probe"

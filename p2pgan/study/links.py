"""A running site's connections: it answers members and invited sites, and calls other members."""

import threading
import time
from collections import Counter
from collections.abc import Callable
from contextlib import closing, suppress
from typing import Final

import msgspec

from p2pgan.daemon.network.calls import Desk, Line
from p2pgan.daemon.network.names import is_loopback
from p2pgan.errors import ConfigError, RemoteProtocolError, TransportError
from p2pgan.overlay.addresses import USUAL_PORT, with_host
from p2pgan.study.folder import StudyFolder
from p2pgan.study.members import Member
from p2pgan.study.replica import PRESENT_S, Letter, Replica, Some
from p2pgan.study.signing import Key, Signed, decoded

WORDS_BYTES: Final = 2_000_000
"""The size limit of a message, not counting its vectors."""

_PAUSE_S: Final = 0.1
"""The pause between two letters that carry no weights; it is multiplied by the number of sites."""

_RETRY_S: Final = 2.0


class Application(msgspec.Struct, frozen=True):
    """An invited site's request to the site that invited it.

    Without `keys`, it asks only for the study's settings and members. With its two public keys, it
    asks to become a member.
    """

    keys: tuple[Key, Key] | None = None


class Welcome(msgspec.Struct, frozen=True, kw_only=True):
    """The reply to an invited site: the study's signed terms and member list, or a refusal."""

    founding: Signed | None = None
    entries: Some = []
    host: str = ""
    """The host that the request came from."""
    refusal: str = ""


class Links:
    """Runs the threads that exchange a study's state between this site and the other sites.

    The threads hold `lock` while they use `replica`, this site's copy of that state.
    """

    def __init__(
        self,
        folder: StudyFolder,
        replica: Replica,
        lock: threading.RLock,
        say: Callable[[str], None],
    ) -> None:
        self._folder, self._replica, self._lock, self._say = folder, replica, lock, say
        self._limit = 8 * replica.codec.values + 3 * replica.codec.bytes + WORDS_BYTES
        self._called_s: dict[str, float] = {}
        self._callers: set[str] = set()
        self.stop = threading.Event()
        self.failure: BaseException | None = None
        """The exception that ended a thread, if any. The site then stops."""
        self.sent = Counter[str]()
        """The bytes sent, by receiver."""
        self._threads: list[threading.Thread] = []

    def listen(self) -> str:
        """Starts accepting connections, and returns the address that other sites should use.

        Returns an empty string if this site is configured not to listen.
        """
        site = self._folder.site
        if site.address == "none":
            return ""
        host = f"[{site.host}]" if ":" in site.host else site.host
        address = site.address or f"tcp://{host}:{site.port or USUAL_PORT}"
        place = address if is_loopback(address) else with_host(address, "*")
        try:
            desk = Desk(place, self._folder.pair, self._limit_of, self._answer, self._say)
        except TransportError:
            if site.address:
                raise
            place = f"{place.rpartition(':')[0]}:0"
            desk = Desk(place, self._folder.pair, self._limit_of, self._answer, self._say)
        self.start(desk.serve, self.stop)
        if not site.address:  # others remember the port
            self._folder.write("site.json", msgspec.structs.replace(site, port=desk.port))
        return f"{address.rpartition(':')[0]}:{desk.port}"

    def start(self, work: Callable[..., None], *arguments: object) -> None:
        """Runs `work` in a background thread, and stores any exception in `self.failure`."""

        def guarded() -> None:
            try:
                work(*arguments)
            except BaseException as error:  # noqa: BLE001 - the main thread raises it
                self.failure = error

        self._threads.append(threading.Thread(target=guarded, name="p2pgan-study", daemon=True))
        self._threads[-1].start()

    def call_new_members(self) -> None:
        """Starts a thread that keeps connecting to a member site, for each one that
        has none yet."""
        for peer in {*self._replica.members.current} - self._callers - {self._replica.name}:
            self._callers.add(peer)
            self.start(self._call, peer)

    def close(self) -> None:
        """Tells all threads to stop, and waits up to 2 seconds. A thread that is blocked is
        abandoned."""
        self.stop.set()
        end_s = time.monotonic() + _RETRY_S
        for thread in self._threads:
            thread.join(max(0, end_s - time.monotonic()))

    def _call(self, peer: str) -> None:
        replica = self._replica
        while not self.stop.is_set() and peer not in replica.members.removed:
            status = replica.statuses.get(peer)
            address = (status and status.address) or self._folder.site.contacts.get(peer)
            if address and not self._is_called_by(peer):
                key = replica.members.admitted[peer].curve
                with (
                    suppress(TransportError, RemoteProtocolError),
                    closing(Line(address, self._folder.pair, key, self.stop)) as line,
                ):
                    self._converse(peer, line)
                with self._lock:
                    replica.hang_up(peer)
            self.stop.wait(_RETRY_S)

    def _is_called_by(self, peer: str) -> bool:
        """Returns whether `peer` already connects to this site, which then need not connect to it.

        If two sites can reach each other, the one whose name sorts first makes the connection.
        """
        is_recent = time.monotonic() < self._called_s.get(peer, -PRESENT_S) + PRESENT_S / 4
        return is_recent and peer < self._replica.name

    def _converse(self, peer: str, line: Line) -> None:
        replica = self._replica
        while not self._is_called_by(peer) and peer not in replica.members.removed:
            with self._lock:
                ours = replica.letter(peer, time.monotonic())
            theirs = decoded(line.ask(self._encoded(peer, ours), self._limit), Letter, peer)
            with self._lock:
                replica.read(peer, theirs, time.monotonic())
                is_news = any(
                    theirs.rounds[site] > replica.round_of(site) for site in theirs.rounds
                )
            pause_s = (
                0 if theirs.is_urgent else _PAUSE_S * (1 if is_news else len(replica.statuses))
            )
            if self.stop.wait(pause_s):
                return

    def _encoded(self, peer: str, letter: Letter) -> bytes:
        data = msgspec.msgpack.encode(letter)
        with self._lock:
            self.sent[peer] += len(data)
        return data

    def _limit_of(self, curve: bytes) -> int:
        with self._lock:
            name, members = self._replica.members.name_of(curve), self._replica.members
        if name is not None:
            return WORDS_BYTES if name in members.removed else self._limit
        return 1000 * any(one.curve == curve for one in self._folder.invitations().values())

    def _answer(self, curve: bytes, host: str, request: bytes) -> bytes:
        with self._lock:
            peer = self._replica.members.name_of(curve)
            try:
                if peer is None:
                    return msgspec.msgpack.encode(self._admit(curve, host, request))
                self._called_s[peer] = now_s = time.monotonic()
                letter = self._replica.answer(peer, decoded(request, Letter, peer), now_s)
                return self._encoded(peer, letter)
            except (RemoteProtocolError, ConfigError) as error:
                self._say(f"warning: refused {f'`{peer}`' if peer else host}: {error.message}")
                return msgspec.msgpack.encode({"refusal": error.message[:500]})

    def _admit(self, curve: bytes, host: str, request: bytes) -> Welcome:
        members, signer = self._replica.members, self._folder.signer
        ticket, one = next(i for i in self._folder.invitations().items() if i[1].curve == curve)
        keys, known = decoded(request, Application, host).keys, members.admitted.get(one.name)
        self._folder.level(members)
        if keys is None or known is None or known[:2] != keys:  # else our answer was lost
            reasons = {
                "was used already": known is not None and known.ticket == ticket,
                "was withdrawn": not one.expires_s,
                "has expired": time.time() > one.expires_s,
                "was sent with another site's key": any(map(members.name_of, keys or ())),
            }
            if reason := next((text for text, holds in reasons.items() if holds), None):
                raise ConfigError(message=f"the invitation for site `{one.name}` {reason}", at=host)
            members.check(signer, one.name, is_steward=one.is_steward, admits=True)
            if keys is not None:
                members.change(signer, one.name, Member(*keys, one.is_steward, ticket))
                self._folder.level(members)
        host = host.removeprefix("::ffff:")
        return Welcome(founding=members.founding, entries=[*members.entries.values()], host=host)

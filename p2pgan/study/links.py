"""A running site's connections: it answers members and invited sites, and calls other members."""

import threading
import time
from collections.abc import Callable
from contextlib import closing, suppress
from typing import Final, TypeVar

import msgspec

from p2pgan import __version__
from p2pgan.daemon.network.calls import Desk, Line
from p2pgan.daemon.network.names import is_loopback
from p2pgan.data.images._plan import CLASSES_MAX
from p2pgan.errors import ConfigError, RemoteProtocolError, TransportError
from p2pgan.overlay.addresses import USUAL_PORT, with_host
from p2pgan.study._classes import CLASS_BYTES_MAX, are_classes
from p2pgan.study._limits import WORDS_BYTES as WORDS_BYTES
from p2pgan.study._traffic import TrafficLog
from p2pgan.study.folder import StudyFolder
from p2pgan.study.members import PROTOCOL, Member
from p2pgan.study.replica import PRESENT_S, Letter, Replica, Some
from p2pgan.study.signing import Count, Key, Signed, decoded, digest_of

Reply = TypeVar("Reply")

_APPLICATION_BYTES: Final = 1000 + CLASSES_MAX * CLASS_BYTES_MAX

_PAUSE_S: Final = 0.1
"""The pause between two letters that carry no weights; it is multiplied by the number of sites."""

_RETRY_S: Final = 2.0

OTHER_VERSION: Final = (
    f"the sites run different versions of p2pgan, and all need version {__version__} or another "
    f"with study protocol {PROTOCOL}; update the older site, and start it again"
)


class Application(msgspec.Struct, frozen=True):
    """An invited site's request to the site that invited it.

    Without `keys`, it asks only for the study's settings and members. With its two public keys, it
    asks to become a member.
    """

    keys: tuple[Key, Key] | None = None
    protocol: Count = 1
    classes: tuple[str, ...] = ()
    """The site's classes, if the study gathers them."""


class Welcome(msgspec.Struct, frozen=True, kw_only=True):
    """The reply to an invited site: the study's signed terms and member list, or a refusal."""

    founding: Signed | None = None
    entries: Some = []
    host: str = ""
    """The host that the request came from."""
    refusal: str = ""
    protocol: Count = 1
    has_ended: bool = False


class Links:
    """Runs the threads that exchange a study's state between this site and the other sites.

    The threads hold `lock` while they use `replica`, this site's copy of that state. `log`
    gets every message to and from a member.
    """

    def __init__(
        self,
        folder: StudyFolder,
        replica: Replica,
        lock: threading.RLock,
        say: Callable[[str], None],
        log: TrafficLog | None = None,
    ) -> None:
        self._log = log or TrafficLog(replica, ["G"], lambda body: None)
        self._folder, self._replica, self._lock, self._say = folder, replica, lock, say
        whole = replica.codec.values + max(replica.codec.values, replica._result_values)
        self._limit = 4 * whole + 3 * replica.codec.bytes + WORDS_BYTES
        self._called_s: dict[str, float] = {}
        self._callers: set[str] = set()
        self._tried: set[tuple[str, str]] = set()
        """Each site and address from which a further call would bring no news."""
        self.stop = threading.Event()
        self.failure: BaseException | None = None
        """The exception that ended a thread, if any. The site then stops."""
        self.contacts = dict(folder.site.contacts)
        """The addresses of other sites that the user or a ticket has given."""
        self._direct_s: dict[str, float] = {}
        """When each site's last message arrived."""
        self._relays: dict[str, str] = {}
        """The member that has passed on each site's latest status."""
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

    def addresses(self, peer: str) -> list[str]:
        """Returns the addresses at which this site tries to reach `peer`."""
        status = self._replica.statuses.get(peer)
        known = (status.address if status else None, self.contacts.get(peer))
        return [address for address in dict.fromkeys(known) if address]

    def _has_untried_address(self) -> bool:
        """Returns whether another member may still answer at one of its known addresses."""
        peers = {*self._replica.members.current} - {self._replica.name}
        return any((peer, one) not in self._tried for peer in peers for one in self.addresses(peer))

    def relay_of(self, peer: str) -> str | None:
        """Returns the member through which this site hears `peer`; `None` if it needs none."""
        is_direct = time.monotonic() < self._direct_s.get(peer, -PRESENT_S) + PRESENT_S
        return None if is_direct else self._relays.get(peer)

    def close(self) -> None:
        """Tells all threads to stop, and waits up to 2 seconds. A thread that is blocked is
        abandoned."""
        self.stop.set()
        end_s = time.monotonic() + _RETRY_S
        for thread in self._threads:
            thread.join(max(0, end_s - time.monotonic()))

    def _call(self, peer: str) -> None:
        replica, attempts = self._replica, 0
        while not self.stop.is_set():
            with self._lock:
                key, addresses = self._key_of(peer), self.addresses(peer)
                if key is None:
                    self._callers.discard(peer)  # a removal can turn out to be void
                    return
            if addresses and not self._is_called_by(peer):
                address, attempts = addresses[attempts % len(addresses)], attempts + 1
                tried = [address]
                with (
                    suppress(TransportError, RemoteProtocolError),
                    closing(Line(address, self._folder.pair, key, self.stop)) as line,
                ):
                    attempts -= 1
                    tried = addresses  # the site is here, so its other addresses are not called
                    self._converse(peer, key, line)
                with self._lock:
                    replica.hang_up(peer)
                    self._tried.update((peer, one) for one in tried)
            self.stop.wait(_RETRY_S)

    def _key_of(self, peer: str) -> bytes | None:
        """Returns the key with which `peer` answers, or `None` if it is no longer a member."""
        members = self._replica.members
        return members.admitted[peer].curve if peer in members.current else None

    def _is_called_by(self, peer: str) -> bool:
        """Returns whether `peer` already connects to this site, which then need not connect to it.

        If two sites can reach each other, the one whose name sorts first makes the connection.
        """
        is_recent = time.monotonic() < self._called_s.get(peer, -PRESENT_S) + PRESENT_S / 4
        return is_recent and peer < self._replica.name

    def _converse(self, peer: str, key: bytes, line: Line) -> None:
        replica = self._replica
        while not self._is_called_by(peer):
            with self._lock:
                if self._key_of(peer) != key:
                    return
                ours, request = self._log.sending(peer, replica.letter(peer, time.monotonic()))
            try:
                answer = line.ask(request, self._limit)
            except TransportError:
                with self._lock:
                    self._log.lost(peer, ours)
                raise
            theirs = decoded(answer, Letter, peer)
            if theirs.protocol != PROTOCOL:
                self._say(f"warning: refused `{peer}`: {OTHER_VERSION}")
                line.ask(_refusal(OTHER_VERSION), self._limit)
                return
            with self._lock:
                self._hear(peer, theirs, len(answer), replica.read)
                is_news = any(
                    theirs.rounds[site] > replica.round_of(site) for site in theirs.rounds
                )
            pause_s = _PAUSE_S * (1 if is_news else len(replica.statuses))
            if self.stop.wait(0 if theirs.is_urgent else pause_s):
                return

    def _hear(
        self,
        peer: str,
        letter: Letter,
        size_bytes: int,
        read: Callable[[str, Letter, float], Reply],
    ) -> Reply:
        """Lets `read` merge a member's message into the replica, and logs what it brought."""
        replica, now_s = self._replica, time.monotonic()
        author = replica.members.name_of(letter.parcel.share.key) if letter.parcel else None
        round_, statuses = replica.round_of(author or ""), dict(replica.signed)
        result = digest_of(letter.result)
        was_held = result in replica.results
        reply = read(peer, letter, now_s)
        used = replica.round_of(author or "") > round_, not was_held and result in replica.results
        self._log.received(peer, letter, size_bytes, used)
        self._direct_s[peer] = now_s
        for site, signed in replica.signed.items():
            if signed is not statuses.get(site):
                self._relays[site] = peer
        return reply

    def _was_admitted(self, curve: bytes) -> bool:
        """Returns whether this key was ever admitted, even under a name that another site got."""
        return any(one.curve == curve for one in self._replica.members.applicants.values())

    def _limit_of(self, curve: bytes) -> int:
        with self._lock:
            members = self._replica.members
            if members.name_of(curve) in members.current:
                return self._limit
            if self._was_admitted(curve):
                return WORDS_BYTES
        is_invited = any(one.curve == curve for one in self._folder.invitations().values())
        return _APPLICATION_BYTES if is_invited else 0

    def _answer(self, curve: bytes, host: str, request: bytes) -> bytes:
        replica = self._replica
        with self._lock:
            peer = replica.members.name_of(curve)
            try:
                if peer is None and self._was_admitted(curve):
                    entries = [*replica.members.entries.values()]
                    return msgspec.msgpack.encode(Letter(protocol=PROTOCOL, entries=entries))
                if peer is None:
                    return msgspec.msgpack.encode(self._admit(curve, host, request))
                # A removed site must learn of its removal, even if its message is too long.
                is_removed = peer in replica.members.removed
                letter = Letter(protocol=PROTOCOL) if is_removed else decoded(request, Letter, peer)
                if letter.protocol != PROTOCOL:
                    raise ConfigError(message=OTHER_VERSION, at=host)
                self._called_s[peer] = time.monotonic()
                reply = self._hear(peer, letter, len(request), replica.answer)
                return self._log.sending(peer, reply)[1]
            except (RemoteProtocolError, ConfigError) as error:
                self._say(f"warning: refused {f'`{peer}`' if peer else host}: {error.message}")
                return _refusal(error.message)

    def _admit(self, curve: bytes, host: str, request: bytes) -> Welcome:
        members, signer = self._replica.members, self._folder.signer
        ticket, one = next(i for i in self._folder.invitations().items() if i[1].curve == curve)
        application = decoded(request, Application, host)
        if application.protocol != PROTOCOL:
            raise ConfigError(message=OTHER_VERSION, at=host)
        self._folder.level(members)
        listed = members._classes or application.classes
        keys, known = application.keys, members.admitted.get(one.name)
        if keys is None or known is None or known[:2] != keys:  # else our answer was lost
            reasons = {
                "was used already": known is not None and known.ticket == ticket,
                "was withdrawn": not one.expires_s,
                "has expired": time.time() > one.expires_s,
                "was sent with another site's key": any(map(members.name_of, keys or ())),
                "was sent with unusable class names": not are_classes(application.classes),
                "came after the study had begun without some of the site's classes": (
                    not {*application.classes} <= {*listed}
                ),
            }
            if reason := next((text for text, holds in reasons.items() if holds), None):
                raise ConfigError(message=f"the invitation for site `{one.name}` {reason}", at=host)
            members.check(signer, one.name, is_steward=one.is_steward, admits=True)
            if keys is not None:
                member = Member(*keys, one.is_steward, ticket, application.classes)
                members.change(signer, one.name, member)
                self._folder.level(members)
        return Welcome(
            founding=members.founding,
            entries=[*members.entries.values()],
            host=host.removeprefix("::ffff:"),
            protocol=PROTOCOL,
            has_ended=bool(self._replica.status.vote.confirmed) or self._replica.is_ending,
        )


def _refusal(reason: str) -> bytes:
    """Returns a message that both a member and an invited site read as a refusal."""
    return msgspec.msgpack.encode({"refusal": reason[:500], "protocol": PROTOCOL})

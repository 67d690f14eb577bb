"""Sites of a study without sockets, files or training."""

import hashlib
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final
from unittest import mock

import msgspec
import torch

from p2pgan.compression.codec import Codec
from p2pgan.study import signing
from p2pgan.study.folder import Others, SiteFile, StudyFolder
from p2pgan.study.links import Links
from p2pgan.study.members import Member, Members
from p2pgan.study.replica import Letter, Replica
from p2pgan.study.signing import Signed, Signer

VALUES: Final = 8
CODEC: Final = Codec.of("int8", VALUES, VALUES)
MESSAGE_BYTES: Final = 60_000
"""More than any honest message among nine sites needs."""

_decode_letter = msgspec.msgpack.Decoder(Letter).decode


def _seal(key: bytes, body: bytes, study: str) -> bytes:
    return hashlib.sha256(key + study.encode() + body).digest()


@contextmanager
def quick_signatures() -> Iterator[None]:
    """Lets sites accept the signatures of `QuickSigner`. Ed25519 would take most of the time."""

    def is_genuine(signed: Signed, study: str) -> bool:
        return signed.signature == _seal(signed.key, signed.body, study)

    with mock.patch.object(signing, "_is_genuine", is_genuine):
        yield


class QuickSigner(Signer):
    """Signs with a hash, and shows every statement to `witness`."""

    def __init__(self, secret: str, witness: Callable[[bytes, msgspec.Struct], None]) -> None:
        self.key, self._witness = hashlib.sha256(secret.encode()).digest(), witness

    def sign(self, statement: msgspec.Struct, study: str) -> Signed:
        self._witness(self.key, statement)
        body = msgspec.msgpack.encode(statement)
        return Signed(body, self.key, _seal(self.key, body, study))

    def member(self, *, is_steward: bool) -> Member:
        return Member(self.key, self.key[::-1], is_steward)


class MemoryFolder(StudyFolder):
    """A study's folder whose files are in a dictionary."""

    def __init__(self, name: str, files: dict[str, bytes]) -> None:
        super().__init__(Path())
        self.files, self.site = files, SiteFile(name=name, data="")

    def read(self, name: str, kind: Any, default: Any = None) -> Any:
        data = self.files.get(name)
        return default if data is None else msgspec.msgpack.decode(data, type=kind)

    def write(self, name: str, content: object) -> None:
        self.files[name] = msgspec.msgpack.encode(content)


class Site:
    """One machine with a site's folder. After a restart it knows only what it has saved."""

    def __init__(self, name: str, signer: QuickSigner, members: Members, address: str) -> None:
        self.name, self.signer, self.address = name, signer, address
        self.members = Members(members.founding, members.entries.values())
        self.folder = MemoryFolder(name, {})
        self.contacts: dict[str, str] = {}
        self.said: set[str] = set()
        self.is_running = False
        self.keep_list()

    def keep_list(self) -> None:
        """Saves the member list, as a site does at each tick and a command does at once."""
        self.folder._save_list(self.members)

    def boot(self, now_s: float, boot: str) -> None:
        entries = [one for name, one in self.folder.files.items() if name.startswith("members/")]
        if hasattr(self, "replica"):  # a crash loses the entries that were not saved
            signed = [msgspec.msgpack.decode(one, type=Signed) for one in entries]
            self.members = Members(self.members.founding, signed)
        self.is_running = self.members.name_of(self.signer.key) == self.name
        if not self.is_running:
            return
        self.replica: Replica = Replica(
            self.members,
            self.signer,
            CODEC,
            lambda: self.folder.save_own(self.replica),
            self.said.add,
        )
        self.folder.restore(self.replica, self.said.add)
        self.replica.start(now_s, boot)
        self.replica.declare(address=self.address)
        self.links = Links(self.folder, self.replica, threading.RLock(), self.said.add)
        self.links.contacts = self.contacts
        self.called: dict[str, None] = {}
        """The sites for which the process has started a calling thread."""

    def save(self) -> None:
        """Saves what a checkpoint saves of the other sites."""
        replica = self.replica
        statuses = [one for site, one in replica.signed.items() if site != self.name]
        parcels = [one.parcel() for site, one in replica.contributions.items() if site != self.name]
        self.folder.write("others.msgpack", Others(statuses, parcels))

    def copy(self) -> "Site":
        """Returns a machine with a copy of this one's folder."""
        other = Site(self.name, self.signer, self.members, self.address)
        other.folder.files.update(self.folder.files)
        other.contacts.update(self.contacts)
        return other

    def tick(self, now_s: float) -> None:
        # Each site would propose a generator of its own, as their running means differ.
        self.replica.tick(now_s, lambda: self.replica.networks() + self.signer.key[0] / 1000)
        self.keep_list()
        self.called |= dict.fromkeys(self.members.current)
        self.called = {peer: None for peer in self.called if self.links._key_of(peer)}
        if self.replica.is_out or self.replica.is_twin:
            self.is_running = False

    def train(self, now_s: float, rounds: int, change: float) -> None:
        """Trains one of `rounds` rounds, if the site may."""
        replica = self.replica
        if replica.status.vote.confirmed or replica.status.is_done:
            return
        if replica.iterations().get(self.name, 0) >= self.members._goal(self.name, rounds):
            replica.declare(is_done=True)
        elif not replica.obstacle(now_s):
            replica.contribute(torch.full((VALUES,), change), 1)

    def reaches(self, other: "Site") -> bool:
        """Returns whether this site has the key and address of `other`, which would answer it."""
        return (
            self.links._key_of(other.name) == other.signer.key[::-1]
            and other.name != self.name
            and other.address in self.links.addresses(other.name)
            and self.signer.key in (other.members.founding.key, *other.members.applicants)
        )


def sent(letter: Letter) -> tuple[Letter, int]:
    """Returns a message as it arrives, and its size. It raises if nobody could read it."""
    data = msgspec.msgpack.encode(letter)
    return _decode_letter(data), len(data)

"""The files of a study inside its run directory.

    DIR/keys/NAME.key_secret      the site's key pair
    DIR/study/site.json           this site's name, images, address and own settings
    DIR/study/terms.msgpack       the signed terms
    DIR/study/members/ID.msgpack  a signed entry of the member list
    DIR/study/tickets/ID.json     an invitation by this site, without its secret
    DIR/study/own.msgpack         this site's status, contribution, accepted result and proofs
    DIR/study/others.msgpack      the latest state received from other sites
    DIR/study/classes.json        the classes that this site has agreed to name when it joins
    DIR/study/contacts.json       other sites' addresses, as `p2pgan study address` gave them
    DIR/study/end.json            a request by `p2pgan study end`, until the site has signed it
    DIR/study/finished.json       which of the study's results the checkpoint holds (default: 1)
    DIR/study/heard.json          when each site was last heard
    DIR/study/status.json         what `p2pgan study status` shows

Entries and invitations are files of their own that are written once, so a command can add one while
the site runs.
"""

import time
from collections.abc import Callable
from functools import cached_property
from pathlib import Path
from typing import Any, Final, TypeVar

import msgspec

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import RUN_TABLE
from p2pgan.daemon.network.calls import raw
from p2pgan.daemon.network.keys import KeyPair, own_pair
from p2pgan.errors import RecordError
from p2pgan.files import write_atomic
from p2pgan.record.rundir import RunDirectory
from p2pgan.run.experiment import Experiment
from p2pgan.study._decisions import Proof
from p2pgan.study._families import codec_under
from p2pgan.study.contributions import Parcel
from p2pgan.study.members import Members
from p2pgan.study.replica import Replica, Status
from p2pgan.study.signing import Signed, Signer

Content = TypeVar("Content")

_BUFFER_MAX: Final = 1e19
"""The limit of values in a user's model with buffers, which may hold any 64-bit integer."""


class SiteFile(msgspec.Struct, frozen=True, kw_only=True):
    """The settings that each site chooses for itself."""

    name: str
    data: str
    address: str = ""
    """The address at which others reach the site. `none` means unreachable; empty means `host`."""
    port: int = 0
    """Its port, if it has no `address`."""
    host: str = ""
    """The host at which its inviter has seen it."""
    shares_scores: bool | None = None
    """`None`: unless it trains with differential privacy, which does not cover scores."""
    settings: dict[str, Any] = {}
    contacts: dict[str, str] = {}
    """The inviter's address, by its name."""

    def tells_scores(self, config: RunConfig) -> bool:
        """Returns whether this site sends its FID scores to the other sites.

        Unless the site has chosen explicitly, it does so only without differential privacy.
        """
        return not config.privacy.is_on if self.shares_scores is None else self.shares_scores


class Invitation(msgspec.Struct, frozen=True, kw_only=True):
    """What a site stores about an invitation that it issued: the invitee's name, key and expiry."""

    name: str
    curve: bytes
    expires_s: float
    is_steward: bool = False


class _Own(msgspec.Struct):
    status: Status
    parcel: Parcel | None
    result: bytes
    proofs: list[Proof] = []


class Others(msgspec.Struct):
    """The saved statuses and weight changes of the other sites, which could be fetched again.

    It also holds this site's moving averages of the generator (`means`).
    """

    statuses: list[Signed] = []
    parcels: list[Parcel] = []
    means: dict[str, tuple[int, bytes]] = {}


class StudyFolder:
    """Reads and writes one site's files of a study. Every method may raise a `RecordError`."""

    def __init__(self, path: Path) -> None:
        self.directory, self._path = RunDirectory(path), path / "study"
        self._listed: set[str] = set()
        """The entries of the member list that are known to be on disk."""

    @classmethod
    def open(cls, path: Path) -> "StudyFolder":
        """Returns the folder of a study that this site has founded or joined."""
        folder = cls(path)
        if not folder.exists:
            hint = "create one with `p2pgan study new`, or join one with `p2pgan study join`"
            raise RecordError(message="this folder holds no study", at=str(path), hint=hint)
        return folder

    @property
    def exists(self) -> bool:
        return (self._path / "site.json").is_file()

    def read(self, name: str, kind: type[Content], default: Content | None = None) -> Content:
        """Reads the study's file `name` as type `kind`. A missing file gives `default`, if one is
        set."""
        path, form = self._path / name, msgspec.json if name.endswith(".json") else msgspec.msgpack
        try:
            return (
                default
                if default is not None and not path.exists()
                else form.decode(path.read_bytes(), type=kind)
            )
        except (OSError, ValueError, msgspec.DecodeError) as error:
            raise RecordError(
                message=f"cannot read this file of the study: {error}", at=str(path)
            ) from None

    def write(self, name: str, content: object) -> None:
        """Writes `content` atomically to the study's file `name`, as JSON or MessagePack."""
        form = msgspec.json if name.endswith(".json") else msgspec.msgpack
        write_atomic(self._path / name, form.encode(content), RecordError)

    def discard(self, name: str) -> None:
        """Deletes the study's file `name`, if it exists."""
        try:
            (self._path / name).unlink(missing_ok=True)
        except OSError as error:
            message = f"cannot delete this file of the study: {error.strerror}"
            raise RecordError(message=message, at=str(self._path / name)) from None

    @cached_property
    def run(self) -> str:
        """The run's name in the log. It is the folder's first name, and outlasts a renaming."""
        about = self.directory.read_run_toml() if self.exists else {}
        return str(about.get(RUN_TABLE, {}).get("name") or self.directory.path.resolve().name)

    @cached_property
    def site(self) -> SiteFile:
        return self.read("site.json", SiteFile)

    @cached_property
    def pair(self) -> KeyPair:
        return own_pair(self.directory.keys, self.site.name)

    @cached_property
    def signer(self) -> Signer:
        return Signer(raw(self.pair.secret))

    def members(self) -> Members:
        """Loads the study's list of member sites from disk."""
        members = Members(self.read("terms.msgpack", Signed))
        self.level(members)
        return members

    def level(self, members: Members) -> None:
        """Synchronizes the member list in memory with the one on disk, so that both have all
        entries."""
        there = {path.stem for path in self._path.glob("members/[!.]*.msgpack")}
        if new := there - members.entries.keys():
            entries = [self.read(f"members/{name}.msgpack", Signed) for name in new]
            members.merge(entries, str(self._path))
        self._listed = there
        self._save_list(members)

    def _save_list(self, members: Members) -> None:
        for name in members.entries.keys() - self._listed:
            self.write(f"members/{name}.msgpack", members.entries[name])
            self._listed.add(name)

    def invitations(self) -> dict[str, Invitation]:
        """Returns all invitations that this site has issued, by id, including used and expired
        ones."""
        paths = self._path.glob("tickets/[!.]*.json")
        return {path.stem: self.read(f"tickets/{path.name}", Invitation) for path in paths}

    def invited(self, members: Members) -> list[str]:
        """Returns the names of invited sites that have not joined and whose invitation is still
        valid."""
        names = {one.name for one in self.invitations().values() if time.time() < one.expires_s}
        return sorted(names - members.admitted.keys())

    def contacts(self) -> dict[str, str]:
        """Returns the addresses of other sites that this one was given, by name."""
        return self.site.contacts | self.read("contacts.json", dict[str, str], {})

    def replica(
        self, members: Members, signer: Signer, plan: Experiment, say: Callable[[str], None]
    ) -> Replica:
        """Returns an empty copy of the study's state that saves itself to this folder."""
        replica: Replica = Replica(
            members,
            signer,
            codec_under(members.terms, plan),
            lambda: self.save_own(replica),
            say,
            plan.model.generator.size,
        )
        networks = [plan.model.networks[net] for net in plan.algorithm.mixed]
        if not plan.model.sites and any(one.size > one.parameters for one in networks):
            replica.value_max = _BUFFER_MAX
        return replica

    def save_own(self, replica: Replica) -> None:
        """Saves the state that no other site could restore after a crash of this one.

        That is this site's status, the sum of its weight changes, the generator that it voted for,
        and the entries and decisions that led to that vote.
        """
        self._save_list(replica.members)
        own = replica.contributions.get(replica.name)
        parcel = own.parcel() if own else None
        result = replica.results.get(replica.status.vote.value, b"")
        self.write("own.msgpack", _Own(replica.status, parcel, result, replica.decisions.proofs))

    def restore(self, replica: Replica, say: Callable[[str], None]) -> Others:
        """Loads the saved state of the study into `replica`, this site's in-memory copy of it.

        Returns the saved data about the other sites. If that file is unreadable, `say` prints a
        warning and the data is empty.
        """
        own = self.read("own.msgpack", _Own, _Own(Status(), None, b""))
        try:
            others = self.read("others.msgpack", Others, Others())
        except RecordError as error:
            say(f"warning: {error}; the other sites will send its content again")
            others = Others()
        replica.statuses[replica.name] = own.status
        replica.results |= {own.status.vote.value: own.result} if own.result else {}
        for proof in own.proofs:
            replica.decisions.take(proof)
        for parcel in filter(None, (own.parcel, *others.parcels)):
            replica.take_parcel(parcel)
        for signed in others.statuses:
            replica.take_status(signed, None)
        return others

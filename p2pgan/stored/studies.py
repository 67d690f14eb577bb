"""Reads the folder of a study, in which sites trained together from 0.2.0 to 0.7.0.

    DIR/keys/NAME.key_secret      the site's key pair
    DIR/study/site.json           this site's name, images, address and own settings
    DIR/study/terms.msgpack       the signed terms
    DIR/study/members/ID.msgpack  a signed admission, removal or order

A site verified each signature before it wrote the file. Nothing here changes these files.
"""

import base64
import hashlib
import tomllib
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import msgspec

from p2pgan.config.model_kind import model_kind
from p2pgan.errors import RecordError
from p2pgan.text.reading import read_bytes

RECORD: Final = "study"
"""The folder of the signed record."""

SLOTS: Final = 256
"""The number of places at which the search for a site's slot could begin."""

_SITES_MAX: Final = 64

_TO_Z85: Final = bytes.maketrans(
    b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz!#$%&()*+-;<=>?@^_`{|}~",
    b"0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ.-:+=^!/*?&<>()[]{}@%$#",
)
"""ZeroMQ's notation of keys is base 85 with another alphabet."""


class _Signed(msgspec.Struct):
    body: bytes
    key: bytes

    @property
    def id(self) -> str:
        return hashlib.sha256(self.key + self.body).hexdigest()


class _Terms(msgspec.Struct):
    founder: str
    curve: bytes
    settings: str
    protocol: int = 1
    withdrawn_slots: tuple[int, ...] = ()
    continues: bool = False
    rotates: bool = False


class _RosterEntry(msgspec.Struct):
    """An admission, a removal (which has no keys), or an order (which has no name)."""

    number: int
    name: str = ""
    key: bytes | None = None
    curve: bytes | None = None
    is_steward: bool = False
    after: tuple[str, ...] = ()
    """The entries that the author of a removal knew."""


class _Site(msgspec.Struct):
    name: str
    data: str = ""
    address: str = ""
    contacts: dict[str, str] = {}


class _Status(msgspec.Struct):
    address: str = ""


class _Own(msgspec.Struct):
    status: _Status


class _Others(msgspec.Struct):
    statuses: list[_Signed] = []


@dataclass(frozen=True)
class AdmittedSite:
    """A site that was admitted to a study."""

    signing_key: bytes
    curve: bytes
    """Its public CURVE key."""
    is_steward: bool

    @property
    def public_key(self) -> str:
        """That key as a group file has it."""
        return base64.b85encode(self.curve).translate(_TO_Z85).decode()


@dataclass(frozen=True, kw_only=True)
class Study:
    """What the signed record of a study says."""

    id: str
    site: str
    """The site whose folder this is."""
    data: str
    """The path of its images."""
    admitted: dict[str, AdmittedSite]
    """Every site that was ever admitted, in that order."""
    removed: frozenset[str]
    settings: dict[str, Any]
    """The tables of the settings that the sites had in common."""
    terms: _Terms

    @property
    def current(self) -> list[str]:
        """The sites that were not removed."""
        return [name for name in self.admitted if name not in self.removed]

    @property
    def has_rotated(self) -> bool:
        """Whether parts may have trained on other sites' images than their own."""
        return self.terms.rotates or self.terms.continues

    @property
    def has_keyed_slots(self) -> bool:
        """Whether the slots follow from the sites' keys, and not from their names."""
        return self.terms.protocol > 1

    def slots(self, count: int) -> dict[str, int]:
        """Returns the slot of each admitted site in a generator with `count` slots."""
        slots: dict[str, int] = {}
        for name, member in [*self.admitted.items()][: _room(self.settings)]:
            hashed = member.signing_key.hex() if self.has_keyed_slots else name
            first = int.from_bytes(hashlib.sha256(hashed.encode()).digest()[:4]) % SLOTS
            places = [(first + step) % count for step in range(count)]
            free = (place for place in places if place not in slots.values())
            slots[name] = min(free, key=self.terms.withdrawn_slots.__contains__, default=places[0])
        return slots


def study_in(run: Path) -> Study | None:
    """Returns the study in a run's folder, or `None` if it holds none.

    Raises:
        RecordError: if a file of the study is damaged.
    """
    folder = run / RECORD
    if not (folder / "site.json").is_file():
        return None
    founding = _read(folder / "terms.msgpack", _Signed)
    terms = _decoded(founding.body, _Terms, folder / "terms.msgpack")
    settings = tomllib.loads(terms.settings)
    admitted, removed = _members(folder, founding.key, terms, _room(settings))
    site = _read(folder / "site.json", _Site)
    return Study(
        id=founding.id,
        site=site.name,
        data=site.data,
        admitted=admitted,
        removed=frozenset(removed - {terms.founder}),
        settings=settings,
        terms=terms,
    )


def addresses_in(run: Path, study: Study) -> dict[str, str]:
    """Returns the last known address of each site that has taken calls."""
    folder, site = run / RECORD, _read(run / RECORD / "site.json", _Site)
    known = site.contacts | {site.name: site.address}
    names = {member.signing_key: name for name, member in study.admitted.items()}
    with suppress(RecordError):  # a study that has not begun lacks these files
        known[site.name] = _read(folder / "own.msgpack", _Own).status.address or site.address
        for signed in _read(path := folder / "others.msgpack", _Others).statuses:
            if signed.key in names and (address := _decoded(signed.body, _Status, path).address):
                known[names[signed.key]] = address
    with suppress(RecordError):
        known |= _read(folder / "contacts.json", dict[str, str])
    return {name: address for name, address in known.items() if address not in ("", "none")}


def _room(settings: dict[str, Any]) -> int:
    return model_kind(str(settings.get("model"))).slots or _SITES_MAX


def _members(
    folder: Path, founder: bytes, terms: _Terms, room: int
) -> tuple[dict[str, AdmittedSite], set[str]]:
    """Returns the admitted sites and the names of the removed ones.

    The result does not depend on the order in which the site received the entries.
    """
    entries, signers = dict[str, _RosterEntry](), dict[str, bytes]()
    for path in folder.glob("members/[!.]*.msgpack"):
        signed = _read(path, _Signed)
        if (entry := _decoded(signed.body, _RosterEntry, path)).name:
            entries[signed.id], signers[signed.id] = entry, signed.key
    entries = dict(sorted(entries.items(), key=lambda pair: (pair[1].number, pair[0])))
    void = _void(entries, signers, founder)
    taken = {entry.name for place, entry in entries.items() if entry.key and place not in void}
    admitted, removed = {terms.founder: AdmittedSite(founder, terms.curve, True)}, set[str]()
    keys = {founder, terms.curve}
    for place, entry in entries.items():
        is_founders, target = signers[place] == founder, admitted.get(entry.name)
        if entry.key is None or entry.curve is None:
            if place not in void and (is_founders or not (target and target.is_steward)):
                removed.add(entry.name)
            continue
        is_free = target is None and keys.isdisjoint((entry.key, entry.curve))
        if not is_free or len(admitted) >= _SITES_MAX or (place in void and entry.name in taken):
            continue
        if place in void or len(admitted) >= room:
            removed.add(entry.name)
        admitted[entry.name] = AdmittedSite(
            entry.key, entry.curve, entry.is_steward and is_founders
        )
        keys |= {entry.key, entry.curve}
    return admitted, removed


def _void(entries: dict[str, _RosterEntry], signers: dict[str, bytes], founder: bytes) -> set[str]:
    """Returns the entries that a steward made unknown to the founder, who has removed it."""
    founders = [entry for place, entry in entries.items() if signers[place] == founder]
    dismissals = {entry.name: entry.after for entry in founders if entry.key is None}
    known = {entry.key: dismissals[entry.name] for entry in founders if entry.name in dismissals}
    return {place for place, key in signers.items() if place not in known.get(key, (place,))}


def _read[Content](path: Path, kind: type[Content]) -> Content:
    return _decoded(read_bytes(path, RecordError), kind, path)


def _decoded[Content](data: bytes, kind: type[Content], path: Path) -> Content:
    try:
        if path.suffix == ".json":
            return msgspec.json.decode(data, type=kind)
        return msgspec.msgpack.decode(data, type=kind)
    except (ValueError, RecursionError) as error:
        message = f"this file of the study is damaged: {error}"
        raise RecordError(message=message, at=str(path)) from None

"""Holds the terms of a study and its member list, which only stewards can change.

The list is a set of signed entries, and its version number grows with their count. Sites merge
lists by union, so two stewards may change it at once, and an older list undoes nothing. The founder
is a steward, appoints the other stewards, and cannot be removed. The list says who may connect and
train; who votes is decided by a majority (`_decisions.py`).
"""

import tomllib
from collections.abc import Iterable
from contextlib import suppress
from typing import Annotated, Any, Final, Literal, NamedTuple

import msgspec

from p2pgan.config._model_kind import model_kind
from p2pgan.data.images._plan import CLASSES_MAX
from p2pgan.errors import ConfigError, RemoteProtocolError
from p2pgan.gan.sites.groups import SizeTable
from p2pgan.run._guarantee import Guarantee
from p2pgan.study.signing import Count, Digest, Key, Name, Signed, Signer, decoded, digest_of
from p2pgan.text.wording import names_text

PROTOCOL: Final = 2
"""The version of the messages and rules that sites must have in common."""

SITES_MAX: Final = 64
"""The maximum number of sites, including removed ones. Every site stores a vector for each."""

Amount = Annotated[float, msgspec.Meta(ge=0, le=1e15)]
Keys = Annotated[tuple[Key, ...], msgspec.Meta(max_length=SITES_MAX)]
Classes = Annotated[tuple[str, ...], msgspec.Meta(max_length=CLASSES_MAX)]

_ENTRIES_MAX: Final = 4 * SITES_MAX


class Terms(msgspec.Struct, frozen=True, kw_only=True, tag=True):
    """The settings and rules that the founding site fixed for a study. Their hash is the study's
    id."""

    founder: Name
    curve: Key
    settings: str
    """All resolved settings that sites have in common, as TOML."""
    sites: Annotated[int, msgspec.Meta(ge=2, le=SITES_MAX)]
    """How many sites the study waits for before it begins."""
    wait_s: Amount
    """How long the study waits for a silent site before it ends without it."""
    training_s: Amount
    """How long the founder's machine needs for its iterations."""
    protocol: int = PROTOCOL
    limit_s: Amount = 0
    """How long each site trains at most; 0 if only its iterations count."""
    guarantee: Guarantee | None = None
    """The differential privacy that every site must give at least."""
    first_age: Count | None = None
    """The iterations that the generator had before the study; `None` if that is not known."""
    withdrawn_slots: tuple[Count, ...] = ()
    """The setting of that name: the slots that no site takes while others are free."""
    continues: bool = False
    """Whether the founder began from an earlier generator with a part for each site."""
    rotates: bool = False
    """Whether sites with alike images train each other's parts (`_families/turns.py`)."""
    is_paced: bool = False
    """Whether rounds grow longer than `exchange_every` to suit the links (`_pace.py`)."""
    ends_together: bool = False
    """Whether the sites share one time or one pace (`_schedule.py`)."""
    classes: Classes = ()
    """The founder's classes, if the study gathers those of its first sites (`_classes.py`)."""


class _Stamp(msgspec.Struct):
    """The protocol under which a study was founded. Terms of the first one do not name it."""

    protocol: int = 1


class Entry(msgspec.Struct, frozen=True, kw_only=True, tag=True):
    """One change to a study's member list: it admits or removes a site.

    It counts only if it is signed by a steward, a site that is allowed to change the list.
    """

    number: Count
    name: Name
    key: Key | None = None
    """The site's signing key; `None` for a removal."""
    curve: Key | None = None
    is_steward: bool = False
    ticket: Digest = ""
    after: tuple[Digest, ...] = ()
    """The entries known at a removal. A removed steward's other entries are void."""
    classes: Classes = ()


class _Order(msgspec.Struct, frozen=True, kw_only=True, tag="Order"):
    """A steward's order to start with fewer sites, to end the training, or to train further.

    The founder's list of the classes is an order too.
    """

    number: Count
    kind: Literal["start", "end", "extend", "classes"]
    stage: Count = 0
    """The number of results that the study had when the order was given."""
    remaining: Keys = ()
    """The sites that decide the result in place of the voters, if the end is forced."""
    iterations: Count = 0
    """The iterations that each site adds."""
    earlier: Annotated[dict[Name, Count], msgspec.Meta(max_length=SITES_MAX)] = {}
    """The iterations that each site had in the result."""
    limit_s: Amount = 0
    """How long each site trains further at most; 0 if only its iterations count."""
    classes: Classes = ()

    @property
    def total(self) -> int:
        """The iterations that the site with the most has after this extension."""
        return max(self.earlier.values(), default=0) + self.iterations


class _Kind(msgspec.Struct):
    type: str


class Member(NamedTuple):
    """A site that was admitted to a study: its public keys, and whether it may
    admit other sites."""

    key: bytes
    curve: bytes
    is_steward: bool
    ticket: str = ""
    classes: tuple[str, ...] = ()
    """The classes that it has brought to a study that gathers them."""


class Members:
    """The member list of one study."""

    def __init__(self, founding: Signed, entries: Iterable[Signed] = ()) -> None:
        self.founding, self.study = founding, founding.id
        self.terms = founding.opened(Terms, "")
        self.protocol = decoded(founding.body, _Stamp, "terms").protocol
        settings = _settings(self.terms.settings)
        self._tells_sites_apart = bool(model_kind(str(settings.get("model"))).side)
        self.room = _room(str(settings.get("model")))
        """The number of sites that the study's model has room for, counting removed ones."""
        planned = settings.get("iterations")
        self.iteration_s = self.terms.training_s / max(1, planned if type(planned) is int else 1)
        """How long the founder's machine needs for one iteration."""
        self.entries: dict[str, Signed] = {}
        self.admitted: dict[str, Member] = {}
        """Every site that was ever admitted, in that order."""
        self.removed: set[str] = set()
        self.orders: dict[str, _Order] = {}
        """The stewards' orders by id, the latest last."""
        self._late_orders: list[str] = []
        """A warning for each order that the founder did not know when it removed its author."""
        self.applicants: dict[bytes, Entry] = {}
        """The admission of every signing key, even one that lost its name to another site."""
        self._current: list[str] = []
        self._named: set[str] = set()
        """The names in all removals, valid or not."""
        self._names: dict[bytes, str] = {}
        self._settle({one.id: one for one in entries})

    @property
    def current(self) -> list[str]:
        """The names of the member sites that were not removed, in the order of joining."""
        return [*self._current]

    @property
    def first_voters(self) -> tuple[bytes, ...]:
        """The signing keys of the sites that take the study's first decision."""
        count = self.terms.sites if self.protocol == 1 and not self.ordered("start", 0) else 1
        return tuple(one.key for one in self.admitted.values())[:count]

    @property
    def iterations(self) -> int:
        """The most iterations that a site has after the study's extension; 0 if it has none."""
        return self._extension.total if self._extension else 0

    def _goal(self, site: str, planned: int) -> int:
        """Returns the iterations at which `site` is done. `planned` is the number in the terms."""
        if (order := self._extension) is None:
            return planned
        return order.earlier.get(site, 0) + order.iterations

    @property
    def limit_s(self) -> float:
        """How long each site trains at most, since the last result; 0 if there is no limit."""
        return (self._extension or self.terms).limit_s

    @property
    def _extension(self) -> _Order | None:
        """The latest order to train further; of simultaneous ones, the longest."""
        orders = (one for one in self.orders.values() if one.kind == "extend")
        return max(orders, key=lambda one: (one.stage, one.total), default=None)

    @property
    def _classes(self) -> tuple[str, ...] | None:
        """The classes that the founder has listed for the study, or `None` if it has not."""
        lists = (
            one.classes
            for place, one in self.orders.items()
            if one.kind == "classes" and self.entries[place].key == self.founding.key
        )
        return next(lists, None)

    @property
    def _gathers_classes(self) -> bool:
        """Whether a site that joins now adds its classes to the study's."""
        return bool(self.terms.classes) and self._classes is None

    @property
    def number(self) -> int:
        return 1 + len(self.entries)

    @property
    def digest(self) -> str:
        return digest_of("".join(sorted(self.entries)).encode())

    @property
    def fingerprint(self) -> str:
        """A short form of the study's id, which people can read aloud to check that it
        is the same."""
        return "-".join(self.study[start : start + 4] for start in range(0, 20, 4))

    def name_of(self, key: bytes) -> str | None:
        """Returns the name of the site, even a removed one, that owns a public key; else `None`.

        `key` may be the site's signing key or its connection (ZeroMQ CURVE) key.
        """
        return self._names.get(key)

    def size_table(self, shape: tuple[int, ...]) -> SizeTable:
        """Returns the table that gives each admitted site its own part (slot) of the generator.

        A slot follows from the site's key, which only members know, so an export does not tell
        whose it is. Studies of the first protocol keep the slots that follow from names.
        """
        ids = {
            name: name if self.protocol == 1 else one.key.hex()
            for name, one in [*self.admitted.items()][: self.room]
        }
        withdrawn = self.terms.withdrawn_slots
        slots = SizeTable.of(shape, ids.values(), is_trusting=True, _withdrawn=withdrawn).slots
        return SizeTable(shape, {name: slots[one] for name, one in ids.items()}, is_trusting=True)

    def _slots_of(self, sites: Iterable[str], shape: tuple[int, ...]) -> list[int]:
        """Returns the slots of those of the `sites` that have one."""
        slots = self.size_table(shape).slots if shape else {}
        return [slots[site] for site in sorted(sites) if site in slots]

    @property
    def _removals(self) -> str:
        """A hash of the removed sites that checkpoints must not sample; empty if there are none."""
        has_any = self.removed and self._tells_sites_apart
        return digest_of(" ".join(sorted(self.removed)).encode()) if has_any else ""

    def may_lose_vote(self, key: bytes) -> bool:
        """Returns whether the list gives a reason to drop the site with this key from the voters.

        A removal remains a reason even if it turns out to be void, since a majority may already
        have accepted a list without that site.
        """
        if key not in self.applicants:
            return False
        name = self.name_of(key)
        return name is None or name in self.removed or name in self._named

    def ordered(self, kind: str, stage: int) -> bool:
        """Returns whether a steward gave this kind of order when the study had `stage` results."""
        return any(one.kind == kind and one.stage == stage for one in self.orders.values())

    def order(
        self,
        signer: Signer,
        kind: Literal["start", "end", "extend", "classes"],
        stage: int = 0,
        *,
        remaining: Iterable[str] = (),
        **extension: Any,
    ) -> None:
        """Signs and adds a steward's order. `remaining` names the sites of a forced end.

        An order to extend takes `iterations`, `earlier` and `limit_s`, as `_Order` describes them.

        Raises:
            ConfigError: if `signer` is not a steward.
        """
        self.check_steward(signer, f"{kind} the study")
        keys = tuple(self.admitted[name].key for name in remaining)
        order = _Order(number=self.number + 1, kind=kind, stage=stage, remaining=keys, **extension)
        self.merge([signer.sign(order, self.study)], kind)

    def check_steward(self, signer: Signer, action: str) -> None:
        """Raises a `ConfigError` that names the `action`, unless `signer` is a steward."""
        stewards = [name for name in self.current if self.admitted[name].is_steward]
        if self.name_of(signer.key) not in stewards:
            raise ConfigError(
                message=f"only a steward (the founder or a site it appointed) can {action}",
                at=f"study {self.fingerprint}",
                hint=f"ask {names_text(stewards)}",
            )

    def merge(self, entries: Iterable[Signed], at: str) -> None:
        """Adds signed admissions and removals to the member list. `at` names their source for
        errors.

        Raises:
            RemoteProtocolError: if an entry is not signed by a steward (a site that may change the
                list). The list is then unchanged.
        """
        merged = self.entries | {one.id: one for one in entries}
        if len(merged) == len(self.entries):
            return
        if len(merged) > _ENTRIES_MAX:
            message = f"the study's member list would have more than {_ENTRIES_MAX} entries"
            raise RemoteProtocolError(message=message, at=at)
        founder = self.founding.key
        appointed = (self._opened(one) for one in merged.values() if one.key == founder)
        stewards = {one.key for one in appointed if isinstance(one, Entry) and one.is_steward}
        for one in merged.values():
            if one.key != founder and one.key not in stewards:
                signer = self.name_of(one.key)
                who = f"site `{signer}`" if signer else "a site"
                message = f"the study's member list was changed by {who} without the right to do so"
                raise RemoteProtocolError(message=message, at=at)
        self._settle(merged)

    def change(self, signer: Signer, name: str, member: Member | None) -> None:
        """Signs and adds an entry that admits the site `name`, or removes it if `member` is `None`.

        Raises:
            ConfigError: if `signer` is not allowed to make this change.
        """
        self.check(signer, name, is_steward=bool(member and member.is_steward), admits=bool(member))
        if member is None:
            entry = Entry(number=self.number + 1, name=name, after=tuple(self.entries))
        else:
            entry = Entry(number=self.number + 1, name=name, **member._asdict())
        self.merge([signer.sign(entry, self.study)], name)

    def check(self, signer: Signer, name: str, *, is_steward: bool, admits: bool) -> None:
        """Raises a `ConfigError` unless `signer` may admit (if `admits`) or remove the site `name`.

        `is_steward` says whether the new site would itself be allowed to admit and remove sites.
        """
        self.check_steward(signer, "invite or remove sites")
        founder, hint = self.terms.founder, ""
        known = {one.casefold() for one in (*self.admitted, *self.removed)}
        if not admits and name in self.admitted:
            is_steward = self.admitted[name].is_steward
        if not admits and name == founder:
            reason = "the site that founded the study cannot be removed"
            hint = (
                "a majority finishes without it; if none is left, run `p2pgan study end DIR`. To "
                f"erase it from a result, each site runs `p2pgan withdraw DIR {name}`"
            )
        elif is_steward and self.name_of(signer.key) != founder:
            reason = f"only the founder, `{founder}`, can appoint or remove a steward"
        elif not admits and name in self.removed:
            reason = f"`{name}` was removed already"
        elif admits and name.casefold() in known:
            reason = f"a current or former site is already named `{name}`"
            hint = (
                "a member needs no new ticket; if this site has moved, the member gives it the "
                f"new address with `p2pgan study address DIR {self.name_of(signer.key)} HOST:PORT`"
            )
        elif admits and len(self.admitted) >= self.room:
            reason = f"this study has room for {self.room} sites, counting removed ones"
        else:
            return
        raise ConfigError(message=reason, at=f"study {self.fingerprint}", hint=hint)

    def _opened(self, signed: Signed) -> Entry | _Order:
        if decoded(signed.body, _Kind, "entry").type == "Order":
            return signed.opened(_Order, self.study)
        return signed.opened(Entry, self.study)

    def _settle(self, entries: dict[str, Signed]) -> None:
        """Recomputes the admitted and removed sites from the signed entries of the member list.

        The result does not depend on the order in which the entries were received.
        """
        opened = {place: self._opened(one) for place, one in entries.items()}
        opened = dict(sorted(opened.items(), key=lambda pair: (pair[1].number, pair[0])))
        changes = {place: one for place, one in opened.items() if isinstance(one, Entry)}
        founder, terms = self.founding.key, self.terms
        void = _void(changes, {place: one.key for place, one in entries.items()}, founder)
        taken = {one.name for place, one in changes.items() if one.key and place not in void}
        admitted = {terms.founder: Member(founder, terms.curve, True, classes=terms.classes)}
        removed = set[str]()
        names = {founder: terms.founder, terms.curve: terms.founder}
        for place, entry in changes.items():
            is_founders, target = entries[place].key == founder, admitted.get(entry.name)
            if entry.key is None or entry.curve is None:
                if place not in void and (is_founders or not (target and target.is_steward)):
                    removed.add(entry.name)
                continue
            is_free = target is None and entry.key not in names and entry.curve not in names
            if not is_free or len(admitted) >= SITES_MAX or (place in void and entry.name in taken):
                continue
            if place in void or len(admitted) >= self.room:
                removed.add(entry.name)
            is_steward = entry.is_steward and is_founders
            admitted[entry.name] = Member(
                entry.key, entry.curve, is_steward, entry.ticket, entry.classes
            )
            names |= {entry.key: entry.name, entry.curve: entry.name}
        self.entries, self.admitted, self._names = entries, admitted, names
        self.removed = removed - {terms.founder}
        self._current = [name for name in admitted if name not in self.removed]
        self.orders = {place: one for place, one in opened.items() if isinstance(one, _Order)}
        self._late_orders = [
            f"the removed steward `{names.get(entries[place].key)}` gave the order `{one.kind}` "
            "without the founder's knowledge; it stands, since sites may have followed it"
            for place, one in self.orders.items()
            if place in void
        ]
        self.applicants = {one.key: one for one in changes.values() if one.key}
        self._named = {one.name for one in changes.values() if not one.key} - {terms.founder}


def _void(changes: dict[str, Entry], signers: dict[str, bytes], founder: bytes) -> set[str]:
    """Returns the ids of the entries that a steward made without the knowledge of the founder, who
    has removed it. `signers` has the key that signed each entry."""
    founders = [one for place, one in changes.items() if signers[place] == founder]
    dismissals = {one.name: one.after for one in founders if one.key is None}
    known = {one.key: dismissals[one.name] for one in founders if one.name in dismissals}
    return {place for place, key in signers.items() if place not in known.get(key, (place,))}


def _settings(text: str) -> dict[str, object]:
    """Returns the settings in a study's terms. A site reports malformed ones when it joins."""
    with suppress(tomllib.TOMLDecodeError):
        return tomllib.loads(text)
    return {}


def _room(model: str) -> int:
    """Returns the number of sites that the model with this name can hold."""
    return model_kind(model).slots or SITES_MAX

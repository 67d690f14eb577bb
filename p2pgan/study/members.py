"""Holds the terms of a study and its member list, which only stewards can change.

The list is a set of signed entries, and its version number grows with their count. Sites merge
lists by union, so two stewards may change it at once, and an older list undoes nothing. The founder
is a steward, appoints the other stewards, and cannot be removed.
"""

from collections.abc import Iterable
from typing import Annotated, Final, NamedTuple

import msgspec

from p2pgan.errors import ConfigError, RemoteProtocolError
from p2pgan.study.signing import Count, Digest, Key, Name, Signed, Signer, digest_of

SITES_MAX: Final = 64
"""The maximum number of sites, including removed ones. Every site stores a vector for each."""

Amount = Annotated[float, msgspec.Meta(ge=0, le=1e15)]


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


class Member(NamedTuple):
    """A site that was admitted to a study: its public keys, and whether it may
    admit other sites."""

    key: bytes
    curve: bytes
    is_steward: bool
    ticket: str = ""


class Members:
    """The member list of one study."""

    def __init__(self, founding: Signed, entries: Iterable[Signed] = ()) -> None:
        self.founding, self.study = founding, founding.id
        self.terms = founding.opened(Terms, "")
        self.entries: dict[str, Signed] = {}
        self.admitted: dict[str, Member] = {}
        """Every site that was ever admitted, in that order."""
        self.removed: set[str] = set()
        self._settle({one.id: one for one in entries})

    @property
    def current(self) -> list[str]:
        """The names of the member sites that were not removed, in the order of joining."""
        return [name for name in self.admitted if name not in self.removed]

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
        return next((name for name, one in self.admitted.items() if key in one[:2]), None)

    def merge(self, entries: Iterable[Signed], at: str) -> None:
        """Adds signed admissions and removals to the member list. `at` names their source for
        errors.

        Raises:
            RemoteProtocolError: if an entry is not signed by a steward (a site that may change the
                list). The list is then unchanged.
        """
        before = self.entries
        self._settle(before | {one.id: one for one in entries})
        stewards = {one.key for one in self.admitted.values() if one.is_steward}
        forged = [one for one in self.entries.values() if one.key not in stewards]
        if forged or len(self.entries) > 4 * SITES_MAX:
            self._settle(before)
            signer = self.name_of(forged[0].key) if forged else None
            who = f"site `{signer}`" if signer else "a site"
            message = f"the study's member list was changed by {who} without the right to do so"
            raise RemoteProtocolError(message=message, at=at)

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
        own, founder = self.name_of(signer.key), self.terms.founder
        known = {one.casefold() for one in (*self.admitted, *self.removed)}
        is_steward |= not admits and name in self.admitted and self.admitted[name].is_steward
        reasons = {
            "only a steward (the founder or a site it appointed) can invite or remove sites": (
                own not in self.current or not self.admitted[own or ""].is_steward
            ),
            f"only the founder, `{founder}`, can appoint or remove a steward (a site that may "
            "invite others)": is_steward and own != founder,
            "the site that founded the study cannot be removed": not admits and name == founder,
            f"`{name}` was removed already": not admits and name in self.removed,
            f"a current or former site is already named `{name}`": admits
            and name.casefold() in known,
            f"a study can have at most {SITES_MAX} sites, counting removed ones": admits
            and len(known) >= SITES_MAX,
        }
        if reason := next((text for text, holds in reasons.items() if holds), None):
            raise ConfigError(message=reason, at=f"study {self.fingerprint}")

    def _settle(self, entries: dict[str, Signed]) -> None:
        """Recomputes the admitted and removed sites from the signed entries of the member list.

        The result does not depend on the order in which the entries were received.
        """
        opened = {place: one.opened(Entry, self.study) for place, one in entries.items()}
        founder, terms = self.founding.key, self.terms
        admitted, removed = {terms.founder: Member(founder, terms.curve, True)}, set[str]()
        dismissed = {
            entry.name: entry.after
            for place, entry in sorted(opened.items())
            if entry.key is None and entries[place].key == founder
        }
        for place, entry in sorted(opened.items(), key=lambda pair: (pair[1].number, pair[0])):
            key, target = entries[place].key, admitted.get(entry.name)
            signer = next(
                (n for n, one in admitted.items() if one.key == key and one.is_steward), ""
            )
            if not signer or place not in dismissed.get(signer, (place,)):
                continue
            if entry.key is None or entry.curve is None:
                may_remove = key == founder or not (target and target.is_steward)
                removed |= {entry.name} - {terms.founder} if may_remove else set()
            elif target is None and len(admitted) < SITES_MAX:
                is_steward = entry.is_steward and key == founder
                admitted[entry.name] = Member(entry.key, entry.curve, is_steward, entry.ticket)
        self.entries, self.admitted, self.removed = entries, admitted, removed

"""Holds one site's copy of a study's state, and the messages (letters) that synchronize copies.

This module does no I/O and reads no clock, so tests run it in virtual time. Everything received
from other sites is signed by its author, and any member may relay it. A site behind a closed port
therefore needs to reach only one member.
"""

from collections.abc import Callable, Collection
from typing import Annotated, Final

import msgspec
import torch
from msgspec.structs import replace
from torch import Tensor

from p2pgan.compression.codec import Codec
from p2pgan.compression.formats import numbers, words
from p2pgan.errors import ConfigError, RemoteProtocolError
from p2pgan.study.agreement import Vote, is_quorum, next_vote
from p2pgan.study.contributions import Contribution, Parcel, Share, added, is_sound, unpacked
from p2pgan.study.members import SITES_MAX, Amount, Members
from p2pgan.study.signing import Address, Count, Digest, Name, Signed, Signer, decoded, digest_of
from p2pgan.text.wording import count_text, names_text

PRESENT_S: Final = 20.0
"""A site counts as online for this long after its last new status."""

_BEAT_S: Final = 3.0
_CLAIM_S: Final = 60.0
"""The timeout after which a requested contribution is requested from another member."""

_BEHIND_MAX: Final = 2
"""The number of rounds by which a site may lag behind another's contribution and still train."""

Some = Annotated[list[Signed], msgspec.Meta(max_length=4 * SITES_MAX)]
Rounds = Annotated[
    dict[Name, Annotated[int, msgspec.Meta(ge=-1)]], msgspec.Meta(max_length=SITES_MAX)
]


class Status(msgspec.Struct, frozen=True, kw_only=True, tag=True):
    """What a site tells all other sites about itself: its address, progress, score and vote."""

    version: tuple[Count, Count] = (0, 0)
    """The number of the site's starts, and of its statuses since the last start."""
    address: Address = ""
    round: Count = 0
    is_done: bool = False
    shares_scores: bool = False
    score: tuple[Count, Amount] | None = None
    """The number of its latest scoring, and the FID for its own images."""
    vote: Vote = Vote()


class Result(msgspec.Struct, frozen=True):
    """A study's final generator, or a proposal for it, with each site's number of iterations."""

    generator: bytes
    iterations: dict[Name, Count]
    """The number of iterations that each site has contributed."""


class Letter(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The message by which two sites synchronize a study's state, used as request and as reply."""

    listed: Digest = ""
    """The digest of the sender's member list. The entries follow if the receiver's differed."""
    number: Count = 0
    entries: Some = []
    statuses: Some = []
    rounds: Rounds = {}
    """The round of each contribution that the sender holds."""
    results: Annotated[list[Digest], msgspec.Meta(max_length=4 * SITES_MAX)] = []
    wants: Rounds = {}
    """A contribution that the sender asks for, with the round up to which it has it."""
    wants_result: Digest = ""
    parcel: Parcel | None = None
    result: bytes = b""
    refusal: Annotated[str, msgspec.Meta(max_length=500)] = ""

    @property
    def is_urgent(self) -> bool:
        """Whether this message requests or carries weights, so the next should follow without a
        pause."""
        return bool(self.wants or self.wants_result or self.parcel or self.result)


class Replica:
    """One site's copy of a study's shared state: members, statuses, weight changes and votes.

    Args:
        codec: encodes the changes to the shared networks.
        save: writes this site's status and weight changes to disk. It is called before they are
            sent to other sites, since they cannot be taken back after a crash.
        say: prints a message for the user.
        result_values: the number of values in the generator; 0 if it is the only shared network.
    """

    def __init__(
        self,
        members: Members,
        signer: Signer,
        codec: Codec,
        save: Callable[[], None],
        say: Callable[[str], None],
        result_values: int = 0,
    ) -> None:
        self._result_values = result_values or codec.values
        self.members, self._signer, self.codec = members, signer, codec
        self._save, self._say = save, say
        self.name = members.name_of(signer.key) or ""
        self.statuses: dict[str, Status] = {self.name: Status()}
        self.signed: dict[str, Signed] = {}
        self.contributions: dict[str, Contribution] = {}
        self.results: dict[str, bytes] = {}
        self._heard_s: dict[str, float] = {}
        self._letters: dict[str, tuple[float, Letter]] = {}
        """The latest letter from each member, without its bulky fields."""
        self._claims: dict[str, tuple[str, float]] = {}
        """The member that was asked for each contribution, and when."""
        self._spoiled: set[str] = set()
        """Contributions whose changes failed verification, and that are requested whole."""
        self._began_s = self._beat_s = 0.0

    @property
    def status(self) -> Status:
        return self.statuses[self.name]

    @property
    def result(self) -> Result | None:
        """The study's final generator, or `None` until this site knows that a
        majority accepted it."""
        digest = self.status.vote.confirmed
        return decoded(self.results[digest], Result, "result") if digest else None

    def start(self, now_s: float) -> None:
        """Publishes a status that says this site's process has started or restarted.

        Call it after restoring the saved state.
        """
        self._began_s = now_s
        self.declare(
            version=(self.status.version[0] + 1, 0), round=max(0, self.round_of(self.name))
        )

    def declare(self, **changes: object) -> None:
        """Applies `changes` to this site's status, saves it, and signs it for the other sites.

        Without changes it only raises the status's version, which serves as a heartbeat.
        """
        before, (starts, count) = self.status, self.status.version
        status = self.statuses[self.name] = replace(
            before, **{"version": (starts, count + 1), **changes}
        )
        try:
            if changes:
                self._save()
        except BaseException:
            self.statuses[self.name] = before
            raise
        self.signed[self.name] = self._signer.sign(status, self.members.study)

    def round_of(self, site: str) -> int:
        """Returns the last round of `site` whose weight changes this site has, or -1 if it has
        none."""
        return self.contributions[site].share.round if site in self.contributions else -1

    def iterations(self) -> dict[str, int]:
        """Returns how many iterations each site has contributed."""
        return {site: one.share.iterations for site, one in sorted(self.contributions.items())}

    def networks(self) -> Tensor:
        """Returns the current weights of the shared networks, as one flat tensor.

        They are the sum of all sites' weight changes; the founder's include the initial weights.
        """
        return torch.stack([one.sum_P for _, one in sorted(self.contributions.items())]).sum(0)

    def contribute(self, change_P: Tensor, iterations: int, *, is_exact: bool = False) -> None:
        """Adds this site's latest weight change to the shared networks, and saves it.

        `iterations` is the number of training iterations behind `change_P`. With `is_exact`, which
        is meant for the initial weights, `change_P` is stored uncompressed as the site's whole sum.
        """
        held, contributed = self.contributions.get(self.name), self.iterations().get(self.name, 0)
        changes = [] if is_exact else [self.codec.to_bytes(change_P)]
        sum_P = change_P if is_exact else torch.zeros_like(change_P) if held is None else held.sum_P
        sum_P = added(sum_P, changes, self.codec)
        if not is_sound(sum_P):
            hint = "resume from the last checkpoint with `p2pgan study run`"
            message = "the training has diverged; the bad weights were not sent to other sites"
            raise ConfigError(message=message, at=f"site `{self.name}`", hint=hint)
        round_ = self.round_of(self.name) + 1
        share = Share(
            round=round_, iterations=contributed + iterations, digest=digest_of(words(sum_P))
        )
        signed, earlier = self._signer.sign(share, self.members.study), held.changes if held else ()
        self.contributions[self.name] = Contribution(signed, share, sum_P, [*earlier, *changes])
        try:
            self.declare(round=round_)
        except BaseException:
            del self.contributions[self.name]
            self.contributions |= {self.name: held} if held else {}
            raise

    # -- letters -----------------------------------------------------------------------------------

    def letter(self, peer: str, now_s: float) -> Letter:
        """Builds the next synchronization message for the site `peer`.

        It carries what `peer` asked for in its last message, and asks for weights that this site
        lacks.
        """
        theirs = self._letters.get(peer, (0, Letter()))[1]
        rounds = {site: one.share.round for site, one in self.contributions.items()}
        free = [
            site
            for site, round_ in theirs.rounds.items()
            if round_ > rounds.get(site, -1) and site in self.members.admitted
            if now_s >= self._claims.get(site, ("", -_CLAIM_S))[1] + _CLAIM_S
        ]
        site = max(free, key=lambda one: theirs.rounds[one] - rounds.get(one, -1), default="")
        self._claims |= {site: (peer, now_s)} if site else {}
        asked = next((one for one in theirs.wants if one in self.contributions), "")
        return Letter(
            listed=self.members.digest,
            number=self.members.number,
            entries=[*self.members.entries.values()] * (theirs.listed != self.members.digest),
            statuses=[*self.signed.values()],
            rounds=rounds,
            results=[*self.results],
            wants={site: -1 if site in self._spoiled else rounds.get(site, -1)} if site else {},
            wants_result=min(self._voted() & {*theirs.results} - {*self.results}, default=""),
            parcel=self.contributions[asked].parcel(theirs.wants[asked]) if asked else None,
            result=self.results.get(theirs.wants_result, b""),
            refusal=theirs.refusal,
        )

    def answer(self, peer: str, letter: Letter, now_s: float) -> Letter:
        """Processes a synchronization message from `peer`, and returns the reply.

        A site that was removed from the study gets only the member list, which shows its removal.
        """
        refusal = self.read(peer, letter, now_s)
        if peer in self.members.removed:
            return Letter(entries=[*self.members.entries.values()], refusal=refusal)
        return self.letter(peer, now_s)

    def read(self, peer: str, letter: Letter, now_s: float) -> str:
        """Merges a synchronization message from `peer` into this site's state.

        Returns why part of the message was rejected, or an empty string.
        """
        self.hang_up(peer)
        if letter.refusal:
            self._say(f"warning: `{peer}` says: {letter.refusal}")
        try:
            refusal = self._take(peer, letter, now_s)
        except RemoteProtocolError as error:
            refusal = f"refused what `{peer}` sent: {error.message}"
        if refusal:
            self._say(f"warning: {refusal}")
        if peer not in self.members.removed:
            kept = replace(
                letter, entries=[], statuses=[], parcel=None, result=b"", refusal=refusal
            )
            self._letters[peer] = now_s, kept
        return refusal

    def hang_up(self, peer: str) -> None:
        """Forgets which weights were requested from `peer`, so that other sites can be asked for
        them."""
        self._claims = {site: one for site, one in self._claims.items() if one[0] != peer}

    def _take(self, peer: str, letter: Letter, now_s: float) -> str:
        members, before = self.members, self._letters.get(peer, (0, Letter()))[1].number
        if peer not in members.removed and letter.entries:
            members.merge(letter.entries, peer)
        if peer in members.removed:
            return f"`{peer}` was removed from the study, and is not let in"
        for signed in letter.statuses:
            self.take_status(signed, now_s)
        if letter.parcel is not None:
            self.take_parcel(letter.parcel)
        if letter.result and (digest := digest_of(letter.result)) in self._voted():
            generator = decoded(letter.result, Result, "result").generator
            if len(generator) != 4 * self._result_values or not is_sound(numbers(generator)):
                message = "the generator sent as the study's result has a wrong size or bad values"
                raise RemoteProtocolError(message=message, at=peer)
            self.results[digest] = letter.result
        if 0 < letter.number < before:
            return (
                f"ignored an older member list of `{peer}`: number {letter.number} after {before}"
            )
        return ""

    def take_status(self, signed: Signed, now_s: float | None) -> None:
        """Verifies and stores a site's signed status, if it is newer than the known one.

        `now_s` is the time of receipt, or `None` for a status loaded from disk.
        """
        site = self.members.name_of(signed.key)
        if site is None or site in self.members.removed or signed == self.signed.get(site):
            return
        known = self.statuses.get(site)
        if known is not None and decoded(signed.body, Status, site).version <= known.version:
            return
        status = signed.opened(Status, self.members.study)
        if site == self.name:  # its folder was restored from a backup
            self.declare(
                version=(status.version[0] + 1, 0), vote=replace(status.vote, confirmed="")
            )
            return
        self.statuses[site], self.signed[site] = status, signed
        self._heard_s |= {} if now_s is None else {site: now_s}

    def take_parcel(self, parcel: Parcel) -> None:
        """Verifies and stores a site's received weight changes, if they are newer than the known
        ones.

        Changes of a site that was removed from the study are accepted too, and stay in the
        networks.
        """
        site = self.members.name_of(parcel.share.key)
        share = parcel.share.opened(Share, self.members.study)
        if site is not None and share.round > self.round_of(site):
            self._spoiled.add(site)
            self.contributions[site] = unpacked(
                parcel, share, self.contributions.get(site), self.codec
            )
            self._spoiled.discard(site)

    def _voted(self) -> set[str]:
        return {status.vote.value for status in self.statuses.values()} - {""}

    # -- decisions ---------------------------------------------------------------------------------

    def present(self, now_s: float, within_s: float = PRESENT_S) -> list[str]:
        """Returns this site and the member sites heard from in the last `within_s` seconds."""
        heard = {site for site, at_s in self._heard_s.items() if now_s < at_s + within_s}
        return [site for site in self.members.current if site in heard or site == self.name]

    def is_behind(self, now_s: float) -> bool:
        """Returns whether this site must fetch newer weights from other sites before it trains."""
        offers = (one.rounds for at_s, one in self._letters.values() if now_s < at_s + PRESENT_S)
        return self.members.terms.founder not in self.contributions or any(
            round_
            > self.round_of(site) + _BEHIND_MAX * (site in self.contributions and site != self.name)
            for rounds in offers
            for site, round_ in rounds.items()
            if site in self.members.admitted
        )

    def obstacle(self, now_s: float) -> str:
        """Returns why this site may not train now; empty if it may."""
        members, present = self.members, self.present(now_s)
        absent = [site for site in members.current if site not in present]
        if not any(self.iterations().values()):
            missing = max(members.terms.sites - len(members.admitted), 2 - len(members.current))
            parts = [names_text(absent), count_text(missing, "more site") * (missing > 0)]
            if any(parts):
                return f"waiting for {' and '.join(filter(None, parts))} before the study begins"
        if absent and len(present) == 1:
            return f"paused, since no other site can be reached: waiting for {names_text(absent)}"
        return "fetching the current generator" if self.is_behind(now_s) else ""

    def unfinished(self, now_s: float) -> list[str]:
        """Returns the sites that are still training, or whose last weight changes have not arrived.

        A site that has been offline for longer than the study's `wait_s` is left out.
        """
        wait_s = max(self.members.terms.wait_s, PRESENT_S)
        awaited = (
            self.members.current if now_s < self._began_s + wait_s else self.present(now_s, wait_s)
        )
        return [
            site
            for site in awaited
            if not (status := self.statuses.get(site, Status())).is_done
            or status.round > self.round_of(site)
        ]

    def has_quorum(self, names: Collection[str]) -> bool:
        """Returns whether these sites form the majority that is needed to choose the final
        generator."""
        members = self.members
        founding = [*members.admitted][: members.terms.sites]
        return is_quorum(names, members.current, len({*founding} - members.removed))

    def tick(self, now_s: float, generator: Callable[[], Tensor]) -> None:
        """Advances the vote on the final generator, or else renews this site's status as a
        heartbeat.

        Call it regularly. `generator` returns the weights to propose if this site leads the vote.
        """
        if self.name in self.members.removed:
            return

        def propose() -> str:
            data = msgspec.msgpack.encode(Result(words(generator()), self.iterations()))
            self.results[digest_of(data)] = data
            return digest_of(data)

        present = self.present(now_s)
        leads = present[0] == self.name and not (self.unfinished(now_s) or self.is_behind(now_s))
        votes = {s: self.statuses[s].vote for s in self.members.current if s in self.statuses}
        vote = next_vote(
            self.name, votes, self.results, self.has_quorum, propose if leads else None, present
        )
        if vote != self.status.vote:
            self.declare(vote=vote)
        elif now_s >= self._beat_s + _BEAT_S:
            self._beat_s = now_s
            self.declare()

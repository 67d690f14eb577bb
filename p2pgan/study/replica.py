"""Holds one site's copy of a study's state, and the messages (letters) that synchronize copies.

This module does no I/O and reads no clock, so tests run it in virtual time. Everything received
from other sites is signed by its author, and any member may relay it. A site behind a closed port
therefore needs to reach only one member.
"""

import math
import secrets
from collections import Counter
from collections.abc import Callable, Collection
from functools import partial
from typing import Annotated, Final

import msgspec
import torch
from msgspec.structs import replace
from torch import Tensor

from p2pgan.compression.codec import Codec
from p2pgan.compression.formats import numbers, words
from p2pgan.errors import ConfigError, RemoteProtocolError
from p2pgan.protocol._time_limit import TimeLimit
from p2pgan.run._guarantee import Guarantee
from p2pgan.study._decisions import Decisions, Proof, list_digest
from p2pgan.study._limits import STATEMENT_BYTES, check_size
from p2pgan.study.agreement import Vote, is_quorum, next_vote
from p2pgan.study.contributions import (
    WEIGHT_MAX,
    Contribution,
    Parcel,
    Share,
    added,
    is_sound,
    unpacked,
)
from p2pgan.study.members import PROTOCOL, SITES_MAX, Amount, Members
from p2pgan.study.signing import (
    COUNT_MAX,
    Address,
    Count,
    Digest,
    Name,
    Signed,
    Signer,
    decoded,
    digest_of,
)
from p2pgan.text.wording import count_text, names_text

PRESENT_S: Final = 20.0
"""A site counts as online for this long after its last new status."""

FETCHING_RESULT: Final = "the study has ended; fetching its result"

_BEAT_S: Final = 3.0
_CLAIM_S: Final = 60.0
"""The timeout after which a requested contribution is requested from another member."""

_BEHIND_MAX: Final = 2
"""The number of rounds by which a site may lag behind another's contribution and still train."""

_MISSES_MAX: Final = 3
"""The number of unanswered requests after which a member's offers are no longer waited for."""

_PROOFS_AT_ONCE: Final = 4

_RESULT_WORDS_BYTES: Final = SITES_MAX * STATEMENT_BYTES
"""The size limit of a result, not counting its generator."""

Tag = Annotated[str, msgspec.Meta(pattern=r"\A[\w.-]{0,80}\Z")]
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
    score: tuple[Count, Annotated[float, msgspec.Meta(ge=-1e15, le=1e15)]] | None = None
    """The number of its latest scoring, and the FID or loss for its own images."""
    vote: Vote = Vote()
    trained_s: Amount = 0
    """The seconds of training since the last result, at the end of its latest round."""
    boot: Tag = ""
    """A random id of the site's process."""
    replaces: Tag = ""
    """The id of another process of this site, whose newer status this one has taken over."""
    round_s: Amount = 0
    """How long the rounds must last for its slow link to keep up (`_pace.py`); else 0."""
    removals: Digest = ""
    """The hash of the removals that it has applied to its checkpoints."""


class Result(msgspec.Struct, frozen=True):
    """A study's final generator, or a proposal for it, with each site's number of iterations."""

    generator: bytes
    iterations: dict[Name, Count]
    """The number of iterations that each site has contributed."""
    guarantees: Annotated[list[Guarantee | None], msgspec.Meta(max_length=SITES_MAX)] = []
    """The differential privacy of each site that has contributed."""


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
    protocol: Count = 1
    versions: Annotated[dict[Name, tuple[Count, Count]], msgspec.Meta(max_length=SITES_MAX)] = {}
    """The version of each status that the sender holds."""
    decided: Digest = ""
    """The hash of the decisions that the sender knows. Later ones follow in `proofs`."""
    proofs: Annotated[list[Proof], msgspec.Meta(max_length=_PROOFS_AT_ONCE)] = []
    exchange: Tag = ""
    """The id under which both sites log the weights in this message."""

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
        self._fetches: dict[str, tuple[str, float]] = {}
        """The member that last delivered each site's changes, and the seconds that one takes."""
        self._spoiled: set[str] = set()
        """Contributions whose changes failed verification, and that are requested whole."""
        self._misses = Counter[str]()
        """How often in a row each member did not deliver the weights that it had offered."""
        self._began_s = self._beat_s = 0.0
        self._listed = members.entries
        self.decisions = Decisions(members)
        self.guarantee: Guarantee | None = None
        """The differential privacy under which this site trains."""
        self.value_max = WEIGHT_MAX
        """The size above which a value in a contribution counts as diverged."""
        self.is_twin = False
        """Whether this process must stop, because the site also runs elsewhere."""

    @property
    def status(self) -> Status:
        return self.statuses[self.name]

    @property
    def result(self) -> Result | None:
        """The study's final generator, or `None` until this site knows that a
        majority accepted it."""
        digest = self.status.vote.confirmed
        return decoded(self.results[digest], Result, "result") if digest else None

    @property
    def is_out(self) -> bool:
        """Whether this site was removed, or has lost its name to a site admitted at the same
        time."""
        return self.members.name_of(self._signer.key) not in self.members.current

    @property
    def is_ending(self) -> bool:
        """Whether a steward has ordered the end of the training."""
        return self.members.ordered("end", self.decisions.stage)

    @property
    def lacks_result(self) -> bool:
        """Whether this site knows that a result was decided, but has no copy of it."""
        return bool(self.decisions.result) and self.decisions.result not in self.results

    @property
    def is_out_of_time(self) -> bool:
        """Whether this site has trained for as long as the study asks."""
        return self._time_limit().is_over(0.0)

    def _time_limit(self) -> TimeLimit:
        """Returns the study's limit with a clock that stands at the end of the latest round."""
        return TimeLimit(self.members.limit_s or math.inf, self.status.trained_s)

    @property
    def dissenters(self) -> list[str]:
        """The sites that report another result than this one has."""
        own = self.status.vote
        return [
            site
            for site, one in self.statuses.items()
            if own.confirmed and one.vote.epoch[0] == own.epoch[0]
            if one.vote.confirmed not in ("", own.confirmed)
        ]

    def start(self, now_s: float, boot: str = "") -> None:
        """Publishes a status that says this site's process has started or restarted.

        Call it after restoring the saved state. `boot` identifies the process; it is random by
        default.
        """
        self._began_s = now_s
        self.declare(
            version=(self.status.version[0] + 1, 0),
            round=max(0, self.round_of(self.name)),
            boot=boot or secrets.token_hex(8),
            replaces="",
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

    def guarantees(self) -> list[Guarantee | None]:
        """Returns the differential privacy of each site that has trained."""
        shares = (one.share for _, one in sorted(self.contributions.items()))
        return [share.guarantee for share in shares if share.iterations]

    def networks(self) -> Tensor:
        """Returns the current weights of the shared networks, as one flat tensor.

        They are the sum of all sites' weight changes; the founder's include the initial weights.
        """
        return torch.stack([one.sum_P for _, one in sorted(self.contributions.items())]).sum(0)

    def contribute(
        self, change_P: Tensor, iterations: int, *, is_exact: bool = False, spent_s: float = 0
    ) -> None:
        """Adds this site's latest weight change to the shared networks, and saves it.

        `iterations` is the number of training iterations behind `change_P`. With `is_exact`, which
        is meant for the initial weights, `change_P` is stored uncompressed as the site's whole sum.
        `spent_s` is how long the training took.
        """
        held, contributed = self.contributions.get(self.name), self.iterations().get(self.name, 0)
        changes = [] if is_exact else [self.codec.to_bytes(change_P)]
        sum_P = change_P if is_exact else torch.zeros_like(change_P) if held is None else held.sum_P
        sum_P = added(sum_P, changes, self.codec)
        if not is_sound(sum_P, self.value_max):
            hint = "resume from the last checkpoint with `p2pgan study run`"
            message = "the training has diverged; the bad weights were not sent to other sites"
            raise ConfigError(message=message, at=f"site `{self.name}`", hint=hint)
        round_ = self.round_of(self.name) + 1
        share = Share(
            round=round_,
            iterations=contributed + iterations,
            digest=digest_of(words(sum_P)),
            guarantee=self.guarantee,
        )
        signed, earlier = self._signer.sign(share, self.members.study), held.changes if held else ()
        self.contributions[self.name] = Contribution(signed, share, sum_P, [*earlier, *changes])
        try:
            self.declare(round=round_, trained_s=self.status.trained_s + spent_s)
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
        self._follow_list()
        theirs = self._letters.get(peer, (0, Letter()))[1]
        rounds = {site: one.share.round for site, one in self.contributions.items()}
        free = [
            site
            for site, round_ in theirs.rounds.items()
            if round_ > rounds.get(site, -1) and site in self.members.admitted
            if now_s >= self._claims.get(site, ("", -_CLAIM_S))[1] + _CLAIM_S
        ]
        site = max(free, key=lambda one: theirs.rounds[one] - rounds.get(one, -1), default="")
        if site and self._misses[peer] < _MISSES_MAX:
            self._claims[site] = peer, now_s
        asked = next((one for one in theirs.wants if one in self.contributions), "")
        listed = self.members.digest
        return Letter(
            protocol=PROTOCOL,
            listed=listed,
            number=self.members.number,
            entries=[] if theirs.listed == listed else [*self.members.entries.values()],
            # A site always hears its own status, by which it notices a backup or a second copy.
            statuses=[
                signed
                for one, signed in self.signed.items()
                if one in (peer, self.name)
                or self.statuses[one].version > theirs.versions.get(one, (-1, -1))
            ],
            versions={one: self.statuses[one].version for one in self.signed},
            decided=self.decisions.digest,
            proofs=self.decisions.after(theirs.decided)[:_PROOFS_AT_ONCE],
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
        if peer not in self.members.current:
            entries = [*self.members.entries.values()]
            return Letter(protocol=PROTOCOL, entries=entries, refusal=refusal)
        return self.letter(peer, now_s)

    def read(self, peer: str, letter: Letter, now_s: float) -> str:
        """Merges a synchronization message from `peer` into this site's state.

        Returns why part of the message was rejected, or an empty string.
        """
        self._follow_list()
        held = {site: self.round_of(site) for site, one in self._claims.items() if one[0] == peer}
        self._time_fetch(peer, letter.parcel, now_s)
        self.hang_up(peer)
        if letter.refusal:
            self._say(f"warning: `{peer}` says: {letter.refusal}")
        try:
            refusal = self._take(peer, letter, now_s)
        except RemoteProtocolError as error:
            refusal = f"refused what `{peer}` sent: {error.message}"[:500]
        if refusal:
            self._say(f"warning: {refusal}")
        if any(self.round_of(site) <= round_ for site, round_ in held.items()):
            self._misses[peer] += 1
        if peer in self.members.current:
            kept = replace(
                letter, entries=[], statuses=[], proofs=[], parcel=None, result=b"", refusal=refusal
            )
            self._letters[peer] = now_s, kept
        self._vote(now_s, None)
        return refusal

    def _time_fetch(self, peer: str, parcel: Parcel | None, now_s: float) -> None:
        """Notes how long `peer` has taken to deliver the changes that this site asked for."""
        if parcel is None:
            return
        site = self.members.name_of(parcel.share.key) or ""
        asked, asked_s = self._claims.get(site, ("", now_s))
        if asked == peer:
            size_bytes = len(parcel.whole) + sum(map(len, parcel.changes))
            fetch_s = (now_s - asked_s) / max(1, size_bytes / self.codec.bytes)
            self._fetches[site] = peer, (fetch_s + self._fetches.get(site, ("", fetch_s))[1]) / 2

    def hang_up(self, peer: str) -> None:
        """Forgets which weights were requested from `peer`, so that other sites can be asked for
        them."""
        self._claims = {site: one for site, one in self._claims.items() if one[0] != peer}

    def _take(self, peer: str, letter: Letter, now_s: float) -> str:
        members, before = self.members, self._letters.get(peer, (0, Letter()))[1].number
        if peer in members.current and letter.entries:
            members.merge(letter.entries, peer)
            self._follow_list()
            for line in members._late_orders:
                self._say(f"warning: {line}")
        if peer not in members.current:
            return f"`{peer}` was removed from the study, and is not let in"
        if self.is_out:
            return ""
        for signed in letter.statuses:
            self.take_status(signed, now_s)
        for proof in letter.proofs:
            self.decisions.take(proof)
        if letter.parcel is not None:
            rounds = [*map(self.round_of, members.admitted)]
            self.take_parcel(letter.parcel)
            if rounds != [*map(self.round_of, members.admitted)]:
                del self._misses[peer]
        if letter.result and (digest := digest_of(letter.result)) in self._voted():
            self._check_result(letter.result, peer)
            self.results[digest] = letter.result
        if 0 < letter.number < before:
            return (
                f"ignored an older member list of `{peer}`: number {letter.number} after {before}"
            )
        return ""

    def _check_result(self, data: bytes, peer: str) -> None:
        generator, size = decoded(data, Result, "result").generator, 4 * self._result_values
        fits = len(generator) == size and len(data) <= size + _RESULT_WORDS_BYTES
        if not (fits and is_sound(numbers(generator), SITES_MAX * self.value_max)):
            message = "the generator sent as the study's result has a wrong size or bad values"
            raise RemoteProtocolError(message=message, at=peer)

    def take_status(self, signed: Signed, now_s: float | None) -> None:
        """Verifies and stores a site's signed status, if it is newer than the known one.

        `now_s` is the time of receipt, or `None` for a status loaded from disk.
        """
        site = self.members.name_of(signed.key)
        if site is None or site in self.members.removed or signed == self.signed.get(site):
            return
        check_size(signed, site)
        known, status = self.statuses.get(site), decoded(signed.body, Status, site)
        if site == self.name:
            own = self.status
            is_other = status.boot != own.boot and status.version[0] >= own.version[0]
            if is_other or status.version > own.version:
                self._take_over(signed.opened(Status, self.members.study))
            return
        if known is not None and status.version <= known.version:
            return
        self.statuses[site], self.signed[site] = signed.opened(Status, self.members.study), signed
        if known is not None and known.replaces and status.replaces == known.boot:
            self._say(f"warning: `{site}` runs twice, from two copies of its folder")
        if now_s is not None:
            self._heard_s[site] = now_s

    def _take_over(self, other: Status) -> None:
        """Continues from a status that another process of this site has signed.

        That process has ended if this folder was restored from a backup. It still runs if it
        answers by taking over in turn, and then the process that took over first gives way.
        """
        own = self.status
        if own.boot and other.replaces == own.boot:
            is_later = (other.version[0], other.boot) > (own.version[0], own.boot)
            if own.replaces == other.boot and is_later:
                self.is_twin = True
                return
            self._say("warning: this site runs twice; the other copy of its folder is told to stop")
        else:
            self._say(
                "warning: the other sites know a later state of this site, and it continues from "
                "there; its folder was restored from a backup, or a copy of it has run"
            )
        if other.version[0] >= COUNT_MAX:
            return
        vote = max(own.vote, other.vote, key=self.decisions.progress)
        vote = own.vote if own.vote.confirmed else replace(vote, confirmed="")
        is_done = own.is_done and vote.epoch[0] == own.vote.epoch[0]
        version = other.version[0] + 1, 0
        trained_s = max(one.trained_s for one in (own, other) if one.vote.epoch[0] == vote.epoch[0])
        self.declare(
            version=version, vote=vote, is_done=is_done, trained_s=trained_s, replaces=other.boot
        )

    def _follow_list(self) -> None:
        """Forgets what was kept under a name that the member list now gives to another site."""
        if self._listed is self.members.entries:
            return
        self._listed, name_of = self.members.entries, self.members.name_of
        for site, signed in [*self.signed.items()]:
            if site != self.name and name_of(signed.key) != site:
                del self.signed[site], self.statuses[site]
                self._heard_s.pop(site, None)
        for site, one in [*self.contributions.items()]:
            if site != self.name and name_of(one.signed.key) != site:
                del self.contributions[site]

    def take_parcel(self, parcel: Parcel) -> None:
        """Verifies and stores a site's received weight changes, if they are newer than the known
        ones.

        Changes of a site that was removed from the study are accepted too, and stay in the
        networks.
        """
        site = self.members.name_of(parcel.share.key)
        check_size(parcel.share, site or "contribution")
        share = parcel.share.opened(Share, self.members.study)
        if site is not None and share.round > self.round_of(site):
            self._spoiled.add(site)
            self.contributions[site] = unpacked(
                parcel, share, self.contributions.get(site), self.codec, self.value_max
            )
            self._spoiled.discard(site)

    def _voted(self) -> set[str]:
        """Returns the hashes of the generators that are worth keeping: at most one for a site."""
        votes = (status.vote for status in self.statuses.values())
        voted = {one.value for one in votes if not one.voters}
        return (voted | {self.decisions.result, self.status.vote.confirmed}) - {""}

    # -- decisions ---------------------------------------------------------------------------------

    def present(self, now_s: float, within_s: float = PRESENT_S) -> list[str]:
        """Returns this site and the member sites heard from in the last `within_s` seconds."""
        heard = {site for site, at_s in self._heard_s.items() if now_s < at_s + within_s}
        heard &= self.statuses.keys()
        return [site for site in self.members.current if site in heard or site == self.name]

    def is_behind(self, now_s: float) -> bool:
        """Returns whether this site must fetch newer weights from other sites before it trains."""
        if self.members.terms.founder not in self.contributions:
            return True
        for peer, (at_s, letter) in self._letters.items():
            if now_s >= at_s + PRESENT_S or self._misses[peer] >= _MISSES_MAX:
                continue
            for site, round_ in letter.rounds.items():
                leeway = _BEHIND_MAX if site in self.contributions and site != self.name else 0
                if round_ > self.round_of(site) + leeway and site in self.members.admitted:
                    return True
        return False

    def lacking(self, now_s: float) -> tuple[list[str], int]:
        """Returns what keeps the study from beginning: the members that are offline, and the number
        of sites that have yet to join."""
        members, present = self.members, self.present(now_s)
        is_ordered = members.ordered("start", 0)
        if any(self.iterations().values()) or (is_ordered and len(present) > 1):
            return [], 0
        missing = 0 if is_ordered else members.terms.sites - len(members.admitted)
        absent = [site for site in members.current if site not in present]
        return absent, max(0, missing, 2 - len(members.current))

    def obstacle(self, now_s: float) -> str:
        """Returns why this site may not train now; empty if it may."""
        present, (absent, missing) = self.present(now_s), self.lacking(now_s)
        if self.lacks_result:
            return FETCHING_RESULT
        if self.is_ending:
            return "a steward has ended the training"
        if absent or missing:
            parts = [names_text(absent), count_text(missing, "more site") if missing else ""]
            return f"waiting for {' and '.join(filter(None, parts))} before the study begins"
        if len(present) == 1 and (others := {*self.members.current} - {self.name}):
            return f"paused, since no other site can be reached: waiting for {names_text(others)}"
        if self.members._gathers_classes:
            return f"waiting for `{self.members.terms.founder}` to list the classes of all sites"
        if self.is_behind(now_s):
            return "fetching the current generator"
        # Until the founder has shared its vote, no result could be decided without it.
        is_unshared = len(self.decisions.voters) == 1 and self.has_quorum(present)
        if is_unshared and not any(self.iterations().values()):
            return "waiting for the list of voters"
        return ""

    def unfinished(self, now_s: float) -> list[str]:
        """Returns the sites that are still training, or whose last weight changes have not arrived.

        A site that has been offline for longer than the study's `wait_s` is left out, and so is any
        offline site once a steward has ordered the end.
        """
        wait_s = max(self.members.terms.wait_s, PRESENT_S)
        if self.is_ending:
            return [site for site in self.present(now_s) if self.is_training(site)]
        is_early = now_s < self._began_s + wait_s
        awaited = self.members.current if is_early else self.present(now_s, wait_s)
        return [site for site in awaited if self.is_training(site)]

    def is_training(self, site: str) -> bool:
        """Returns whether `site` may still change the networks, or its last change is missing."""
        status = self.statuses.get(site)
        if status is None or status.vote.epoch[0] < self.decisions.stage:
            return True
        if not (status.is_done or status.vote.confirmed):  # a result ends a site's training too
            return True
        # A site that was stopped before its first round has no changes to wait for.
        return status.round > max(self.round_of(site), 0 if self.is_ending else -1)

    @property
    def scope(self) -> str:
        """The identity of the vote that this site belongs to."""
        return self.decisions.vote_of(self._signer.key)[0]

    def electorate(self) -> list[str]:
        """Returns the names of the sites that vote on this site's next decision, in their order.

        A voter that has lost its name to another site is called `?`.
        """
        keys = self.decisions.vote_of(self._signer.key)[1]
        return [self.members.name_of(key) or "?" for key in keys]

    def voting(self, now_s: float) -> list[str]:
        """Returns the voters that are online and have not left the vote, the leader first."""
        present, scope = self.present(now_s), self.scope
        return [
            site
            for site in self.electorate()
            if site in present and self.decisions.may_join(self.statuses[site].vote, scope)
        ]

    def has_quorum(self, names: Collection[str]) -> bool:
        """Returns whether these sites are a majority of the voters."""
        voters = self.electorate()
        return is_quorum(names, voters, len(voters))

    def end(self, now_s: float) -> None:
        """Orders the end of the training, as a steward.

        If no majority is online, or an earlier order has not led to a result, the sites that are
        online decide in place of the voters, and this one leads them. A result that is decided
        stands, unless no site that is online has a copy.
        """
        members, stage, remaining = self.members, self.decisions.stage, []
        if decided := self.decisions.result:
            held = (self.statuses[site].vote.value for site in self.present(now_s))
            if decided in self.results or decided in held:
                return
            # The study is reopened without more training, so that there is a vote to force.
            members.order(self._signer, "extend", stage, earlier=self.iterations())
        if decided or self.is_ending or not self.has_quorum(self.voting(now_s)):
            others = (site for site in self.present(now_s) if site != self.name)
            remaining = [self.name, *filter(self._can_follow_end, others)]
        members.order(self._signer, "end", stage, remaining=remaining)

    def _can_follow_end(self, site: str) -> bool:
        """Returns whether a forced end may count on the vote of `site`.

        After a double vote, a site can hold other decisions than this one, and then never joins.
        Its messages show that, or else its absence from an earlier forced vote that named it.
        """
        vote, decided = self.statuses[site].vote, self._letters.get(site, (0, Letter()))[1].decided
        if vote.epoch[0] != self.decisions.stage or vote.confirmed:
            return False
        was_named = self.scope in self.members.orders and site in self.electorate()
        return self.decisions.knows(decided) and not (was_named and vote.scope != self.scope)

    def tick(self, now_s: float, generator: Callable[[], Tensor]) -> None:
        """Advances the vote, and renews this site's status as a heartbeat.

        Call it regularly. `generator` returns the weights to propose if this site leads the vote.
        """
        self._follow_list()
        self._vote(now_s, generator)
        if now_s >= self._beat_s + _BEAT_S and not (self.is_out or self.is_twin):
            self._beat_s = now_s
            self.declare()

    def _vote(self, now_s: float, generator: Callable[[], Tensor] | None) -> None:
        """Takes this site's next step in the vote. Without `generator`, it proposes no result."""
        if self.is_out or self.is_twin:
            return

        def propose() -> str:
            assert generator is not None
            result = Result(words(generator()), self.iterations(), self.guarantees())
            data = msgspec.msgpack.encode(result)
            self.results[digest_of(data)] = data
            return digest_of(data)

        self._advance(now_s, propose if generator else None)
        voted = self._voted()
        self.results = {digest: data for digest, data in self.results.items() if digest in voted}
        for site in self.dissenters:
            self._say(f"warning: `{site}` has ended the study with a different result")

    def _advance(self, now_s: float, propose_result: Callable[[], str] | None) -> None:
        """Takes this site's next step in its vote, and any decision that the votes now prove.

        `propose_result` makes a result and returns its hash. Without it, only lists are proposed.
        """
        self._follow_decisions()
        own, decisions = self.status.vote, self.decisions
        if decisions.result:
            return
        if own.confirmed:  # a result of the first protocol was saved without its proof
            decisions.prove(own, self.signed.values())
        elif own.scope == self.scope:
            vote = self._next_vote(now_s, propose_result)
            if (unconfirmed := replace(vote, confirmed="")) != own:
                self.declare(vote=unconfirmed)
            if vote.confirmed:
                decisions.prove(vote, self.signed.values())
                self._follow_decisions()

    def _follow_decisions(self) -> None:
        """Moves this site's status to the open vote, or to the result once it has a copy."""
        own, decisions, scope = self.status.vote, self.decisions, self.scope
        if result := decisions.result:
            epoch = decisions.stage - 1, 0
            if result in self.results and (not own.confirmed or own.epoch[0] < epoch[0]):
                self.declare(vote=Vote(value=result, confirmed=result, epoch=epoch))
        elif own.epoch[0] < decisions.stage:  # the study was extended
            vote = Vote(scope=scope, epoch=decisions.epoch)
            self.declare(vote=vote, is_done=False, score=None, trained_s=0)
        elif not own.confirmed and own.scope != scope and decisions.may_leave(own, scope):
            self.declare(vote=Vote(scope=scope, epoch=decisions.epoch))
        if self.is_ending and not self.status.is_done:
            self.declare(is_done=True)

    def _next_vote(self, now_s: float, propose_result: Callable[[], str] | None) -> Vote:
        """Returns this site's new vote. A leader settles the list of voters before the result."""
        own, voting, decisions = self.status.vote, self.voting(now_s), self.decisions
        if self.name not in voting:
            return own
        voters, present = self.electorate(), self.present(now_s)
        votes = {
            site: status.vote
            for site, status in self.statuses.items()
            if site in voters and status.vote.scope == own.scope
        }
        lists = decisions.lists_in(votes.values(), own.scope)
        is_leader = voting[0] == self.name
        has_begun = is_leader and self.lacking(now_s) == ([], 0)
        propose: Callable[[], str] | None = None
        if has_begun and (wanted := decisions.next_voters(present, own.scope)):
            lists[list_digest(wanted)] = wanted
            propose = partial(list_digest, wanted)
        elif is_leader and propose_result:
            is_due = not (self.unfinished(now_s) or self.is_behind(now_s))
            propose = propose_result if is_due else None
        held = {*lists}
        if is_leader or not any(map(self.is_training, present)):
            held |= self.results.keys()
        vote = next_vote(self.name, votes, held, self.has_quorum, propose, voting)
        return vote if vote.value == own.value else replace(vote, voters=lists.get(vote.value, ()))

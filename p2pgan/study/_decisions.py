"""Holds the chain of a study's decisions, each proved by the signed votes of a majority.

A decision is a new list of voters or a result, and is taken by the list before it. This is how
Paxos is usually reconfigured: the voters are themselves a value that the voters agree on.
"""

from collections.abc import Collection, Iterable
from typing import Annotated, Final

import msgspec

from p2pgan.record._result import is_majority
from p2pgan.study._limits import check_size
from p2pgan.study.agreement import Ballot, Vote
from p2pgan.study.members import SITES_MAX, Members
from p2pgan.study.signing import Signed, decoded, digest_of

Proof = Annotated[list[Signed], msgspec.Meta(min_length=1, max_length=SITES_MAX)]
"""The statuses in which a majority of the voters accepts one proposal."""

Voters = tuple[bytes, ...]

_LISTS_MAX: Final = 4 * SITES_MAX
"""The most lists of voters before a result. Honest leaders need one for each join and removal."""


class _Voter(msgspec.Struct, tag="Status"):
    """The part of a site's status that a proof needs."""

    vote: Vote


def list_digest(voters: Voters) -> str:
    """Returns the hash by which votes name a list of voters."""
    return digest_of(b"voters" + b"".join(voters))


class Decisions:
    """The decisions that one site knows to be proved, and the vote that follows them."""

    def __init__(self, members: Members) -> None:
        self._members = members
        self.proofs: list[Proof] = []
        self.digest = ""
        """The hash of all decisions so far, which is the scope of the next ordinary vote."""
        self.epoch = 0, 0
        """The number of results, and of new lists of voters since the last."""
        self.forced_by: Voters = ()
        """The sites that remained, if a steward forced the latest result."""
        self._result = ""
        self._voters: Voters = ()
        self._places = {"": 0}
        """The number of proofs that lead to each earlier `digest`."""
        self._last_forced: int | None = None

    @property
    def stage(self) -> int:
        """The number of results so far. It exceeds 1 only if the study was extended."""
        return self.epoch[0]

    @property
    def voters(self) -> Voters:
        return self._voters or self._members.first_voters

    @property
    def result(self) -> str:
        """The hash of the study's result; empty if it has none, or was extended since."""
        return "" if self._members.ordered("extend", self.stage) else self._result

    def vote_of(self, key: bytes) -> tuple[str, Voters]:
        """Returns the scope and the voters of the vote that the site with this key belongs to.

        That is the latest forced end that names the site, or else the ordinary vote.
        """
        for place, order in reversed(self._members.orders.items()):
            if order.stage == self.stage and key in order.remaining:
                return place, order.remaining
        return self.digest, self.voters

    def progress(self, vote: Vote) -> tuple[int, int, int, Ballot, Ballot]:
        """Returns a key that sorts one site's votes in the order in which it cast them."""
        order = self._members.orders.get(vote.scope)
        forced = order.number if order else 0
        return vote.epoch[0], forced, vote.epoch[1], vote.promised, vote.accepted

    def may_leave(self, vote: Vote, scope: str) -> bool:
        """Returns whether a site may give up `vote` for the vote `scope`.

        It may not leave a later ordinary vote, which a site restored from a backup can inherit.
        """
        return scope in self._members.orders or vote.epoch < self.epoch

    def may_join(self, vote: Vote, scope: str) -> bool:
        """Returns whether a site that has cast `vote` takes part in the vote `scope`, or will."""
        if vote.scope == scope:
            return True
        if vote.epoch[0] != self.stage:
            return vote.epoch[0] < self.stage
        orders = [*self._members.orders]
        if vote.scope in orders:
            return scope in orders and orders.index(vote.scope) < orders.index(scope)
        return not vote.confirmed and self.may_leave(vote, scope)

    def next_voters(self, present: Collection[str], scope: str) -> Voters | None:
        """Returns the list of voters to propose in the vote `scope`, or `None` if it stays.

        It drops the removed sites, and adds the members in `present`.
        """
        members = self._members
        if not self._may_list(scope):
            return None
        current = members.current
        kept = [key for key in self.voters if members.name_of(key) in current]
        online = [members.admitted[site].key for site in present]
        voters = tuple(dict.fromkeys(kept + online))
        return None if voters == self.voters else voters

    def _may_list(self, scope: str) -> bool:
        """Returns whether the vote `scope` may decide on a list of voters."""
        return scope == self.digest and self.epoch[1] < _LISTS_MAX

    def lists_in(self, votes: Iterable[Vote], scope: str) -> dict[str, Voters]:
        """Returns the lists of voters in `votes` that the member list justifies, by hash."""
        members, before = self._members, {*self.voters}
        lists = {one.voters for one in votes if one.voters and self._may_list(scope)}
        return {
            list_digest(voters): voters
            for voters in lists
            if len({*voters}) == len(voters)
            if {*voters} - before <= {members.founding.key, *members.applicants}
            if all(map(members.may_lose_vote, before - {*voters}))
        }

    def knows(self, digest: str) -> bool:
        """Returns whether the decisions with this hash are this site's, or their beginning."""
        return digest in self._places

    def after(self, digest: str) -> list[Proof]:
        """Returns the proofs that a site lacks whose decisions have the hash `digest`.

        A site that is ahead, or has decided otherwise, can use only a forced result.
        """
        place = self._places.get(digest, self._last_forced)
        return [] if place is None else self.proofs[place:]

    def prove(self, vote: Vote, statuses: Iterable[Signed]) -> None:
        """Takes the decision that `vote` is for, if enough of the `statuses` back it."""
        order = self._members.orders.get(vote.scope)
        voters = order.remaining if order else self.voters
        backers = [
            one
            for one in statuses
            if one.key in voters and self._backs(decoded(one.body, _Voter, "vote").vote, vote)
        ]
        if backers:
            self.take(backers)

    def take(self, proof: Proof) -> None:
        """Adds a decision, if `proof` has a majority's votes for the next one or a forced result.

        Raises:
            RemoteProtocolError: if a vote is malformed or too long, or its signature is not valid.
        """
        first = decoded(proof[0].body, _Voter, "vote").vote
        order = self._members.orders.get(first.scope)
        if order is not None:
            voters, stage = order.remaining, order.stage
            is_next = stage >= self.stage and not first.voters
        else:
            voters, stage = self.voters, self.stage
            is_next = self._may_list(first.scope) if first.voters else first.scope == self.digest
        keys = {one.key for one in proof}
        if not is_next or not keys <= {*voters} or not is_majority(len(keys), len(voters)):
            return
        for one in proof:
            check_size(one, "vote")
        votes = [one.opened(_Voter, self._members.study).vote for one in proof]
        first = next((one for one in votes if not one.confirmed), first)
        if not first.value or not all(self._backs(one, first) for one in votes):
            return
        if order is not None:
            self._last_forced = len(self.proofs)
        self.proofs.append(proof)
        self.digest = digest_of((first.scope + first.value).encode())
        self._places[self.digest] = len(self.proofs)
        if first.voters:
            self._voters, self._result = first.voters, ""
            self.epoch = stage, self.epoch[1] + 1
        else:
            self._voters, self._result = voters, first.value
            self.epoch, self.forced_by = (stage + 1, 0), voters if order else ()

    def _backs(self, vote: Vote, other: Vote) -> bool:
        """Returns whether `vote` accepts the proposal of `other`, in the same ballot."""
        if (vote.scope, vote.value, vote.voters) != (other.scope, other.value, other.voters):
            return False
        if (
            vote.confirmed
        ):  # the first protocol did not keep the ballot in which a result was chosen
            return self._members.protocol == 1 and not self.proofs and not vote.scope
        return vote.accepted == other.accepted != (0, "")

"""Lets the voters of a study agree on one decision, by single-decree Paxos (Lamport 2001).

The protocol has no messages of its own. Each site's vote is part of its signed status, which is
saved before it is sent and which all members relay. `docs/internals/protocol.md` has the rules.
"""

from collections.abc import Callable, Collection, Container, Mapping, Sequence
from typing import Annotated, Final

import msgspec
from msgspec.structs import replace

from p2pgan.record._result import is_majority
from p2pgan.study.members import Keys
from p2pgan.study.signing import COUNT_MAX, Count, Digest

_STRIDE: Final = 64
"""The most by which a site raises its ballot at once, so that no member can use up the numbers."""

Ballot = tuple[Count, Annotated[str, msgspec.Meta(max_length=32)]]
"""A number, and the site that has proposed it."""


class Vote(msgspec.Struct, frozen=True):
    """One site's state in the vote on the study's next decision: a list of voters, or a result.

    `value` identifies the accepted proposal by its SHA-256 hash, and `confirmed` the result.
    """

    promised: Ballot = (0, "")
    accepted: Ballot = (0, "")
    value: Digest = ""
    confirmed: Digest = ""
    voters: Keys = ()
    """The accepted proposal, if it is a list of voters."""
    scope: Digest = ""
    """The vote's identity: a hash of the decisions before it, or the order that forces an end."""
    epoch: tuple[Count, Count] = (0, 0)
    """The number of results before this vote, and of new lists of voters since the last."""


def is_quorum(names: Collection[str], members: Sequence[str], founding: int) -> bool:
    """Returns whether the sites in `names` are a majority, now and before each later site joined.

    `members` lists the sites in the order of joining, and the first `founding` of them began the
    study. With `founding` equal to their number, this is a plain majority.
    """
    sizes = range(max(1, min(founding, len(members))), len(members) + 1)
    return all(is_majority(sum(name in names for name in members[:size]), size) for size in sizes)


def next_vote(
    name: str,
    votes: Mapping[str, Vote],
    held: Container[str],
    has_quorum: Callable[[Collection[str]], bool],
    propose: Callable[[], str] | None,
    present: Collection[str],
) -> Vote:
    """Takes one Paxos step for the site `name`, and returns its new vote.

    The vote's `confirmed` is set once a majority has accepted the same proposal in one ballot.

    Args:
        votes: the latest known vote of each voter, including this one.
        held: the hashes of the proposals that this site has a copy of and may accept. It votes only
            for those, so that the chosen one cannot be lost.
        has_quorum: returns whether the given sites are a majority.
        propose: creates a proposal and returns its hash; `None` unless this site is the leader and
            there is something to decide.
        present: the voters that are online, the leader first.
    """
    own, leader = votes[name], next(iter(present), name)
    if own.confirmed:
        return own
    if propose:
        online = {site: one for site, one in votes.items() if site in present}
        own = _led(name, online | {name: own}, held, has_quorum, propose)
    elif leader != name and leader in votes:
        own = _followed(own, leader, votes[leader], held)
    backers = [
        site
        for site, one in {**votes, name: own}.items()
        if (one.accepted, one.value) == (own.accepted, own.value)
    ]
    return replace(own, confirmed=own.value) if own.value and has_quorum(backers) else own


def _followed(own: Vote, leader: str, theirs: Vote, held: Container[str]) -> Vote:
    """Promises the leader's ballot, and accepts its proposal, unless a later one was promised."""
    ballot = theirs.promised
    if ballot[1] != leader or ballot < own.promised:
        return own
    if ballot[0] > own.promised[0] + _STRIDE:
        return replace(own, promised=(own.promised[0] + _STRIDE, ""))
    if theirs.accepted == ballot and own.accepted < ballot and theirs.value in held:
        return replace(own, promised=ballot, accepted=ballot, value=theirs.value)
    return replace(own, promised=ballot)


def _led(
    name: str,
    votes: Mapping[str, Vote],
    held: Container[str],
    has_quorum: Callable[[Collection[str]], bool],
    propose: Callable[[], str],
) -> Vote:
    """Opens a ballot that a majority can follow, and proposes once a majority has promised it."""
    own = votes[name]
    ballot = own.promised
    rivals = {
        site: one.promised[0]
        for site, one in votes.items()
        if one.promised > ballot
        or (one.accepted == ballot != (0, "") and (own.accepted, own.value) != (ballot, one.value))
    }
    near = [number for number in rivals.values() if number <= ballot[0] + _STRIDE]
    if near or ballot[1] != name:
        ballot = min(max([ballot[0], *near]) + 1, COUNT_MAX), name
    elif rivals and not has_quorum(votes.keys() - rivals.keys()):
        ballot = min(ballot[0] + _STRIDE, COUNT_MAX), name
    own = replace(own, promised=ballot)
    if own.accepted == ballot:
        return own
    # Any majority of promises is safe. That with the oldest acceptances is taken, so that one site
    # cannot impose a proposal by claiming to have accepted it.
    promises = sorted(
        (one.accepted, site, one.value)
        for site, one in {**votes, name: own}.items()
        if one.promised == ballot and (not one.value or one.value in held)
    )
    for count in range(1, len(promises) + 1):
        if has_quorum([site for _, site, _ in promises[:count]]):
            earlier = [one for _, _, one in promises[:count] if one]
            return replace(own, accepted=ballot, value=earlier[-1] if earlier else propose())
    return own

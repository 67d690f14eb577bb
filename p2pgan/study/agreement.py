"""Lets the sites of a study agree on one result, by single-decree Paxos (Lamport 2001).

The protocol has no messages of its own. Each site's vote is part of its signed status, which is
saved before it is sent and which all members relay. A result needs a majority, so two groups that
cannot reach each other never end with different generators.
"""

from collections.abc import Callable, Collection, Container, Mapping, Sequence

import msgspec
from msgspec.structs import replace

from p2pgan.study.signing import COUNT_MAX, Count, Digest

Ballot = tuple[Count, str]
"""A number, and the site that has proposed it."""


class Vote(msgspec.Struct, frozen=True):
    """One site's state in the Paxos vote on which generator is the study's final result.

    `value` and `confirmed` identify a proposed result by its SHA-256 hash.
    """

    promised: Ballot = (0, "")
    accepted: Ballot = (0, "")
    value: Digest = ""
    confirmed: Digest = ""


def is_quorum(names: Collection[str], members: Sequence[str], founding: int) -> bool:
    """Returns whether the sites in `names` are a majority, now and before each later site joined.

    `members` lists the sites in the order of joining, and the first `founding` of them began the
    study. Requiring a majority of each earlier list keeps new sites from overturning a result.
    """
    sizes = range(max(1, min(founding, len(members))), len(members) + 1)
    return all(2 * sum(name in names for name in members[:size]) > size for size in sizes)


def next_vote(
    name: str,
    votes: Mapping[str, Vote],
    held: Container[str],
    has_quorum: Callable[[Collection[str]], bool],
    propose: Callable[[], str] | None,
    present: Container[str],
) -> Vote:
    """Takes one Paxos step for the site `name`, and returns its new vote on the final generator.

    Args:
        votes: the latest known vote of each site, including this one.
        held: the hashes of the proposed generators that this site has a copy of. It votes only for
            those, so that the chosen one cannot be lost.
        has_quorum: returns whether the given sites are a majority.
        propose: creates a proposal and returns its hash; `None` unless this site is the leader and
            training is over.
        present: the sites that are online, from which an earlier proposal can be fetched.
    """
    own = votes[name]
    if confirmed := next((one.confirmed for one in (own, *votes.values()) if one.confirmed), ""):
        return replace(own, value=confirmed, confirmed=confirmed) if confirmed in held else own
    top = max(one.promised for one in votes.values())
    if propose and top[1] != name:
        top = (min(top[0] + 1, COUNT_MAX), name)
    own = replace(own, promised=top)
    promised = {site: one for site, one in {**votes, name: own}.items() if one.promised == top}
    value = next((one.value for one in promised.values() if one.accepted == top), "")
    promised = {site: one for site, one in promised.items() if site in present}
    if propose and not value and has_quorum(promised):
        value = max(promised.values(), key=lambda one: one.accepted).value or propose()
    if value and value in held:
        own = replace(own, accepted=top, value=value)
    agreeing = {name, *(site for site, one in votes.items() if one.accepted == own.accepted)}
    return replace(own, confirmed=own.value) if own.value and has_quorum(agreeing) else own

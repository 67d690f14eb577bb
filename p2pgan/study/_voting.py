"""Takes one site through a study's votes: which one it is in, and what it proposes and accepts."""

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from msgspec.structs import replace

from p2pgan.study._decisions import list_digest
from p2pgan.study.agreement import Vote, next_vote

if TYPE_CHECKING:
    from p2pgan.study.replica import Replica


def advance(replica: "Replica", now_s: float, propose_result: Callable[[], str] | None) -> None:
    """Takes the site's next step in its vote, and any decision that the votes now prove.

    `propose_result` makes a result and returns its hash. Without it, only lists are proposed.
    """
    _follow_decisions(replica)
    own, decisions = replica.status.vote, replica.decisions
    if decisions.result:
        return
    if own.confirmed:  # a result of the first protocol was saved without its proof
        decisions.prove(own, replica.signed.values())
    elif own.scope == replica.scope:
        vote = _next_vote(replica, now_s, propose_result)
        if (unconfirmed := replace(vote, confirmed="")) != own:
            replica.declare(vote=unconfirmed)
        if vote.confirmed:
            decisions.prove(vote, replica.signed.values())
            _follow_decisions(replica)


def _follow_decisions(replica: "Replica") -> None:
    """Moves the site's status to the vote that is open, or to the result once it has a copy."""
    own, decisions, scope = replica.status.vote, replica.decisions, replica.scope
    if result := decisions.result:
        epoch = decisions.stage - 1, 0
        if result in replica.results and (not own.confirmed or own.epoch[0] < epoch[0]):
            replica.declare(vote=Vote(value=result, confirmed=result, epoch=epoch))
    elif own.epoch[0] < decisions.stage:  # the study was extended
        replica.declare(vote=Vote(scope=scope, epoch=decisions.epoch), is_done=False, score=None)
    elif not own.confirmed and own.scope != scope and decisions.may_leave(own, scope):
        replica.declare(vote=Vote(scope=scope, epoch=decisions.epoch))
    if replica.is_ending and not replica.status.is_done:
        replica.declare(is_done=True)


def _next_vote(replica: "Replica", now_s: float, propose_result: Callable[[], str] | None) -> Vote:
    """Returns the site's new vote. A leader settles the list of voters before the result."""
    own, voting, decisions = replica.status.vote, replica.voting(now_s), replica.decisions
    if replica.name not in voting:
        return own
    voters, present = replica.electorate(), replica.present(now_s)
    votes = {
        site: status.vote
        for site, status in replica.statuses.items()
        if site in voters and status.vote.scope == own.scope
    }
    lists = decisions.lists_in(votes.values(), own.scope)
    is_leader = voting[0] == replica.name
    has_begun = is_leader and replica.lacking(now_s) == ([], 0)
    propose: Callable[[], str] | None = None
    if has_begun and (wanted := decisions.next_voters(present, own.scope)):
        lists[list_digest(wanted)] = wanted
        propose = partial(list_digest, wanted)
    elif is_leader and propose_result:
        is_due = not (replica.unfinished(now_s) or replica.is_behind(now_s))
        propose = propose_result if is_due else None
    held = {*lists}
    if is_leader or not any(map(replica.is_training, present)):
        held |= replica.results.keys()
    vote = next_vote(replica.name, votes, held, replica.has_quorum, propose, voting)
    return vote if vote.value == own.value else replace(vote, voters=lists.get(vote.value, ()))

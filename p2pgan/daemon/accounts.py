"""The accounts that the members of a group give each other, so that each sees the whole group.

An account holds a site's states, progress, traffic by link and lost neighbors, and nothing about
its images. A site makes it from its own records. It sends one at each change, before it votes, and
at intervals that grow with the group. Whoever gets one passes it on to the neighbors that its site
does not reach itself, and hands all that it holds to a neighbor that returns.

Accounts are only shown. A false one can misstate the group's iterations in an outcome, but changes
neither the training, nor the outcome's state, nor the exit status.
"""

import math
from collections import defaultdict
from collections.abc import Callable, Collection
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from p2pgan.protocol.instructions import Send
from p2pgan.protocol.messages import MAX_LISTED, MAX_LOG_BYTES, Telling
from p2pgan.record import schema
from p2pgan.record.presence import Presence
from p2pgan.record.schema import LINKS_TOLD, STATES_TOLD, UNRECORDED, Account

_EVERY_S: Final = 3.0
"""The interval between a site's accounts, for each member of the group."""

_BURST: Final = 32
"""So many accounts of one site are taken at once, and then one in a second."""

_NEWS: Final = (
    *(schema.StateChanged, schema.NodeDegraded, schema.PeerLost, schema.PeerRecovered),
    *(schema.Averaged, schema.Agreed, schema.Confirmed, schema.NodeStopped),
)
"""The records after which an account goes out at once."""


class _Held(NamedTuple):
    number: int
    account: Account
    at_s: float


class Accounts:
    """One site's part in spreading the accounts. All times are Unix times.

    Args:
        ready: returns the neighbors that can be told something now.
    """

    def __init__(
        self, site: str, members: Collection[str], ready: Callable[[], Collection[str]]
    ) -> None:
        self._site, self._members, self._ready = site, frozenset(members), ready
        self._every_s = _EVERY_S * len(members)
        self._presence = Presence()
        self._progress = 0, 0
        self._links: defaultdict[str, list[int]] = defaultdict(lambda: [0] * 4)
        self._other_bytes = 0
        self._is_ending = False
        self._held: dict[str, _Held] = {}
        self._busy_s: dict[str, float] = {}
        """Until when each site's accounts so far have used up its allowance."""
        self._told_s, self._number = -math.inf, 0

    def note(self, body: object, now: float) -> None:
        """Takes one of the site's own records, also those of its earlier starts."""
        match body:
            case schema.VectorSent() | schema.VectorReceived():
                place = 0 if isinstance(body, schema.VectorSent) else 2
                self._links[body.peer][place] += 1
                self._links[body.peer][place + 1] += body.bytes
            case schema.Traffic():
                counted = body.sent.keys() & UNRECORDED
                self._other_bytes += sum(body.sent[kind].payload_bytes for kind in counted)
            case schema.RoundFinished():
                self._progress, self._is_ending = (body.round, body.iterations), False
            case schema.NodeStopped():
                self._progress = body.rounds, body.iterations
            case schema.Averaged() | schema.Agreed():
                self._is_ending = True
        if not isinstance(body, Account):
            self._presence.add(self._site, body, now)

    def rewind(self, iterations: int) -> None:
        """Forgets the training beyond the checkpoint from which the site starts again."""
        self._progress = self._progress[0] if iterations else 0, iterations

    def follow(self, body: object, now: float) -> list[Send]:
        """Takes a record that the site is writing, and returns what the neighbors should hear."""
        self.note(body, now)
        if isinstance(body, schema.PeerJoined):
            held = [_aged(one, now) for site, one in self._held.items() if site != body.peer]
            return [*self._tell(now), *(Send(peer=body.peer, message=one) for one in held)]
        is_vote = self._is_ending and isinstance(body, schema.CheckpointSaved)
        return self._tell(now) if is_vote or isinstance(body, _NEWS) else []

    def due(self, now: float) -> list[Send]:
        """Returns the site's account if the last one is old. Call it about once a second."""
        return [] if 0 <= now - self._told_s < self._every_s else self._tell(now)

    def hear(self, sender: str, told: Telling, now: float) -> tuple[Account | None, list[Send]]:
        """Takes a neighbor's message. Returns any account to log, and to whom it is passed on."""
        account, site = told.account, told.account.site
        named = {site, *account.links, *(peer for peer, _, _ in account.lost)}
        held = self._held.get(site)
        # A site's own word counts in any case, so nobody can silence it with a high number.
        is_new = held is None or told.number > held.number
        is_new = is_new or (sender == site and held is not None and told.number != held.number)
        busy_s = max(self._busy_s.get(site, now), now) + 1
        is_new &= max(len(account.states), len(account.lost)) <= STATES_TOLD
        if site == self._site or not is_new or not named <= self._members or busy_s > now + _BURST:
            return None, []
        self._held[site], self._busy_s[site] = _Held(told.number, account, now), busy_s
        others = sorted({*self._ready()} - {sender, site, *told.reached})
        onward = replace(told, reached=(*told.reached, self._site, *others))
        return account, [Send(peer=peer, message=_fitted(onward)) for peer in others]

    def _tell(self, now: float) -> list[Send]:
        site, peers = self._site, tuple(self._ready())
        self._told_s, self._number = now, max(self._number + 1, int(1000 * now))
        lost = sorted(
            (from_s, to_s, peer)
            for (_, peer), spans in self._presence.lost.items()
            for from_s, to_s in spans[-STATES_TOLD:]
            if peer in self._members
        )

        def ago_s(at_s: float) -> float:
            return min(max(0.0, round(now - at_s, 1)), 1e9)

        changes = self._presence.changes(site)[-STATES_TOLD:]
        account = Account(
            site=site,
            valid_s=4 * self._every_s,
            round=self._progress[0],
            iterations=self._progress[1],
            states=[(ago_s(at_s), state) for at_s, state in changes],
            links={
                peer: (a, b, c, d)
                for peer, (a, b, c, d) in self._links.items()
                if peer in self._members
            },
            other_bytes=self._other_bytes,
            lost=[
                (peer, ago_s(from_s), ago_s(to_s) if to_s < math.inf else None)
                for from_s, to_s, peer in lost[-STATES_TOLD:]
            ],
        )
        told = _fitted(Telling(clock=0, number=self._number, account=account, reached=peers))
        return [Send(peer=peer, message=told) for peer in peers]


def _aged(held: _Held, now: float) -> Telling:
    """Returns an account with its times counted back from `now`."""
    account, age_s = held.account, max(0.0, now - held.at_s)

    def older(ago_s: float) -> float:
        return min(ago_s + age_s, 1e9)

    account = replace(
        account,
        valid_s=max(0.0, account.valid_s - age_s),
        states=[(older(ago_s), state) for ago_s, state in account.states],
        lost=[(peer, older(a), b if b is None else older(b)) for peer, a, b in account.lost],
    )
    return _fitted(Telling(clock=0, number=held.number, account=account))


def _fitted(told: Telling) -> Telling:
    """Shortens the lists of a message until it fits a header and their own limits."""
    while (
        len(msgspec.msgpack.encode(told)) > MAX_LOG_BYTES
        or len(told.reached) > MAX_LISTED
        or len(told.account.links) > LINKS_TOLD
    ):
        account = told.account
        links = [*account.links.items()]
        account = replace(
            account,
            states=account.states[-STATES_TOLD:],
            links=dict(links[: len(links) // 2]),
            lost=account.lost[(len(account.lost) + 1) // 2 :],
        )
        told = replace(told, account=account, reached=told.reached[: len(told.reached) // 2])
    return told

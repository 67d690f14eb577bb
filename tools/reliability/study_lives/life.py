"""One seeded life of a study: a time of troubles, and a calm time in which it must end.

The rules that are checked are those of `docs/internals/protocol.md`. In the calm time, people do
only what a waiting site advises.
"""

import itertools
import random
from collections import defaultdict
from contextlib import suppress
from typing import Final

import msgspec
import torch

from p2pgan.errors import ConfigError
from p2pgan.study._advice import Adviser, done_state
from p2pgan.study._warnings import status_warnings
from p2pgan.study.agreement import Ballot, Vote
from p2pgan.study.members import Members, Terms
from p2pgan.study.replica import Letter, Status
from p2pgan.study.report import site_report
from tools.reliability.study_lives.lies import lying
from tools.reliability.study_lives.sites import MESSAGE_BYTES, VALUES, QuickSigner, Site, sent

_STEP_S: Final = 7.0
_ROUNDS: Final = 2
_CALM_STEPS: Final = 40
"""The steps within which a study must end, with and again without a steward's order."""

_TROUBLES: Final = (
    *("admit", "remove", "crash", "partition", "move", "end", "extend"),
    *("restore", "clone", "lie"),
)


class Violation(Exception):  # noqa: N818
    """A rule of the agreement was broken."""


def _require(holds: object, rule: str) -> None:
    if not holds:
        raise Violation(rule)


class Life:
    """The life of one study with 2 to 9 sites. Each life has its own choice of troubles."""

    def __init__(self, seed: int) -> None:
        rng = self._rng = random.Random(seed)
        self.events: set[str] = set()
        share = rng.choice([0.25, 0.5])
        self._troubles = [kind for kind in _TROUBLES if rng.random() < share]
        if rng.random() < 0.2:  # the pair of troubles that tests a majority most
            self._troubles = ["partition", "remove"]
        self._size, self._now_s, self._count = rng.randint(2, 9), 0.0, itertools.count()
        self._room = rng.choice([64, 64, 64, max(2, self._size - 1)])
        self._healing = rng.choice([0.3, 0.02])
        self._removals = rng.randint(1, max(1, self._size // 2))
        self._sites: list[Site] = []
        self._backups: list[tuple[Site, Site]] = []
        self._cut: list[Site] = []
        self._liar: Site | None = None
        self._copied: list[QuickSigner] = []
        self._is_troubled = False
        self._latest: dict[tuple[bytes, str], Vote] = {}
        self._accepted: defaultdict[str, dict[Ballot, set[bytes]]] = defaultdict(dict)
        """The keys that have accepted each proposal, by ballot."""
        self._results: defaultdict[int, set[str]] = defaultdict(set)
        """The results that honest sites have confirmed as a majority's, by stage."""

    def play(self) -> None:
        """Plays the life, and raises `Violation` or whatever the product raises."""
        rng = self._rng
        self._found()
        members = self._grow() if rng.random() < 0.6 else None
        self._is_troubled = True
        for _ in range(rng.choice([4, 14, 28])):
            for _ in range(2):
                self._happen(rng.choice([*self._troubles, "mend"]))
            self._step(self._random_calls(), pace=0.6)
            self._start()
            is_over = all(site.replica.status.vote.confirmed for site in self._sites)
            if is_over and "extend" not in self._troubles:
                break
        self._is_troubled, self._cut = False, []
        self._calm(None if self.events & {"admit", "remove", "end", "extend"} else members)

    # -- what happens ------------------------------------------------------------------------------

    def _happen(self, event: str) -> None:
        try:
            getattr(self, f"_{event}")()
        except ConfigError:
            # A removed steward that has just restarted runs until its first tick, and is refused.
            if not any(one.replica.is_out for one in self._stewards()):
                raise

    def _running(self) -> list[Site]:
        return [site for site in self._sites if site.is_running]

    def _stewards(self) -> list[Site]:
        return [one for one in self._running() if one.members.admitted[one.name].is_steward]

    def _address(self) -> str:
        return f"tcp://host:{next(self._count)}"

    def _boot(self, site: Site) -> None:
        site.boot(self._now_s, str(next(self._count)))

    def _found(self) -> None:
        signer = QuickSigner("founder", self._witness)
        terms = Terms(
            founder="s0",
            curve=signer.member(is_steward=True).curve,
            settings=f'model = "mixture-8-x{self._room}"' if self._room < 64 else "",
            sites=self._rng.randint(2, min(self._size, self._room, 4)),
            wait_s=30,
            training_s=1,
        )
        founder = Site("s0", signer, Members(signer.sign(terms, "")), self._address())
        self._sites.append(founder)
        self._boot(founder)
        founder.replica.contribute(torch.ones(VALUES), 0, is_exact=True)
        for _ in range(self._rng.randint(1, self._size - 1)):  # the others decline, or come later
            self._admit()
        self.events.clear()

    def _grow(self) -> list[str]:
        """Lets all sites join and meet before the troubles, and returns their names."""
        for _ in range(self._size):
            self._admit()
        founder = self._sites[0]
        for site in self._sites:
            site.contacts[founder.name] = founder.address
        for _ in range(4):
            self._step(self._star(founder), pace=0)
        self.events.clear()
        return founder.members.current

    def _admit(self) -> None:
        rng, stewards = self._rng, self._stewards()
        if not stewards or len({site.signer.key for site in self._sites}) >= self._size:
            return
        steward, signer = rng.choice(stewards), QuickSigner(self._address(), self._witness)
        name = f"s{len(self._sites) - rng.choice([0, 0, 0, 1])}"  # two stewards may pick one name
        member = signer.member(is_steward=steward.name == "s0" and rng.random() < 0.4)
        with suppress(ConfigError):
            steward.members.change(steward.signer, name, member)
            steward.keep_list()
            site = Site(
                name, signer, steward.members, self._address() if rng.random() < 0.7 else ""
            )
            site.contacts[steward.name] = steward.address
            self._sites.append(site)
            self._boot(site)
            self.events.add("admit")

    def _remove(self) -> None:
        if self._removals and (stewards := self._stewards()):
            steward = self._rng.choice(stewards)
            current, present = steward.members.current, steward.replica.present(self._now_s)
            absent = [name for name in current if name not in present]
            if not absent and self._rng.random() < 0.9:
                return
            name = self._rng.choice(absent or current)
            with suppress(ConfigError):
                steward.members.change(steward.signer, name, None)
                steward.keep_list()
                self._removals -= 1
                self.events.add("remove")

    def _crash(self) -> None:
        site = self._rng.choice(self._sites)
        if site.is_running and self._rng.random() < 0.5:
            site.save()
        site.is_running = False
        self.events.add("crash")

    def _mend(self) -> None:
        for site in self._sites:
            if not site.is_running and self._rng.random() < 0.7:
                self._boot(site)
        if self._rng.random() < self._healing:
            self._cut = []

    def _partition(self) -> None:
        if not self._cut:
            self._cut = [site for site in self._sites if self._rng.random() < 0.4]
            self.events.add("partition")

    def _move(self) -> None:
        site = self._rng.choice(self._sites)
        site.address = self._address()
        self._boot(site)
        self.events.add("move")

    def _start(self) -> None:
        for site in self._stewards()[:1]:
            is_waiting = site.replica.lacking(self._now_s) != ([], 0)
            is_new = not any(order.kind == "start" for order in site.members.orders.values())
            if is_waiting and is_new and self._rng.random() < 0.5:
                site.members.order(site.signer, "start")
                self.events.add("needs `start`")

    def _end(self) -> None:
        stewards = [one for one in self._stewards() if self._may_end(one)]
        if stewards and self._rng.random() < 0.3:
            self._rng.choice(stewards).replica.end(self._now_s)
            self.events.add("end")

    def _may_end(self, site: Site) -> bool:
        return any(site.replica.iterations().values()) and not site.replica.status.vote.confirmed

    def _extend(self) -> None:
        for site in self._stewards():
            if site.replica.status.vote.confirmed and not site.members.iterations:
                stage = site.replica.status.vote.epoch[0] + 1
                earlier = site.replica.result.iterations
                site.members.order(site.signer, "extend", stage, iterations=1, earlier=earlier)
                self.events.add("extend")

    def _restore(self) -> None:
        if not self._backups:
            site = self._rng.choice(self._sites)
            self._backups.append((site, site.copy()))
        elif self._rng.random() < 0.5:
            site, backup = self._backups.pop()
            site.members, site.folder = backup.members, backup.folder
            site.said.clear()
            self._boot(site)
            self._copied.append(site.signer)
            self.events.add("restore")

    def _clone(self) -> None:
        if "clone" not in self.events:
            self._sites.append(twin := self._rng.choice(self._sites).copy())
            twin.address = self._address()
            self._boot(twin)
            self._copied.append(twin.signer)
            self.events.add("clone")

    def _lie(self) -> None:
        plain = [one for one in self._running() if not one.members.admitted[one.name].is_steward]
        if plain and self._liar is None:
            self._liar = self._rng.choice(plain)
            self.events.add("lie")

    def _is_liar(self, site: Site) -> bool:
        return self._liar is not None and site.signer is self._liar.signer

    # -- one step ----------------------------------------------------------------------------------

    def _random_calls(self) -> list[tuple[Site, Site]]:
        calls, running = [], self._running()
        for one in running:
            side = [other for other in running if (one in self._cut) == (other in self._cut)]
            self._rng.shuffle(side)
            other = next((other for other in side if one.reaches(other)), None)
            calls += [] if other is None else [(one, other)] * 2
        return calls

    def _star(self, hub: Site) -> list[tuple[Site, Site]]:
        return [(site, hub) for site in self._running() if site.reaches(hub)] * 2

    def _wire(self, sender: Site, letter: Letter) -> Letter | None:
        if self._is_troubled and self._rng.random() < 0.05:
            return None
        if self._is_liar(sender) and self._rng.random() < 0.7:
            letter = lying(sender, letter, self._rng)
        letter, size = sent(letter)
        _require(size < MESSAGE_BYTES or self._is_liar(sender), "honest messages are bounded")
        return letter

    def _call(self, caller: Site, called: Site) -> None:
        letter = self._wire(caller, caller.replica.letter(called.name, self._now_s))
        answer, name = None, called.members.name_of(caller.signer.key)
        if letter is not None:
            answer = self._wire(called, called.replica.answer(name or "?", letter, self._now_s))
        if answer is None:
            caller.replica.hang_up(called.name)
        else:
            caller.replica.read(called.name, answer, self._now_s)

    def _step(self, calls: list[tuple[Site, Site]], pace: float) -> None:
        self._now_s += _STEP_S
        for caller, called in calls:
            if caller.reaches(called):
                self._call(caller, called)
        for site in self._running():
            site.tick(self._now_s)
            if site.is_running and self._rng.random() < pace:
                site.train(self._now_s, _ROUNDS, self._rng.random())
            if not self._is_liar(site):
                self._check(site)
        self._check_told()

    # -- the rules ---------------------------------------------------------------------------------

    def _witness(self, key: bytes, statement: msgspec.Struct) -> None:
        """Keeps its own account of all votes, and notes a site that goes back on one."""
        if not isinstance(statement, Status) or (vote := statement.vote).confirmed:
            return
        before = self._latest.get((key, vote.scope), Vote())
        if vote.promised < before.promised or vote.accepted < before.accepted:
            self.events.add("double vote")
        if vote.accepted == before.accepted and vote.value != before.value:
            self.events.add("double vote")
        self._latest[key, vote.scope] = vote
        self._accepted[vote.value].setdefault(vote.accepted, set()).add(key)

    def _check(self, site: Site) -> None:
        replica, members = site.replica, site.members
        _require(len(replica.results) <= len(replica.statuses) + 2, "proposals are bounded")
        _require(len(replica.decisions.proofs) <= 3 * members.number, "decisions are bounded")
        _require(len(members.current) <= self._room, "every member has room in the model")
        has_excuse = bool(self.events & {"restore", "clone", "lie"})
        _require(has_excuse or "double vote" not in self.events, "an honest site keeps its vote")
        if site.is_running and self._rng.random() < 0.1:
            adviser = Adviser(replica=replica, folder="", addresses=site.links.addresses, heard={})
            adviser.lines(self._now_s, "", [])
            site_report(replica, _ROUNDS, done_state(replica, self._now_s), [])
        vote, decisions = replica.status.vote, replica.decisions
        if not vote.confirmed or vote.confirmed != decisions.result:
            return
        backers = (keys & {*decisions.voters} for keys in self._accepted[vote.confirmed].values())
        most = max(map(len, backers), default=0)
        _require(2 * most > len(decisions.voters), "a result has a majority's votes")
        if decisions.forced_by:
            self.events.add("forced result")
        elif not (vote.epoch[0] and "forced result" in self.events):
            self._results[vote.epoch[0]].add(vote.confirmed)
        if len(self._results[vote.epoch[0]]) > 1:
            _require("double vote" in self.events, "two results need a forced end or double vote")
            self.events.add("two results by a double vote")

    def _check_told(self) -> None:
        """Checks that the status of a site warns of any member that has another result."""
        ended = [one for one in self._running() if one.replica.status.vote.confirmed]
        if len({one.replica.status.vote.confirmed for one in ended}) < 2:
            return
        # Two copies of a site cannot be told apart, nor can a restored site and its past.
        ended = [one for one in ended if not self._is_liar(one) and one.signer not in self._copied]
        for one in ended:
            report = site_report(one.replica, _ROUNDS, "", [])
            lines = status_warnings(report)
            is_warned = any("another" in line or "different result" in line for line in lines)
            for other in ended:
                is_member = one.members.name_of(other.signer.key) in one.members.current
                if is_member and other.replica.result != one.replica.result:
                    row = next(row for row in report["members"] if row["name"] == other.name)
                    is_later = other.replica.status.vote.epoch > one.replica.status.vote.epoch
                    is_told = is_warned and not row["confirmed"]
                    _require(is_told or is_later, "a site is told who may have another result")

    def _calm(self, members: list[str] | None) -> None:
        """Loses some sites for good, connects the rest, and checks that they end the study.

        `members` names all members, if they have met before the troubles and have not changed.
        """
        hub = self._reunite()
        if hub is None:
            return
        is_majority = self._is_majority(hub, members)
        if not self._settles(hub):
            is_harmed = bool(self.events & {"double vote", "restore", "clone"})
            if not self._can_end(hub):
                return
            _require(not is_majority or is_harmed, "a connected majority finishes")
            if not (stewards := [one for one in self._stewards() if self._may_end(one)]):
                return
            self.events.add("needs `end`, with a majority" if is_majority else "needs `end`")
            for _ in range(2):  # the second order is forced in any case
                stewards[0].replica.end(self._now_s)
                if self._settles(hub) or not self._may_end(stewards[0]):
                    break
            _require(not self._may_end(stewards[0]), "a steward can end the study")
        self.events.add("finished")
        self._step(self._star(hub), pace=1)
        self._step(self._star(hub), pace=1)
        running = self._running()
        for one, other in itertools.permutations(running, 2):
            _require(one.name != other.name or len(running) == 2, "a site runs only once")
            ours, theirs = one.replica.status.vote, other.replica.status.vote
            if ours.confirmed and theirs.confirmed not in ("", ours.confirmed):
                is_told = f"warning: `{other.name}` has ended the study with a different result"
                is_other = ours.epoch == theirs.epoch and one.name != other.name
                _require(is_told in one.said or not is_other, "two results are told to both")

    def _reunite(self) -> Site | None:
        """Starts the surviving sites, and returns one that all others can call."""
        for site in self._sites:
            is_lost = self._rng.random() < 0.2 or self._is_liar(site)
            if is_lost:
                site.is_running = False
            elif not site.is_running:
                self._boot(site)
        for site in self._running():
            site.address = site.address or self._address()
        for one, other in itertools.permutations(self._running(), 2):
            one.contacts[other.name] = other.address  # `study address`
            _require(other.address in one.links.addresses(other.name), "a new address is called")
        self._step([*itertools.combinations(self._running(), 2)], pace=0)
        for _ in range(3):  # the hub itself may turn out to be removed, or a second copy
            running = self._running()
            if not running:
                return None
            names = [site.name for site in running]
            hub = min(running, key=lambda site: (names.count(site.name), -site.members.number))
            for site in running:
                site.contacts[hub.name] = hub.address
            for _ in range(2):
                self._step(self._star(hub), pace=0)
            if hub.is_running:
                break
        for site in self._running():
            site.is_running = site is hub or site.reaches(hub)
        return hub if hub.is_running else None

    def _is_majority(self, hub: Site, members: list[str] | None) -> bool:
        names = {site.name for site in self._running()}
        if members is not None:
            return 2 * len(names) > len(members)
        return hub.replica.has_quorum(names) and not any(
            order.remaining for order in hub.members.orders.values()
        )

    def _can_end(self, hub: Site) -> bool:
        """Returns whether the sites have what a result needs: first weights, and a begun study."""
        replica = hub.replica
        may_begin = len({site.name for site in self._running()}) > 1 and self._stewards()
        return "s0" in replica.contributions and bool(
            any(replica.iterations().values()) or may_begin
        )

    def _settles(self, hub: Site) -> bool:
        """Lets the sites work, and returns whether all have a result in the end."""
        for step in range(_CALM_STEPS):
            self._step(self._star(hub), pace=1)
            if all(site.replica.status.vote.confirmed for site in self._running()):
                return True
            if step >= 2:
                self._start()
        return False

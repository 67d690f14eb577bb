"""A site's process: it trains its share of a study, and stays until all have the result."""

import secrets
import shutil
import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from functools import cached_property, partial
from typing import Any, Final

import msgspec
from torch import Tensor

from p2pgan.compression.formats import numbers
from p2pgan.daemon.directory import node_lock
from p2pgan.daemon.process import with_secret
from p2pgan.data.images._plan import CLASSES_MAX
from p2pgan.errors import ConfigError, RecordError, RemoteProtocolError
from p2pgan.gan.checkpoint import Checkpoint
from p2pgan.gan.sites._parts.layout import Parts
from p2pgan.gan.sites._shared.ages import WARM_UP
from p2pgan.node.results import sum_up
from p2pgan.node.saving import NodePlace, Resumption, SealedState
from p2pgan.protocol._time_limit import SAVING_SHARE, Chore
from p2pgan.protocol.early_stopping import Patience
from p2pgan.record import schema
from p2pgan.record._problems import warnings_of
from p2pgan.record._withdrawn import withdrawn
from p2pgan.record.scores import mean_fid
from p2pgan.record.writer import RecordWriter
from p2pgan.run import _guarantee
from p2pgan.run._fingerprint import fingerprint_of
from p2pgan.run.experiment import Experiment
from p2pgan.run.results._erasure import Erasure
from p2pgan.run.results._gaps import gaps_of
from p2pgan.run.results._logged_scores import scores_for_log
from p2pgan.run.results._mask_check import unlike_masks
from p2pgan.run.results.best_checkpoint import keep_if_best
from p2pgan.run.scoring import as_logged, scores_record
from p2pgan.run.start import first_record
from p2pgan.sim.output import with_relative_path
from p2pgan.study._advice import Adviser, done_state
from p2pgan.study._classes import classes_of
from p2pgan.study._families import study_family
from p2pgan.study._families.parts import PartsStudy
from p2pgan.study._families.turns import Turn
from p2pgan.study._pace import Pace, iterations_in
from p2pgan.study._schedule import Schedule
from p2pgan.study._traffic import TrafficLog
from p2pgan.study._warnings import result_warnings
from p2pgan.study._watch import Watch, warning_of
from p2pgan.study.folder import Others, StudyFolder
from p2pgan.study.links import Links
from p2pgan.study.replica import PRESENT_S, Result
from p2pgan.study.report import site_report
from p2pgan.study.training import Means, SiteTrainer
from p2pgan.text.escaping import printable, shell_word
from p2pgan.text.wording import duration_text, figure_text, names_text

_TICK_S: Final = 0.2
_LINGER_S: Final = 3.0
"""How long a site stays after the last confirmation, so that the others hear of it too."""

_ADVICE_S: Final = 5.0
"""How long a wait lasts before the site explains it."""

_PART_WAIT_S: Final = 60.0
"""How long a site waits for the part of its next turn from a site that is online."""

_SLOW_WAIT_S: Final = 120.0
"""How long a wait for a slower site is part of the training, before the site tells of it."""

_PROGRESS_S: Final = 30.0
_WARNINGS_MAX: Final = 1000

_HELPING: Final = "done, but taking turns until the sites with alike images are done too"


def run_site(
    folder: StudyFolder, plan: Experiment, say: Callable[[str], None], stop: threading.Event
) -> dict[str, Any]:
    """Trains as one site of a study until it ends or `stop` is set, and returns a status report.

    The report's state is `extended` if the site must be prepared and run again, as after a steward
    has reopened the study.

    Raises:
        P2PGanError: if the site cannot run, its training diverges, or it is removed from the study.
    """
    directory, name, start_s = folder.directory, folder.site.name, time.monotonic()
    with (
        node_lock(directory, name),
        RecordWriter(
            directory.node_events(name),
            folder.run,
            name,
            wall=lambda: datetime.now(UTC),
            time_s=lambda: time.monotonic() - start_s,
        ) as log,
    ):
        return _Site(folder, with_secret(plan), log, say).run(stop)


class _Site:
    def __init__(
        self, folder: StudyFolder, plan: Experiment, log: RecordWriter, say: Callable[[str], None]
    ) -> None:
        self._folder, self._plan, self._log, self._tell = folder, plan, log, say
        self._name, self._lock = folder.site.name, threading.RLock()
        self._warned: set[str] = set()
        self._replica = folder.replica(folder.members(), folder.signer, plan, self._say)
        self._replica.guarantee = _guarantee.recorded(plan, self._name, folder.directory)
        self._means = Means(plan, folder.restore(self._replica, self._say).means)
        checkpoint = folder.directory.checkpoint(self._name)
        self._place = NodePlace(
            node=self._name,
            run=folder.run,
            checkpoint=checkpoint,
            boot=secrets.token_hex(8),
            resumption=Resumption.newest(checkpoint, plan.model),
        )
        self._trainer = SiteTrainer(plan, self._place)
        self._traffic = TrafficLog(self._replica, plan.algorithm.mixed, self._record)
        self._links = Links(folder, self._replica, self._lock, self._say, self._traffic)
        self._heard = folder.read("heard.json", dict[str, str], {})
        """When each site was last heard, to the minute."""
        self._watch = Watch(plan, self._name)
        self._relays: dict[str, str | None] = {}
        self._adviser = Adviser(
            replica=self._replica,
            folder=shell_word(folder.directory.path),
            addresses=self._links.addresses,
            heard=self._heard,
        )
        self._advice: list[str] = []
        self._start_s = self._entered_s = time.monotonic()
        self._entered = _clock_text()
        self._patience = Patience(plan.config.score.patience)
        self._candidate: tuple[int, float | None, Checkpoint] | None = None
        """The latest scoring, with its FID and networks, until all sites have scored it."""
        self._scored = 0
        self._state, self._report, self._present = "", dict[str, Any](), {self._name}
        self._fids: dict[tuple[str, int], float] = {}
        """The FIDs that sites have shared, by site and scoring number."""
        self._saves = Chore(self._plan.config.daemon.checkpoint_s, SAVING_SHARE)
        self._told_s = -float("inf")
        self._idle_since_s: float | None = None
        """When this site began to wait for the part of its next turn."""
        self._partners: list[str] = []
        self._withdrawn = {*withdrawn(folder.directory)}
        self._pace = Pace(self._replica)
        self._iteration_s = self._replica.members.iteration_s
        """How long an iteration has taken in this site's last round; at first, at the founder."""
        self._finished = folder.read("finished.json", int, 1)
        """Which of the study's results the checkpoint holds, if the folder has a summary."""

    def _say(self, line: str) -> None:
        """Prints a line for the user. A warning that was already printed is skipped."""
        if line.startswith("warning"):
            if line in self._warned or len(self._warned) >= _WARNINGS_MAX:
                return
            self._warned.add(line)
        self._tell(printable(line))

    def _record(self, body: schema.Body | None) -> None:
        try:
            with self._lock:
                if body is not None:
                    self._log.write(with_relative_path(body, self._folder.directory))
        except RecordError as error:
            self._say(f"warning: {error}")

    def run(self, stop: threading.Event) -> dict[str, Any]:
        replica, links, reason = self._replica, self._links, "failed"
        was_over = False
        try:
            with self._lock:
                replica.start(self._start_s)
                address = links.listen()
                tells = self._folder.site.tells_scores(self._plan.config)
                replica.declare(
                    address=address, shares_scores=tells and self._plan.scoring.can_score
                )
                self._advance(self._start_s)
                was_over = self._is_over()
                self._scored = (replica.status.score or (0,))[0]
                if not was_over:
                    self._begin(address)
            links.start(self._tick)
            reason = "finished" if was_over or self._work(stop) else "interrupted"
            wall_s = time.monotonic() - self._start_s
            self._stay(stop, float("inf") if was_over else replica.members.terms.wait_s)
        finally:
            links.close()
            self._record_traffic()
            if reason != "finished" and not was_over:
                self._stopped("removed" if self._state == "removed" else reason)
        if reason == "finished" and not was_over:  # the best and the traffic have changed meanwhile
            self._sum_up(wall_s)
        self._follow_removals()
        self._save_others()
        with self._lock:
            is_outdated = reason == "finished" and not self._holds_result
            if is_outdated:
                self._put_result_aside()
                reason = "interrupted"
            goes_on = (is_outdated or self._needs_new_plan) and not stop.is_set()
            self._state = "extended" if goes_on else reason
            self._advice = []
            self._publish()
        return self._report

    def _work(self, stop: threading.Event) -> bool:
        """Trains until the study has a result, and saves it. Returns `False` if it stops before."""
        while True:
            self._follow_removals()
            with self._lock:
                result, earlier = self._replica.result, self._replica.status.vote.epoch[0]
                if result is not None or stop.is_set() or self._needs_new_plan:
                    break
            if not self._step():
                stop.wait(_TICK_S)
        if result is None:
            self._save()
        else:
            self._finish(result, earlier + 1)
        return result is not None

    def _follow_removals(self) -> None:
        """Erases newly removed sites from this site's checkpoints, and tells the others so."""
        replica, model = self._replica, self._plan.model
        with self._lock:
            removals, removed = replica.members._removals, {*replica.members.removed}
            if removals == replica.status.removals or replica.is_out or replica.is_twin:
                return
            slots = replica.members._slots_of(removed, model.sites)
        directory = self._folder.directory
        erasure = Erasure(directory=directory, model=model, slots=slots, keeps_state=True)
        self._candidate = None
        if slots and erasure.checkpoints() + erasure.pictures():
            for line in erasure.carry_out():
                self._say(line)
            self._say(
                f"the checkpoints here do not sample the images of {names_text(removed)} any more; "
                "earlier exports and samples stay as they are"
            )
        with self._lock:
            replica.declare(removals=removals)

    def _without_leavers(self, generator_P: Tensor) -> Tensor:
        """Erases the sites that were removed, or have withdrawn from this folder, in place."""
        members, model = self._replica.members, self._plan.model
        with self._lock:
            slots = members._slots_of(members.removed | self._withdrawn, model.sites)
        for slot in slots:
            model.family.erase_site(generator_P, slot)
        return generator_P

    @property
    def _holds_result(self) -> bool:
        """Whether the result that this site has saved is the study's latest.

        A site that was offline during an extension goes straight from one result to the next.
        """
        vote = self._replica.status.vote
        return bool(vote.confirmed) and vote.epoch[0] + 1 == self._finished

    @property
    def _needs_new_plan(self) -> bool:
        """Whether this site's iterations, slot or classes have changed since it was prepared.

        A site's slot moves if another steward has given it to another site at the same time.
        """
        members, config, table = self._replica.members, self._plan.config, self._plan.size_table
        if table and members.size_table(table.shape).slot(self._name) != table.slot(self._name):
            return True
        is_extended = members.iterations not in (0, config.iterations) and not config.privacy.is_on
        return is_extended or self._has_other_classes

    @property
    def _has_other_classes(self) -> bool:
        """Whether the study has settled on other classes than this site's generator has."""
        return self._replica.members._classes not in (None, self._plan.config.classes)

    @cached_property
    def _schedule(self) -> Schedule:
        return Schedule(self._replica, self._plan)

    def _is_over(self) -> bool:
        """Returns whether this folder holds the study's result. An earlier result is put aside."""
        directory, vote = self._folder.directory, self._replica.status.vote
        if not directory.summary.is_file():
            return False
        if self._holds_result:
            if self._replica.members.ordered("extend", vote.epoch[0] + 1):
                self._say(
                    "warning: the study goes on only once a majority of its first sites is online"
                )
            return True
        self._put_result_aside()
        return False

    def _put_result_aside(self) -> None:
        """Keeps a copy of the result from before an extension, and marks the run as unfinished."""
        directory = self._folder.directory
        kept = self._place.checkpoint.with_stem(f"result-{self._finished}")
        try:
            shutil.copyfile(self._place.checkpoint, kept)
            directory.summary.unlink()
        except OSError as error:
            message = f"cannot keep the study's earlier result: {error.strerror}"
            raise RecordError(message=message, at=str(kept)) from None
        total = self._schedule.goal(self._name)
        self._say(f"the study goes on to {total:,} iterations; its earlier result is in {kept}")

    def _begin(self, address: str) -> None:
        first, study = first_record(self._plan, node=self._name), self._replica.members.fingerprint
        self._record(msgspec.structs.replace(first, study=study))
        if (resumed := self._place.resumption) is not None:
            iterations = resumed.checkpoint.iterations
            self._record(schema.CheckpointRestored(path=str(resumed.path), iterations=iterations))
        self._record(schema.NodeStarted(address=address or None))
        self._say(
            f"site `{self._name}` "
            + (f"listens at {address}" if address else "does not listen; it only calls other sites")
        )

    def _tell_classes(self) -> None:
        """Says which classes the study has gathered, before this site's first round."""
        members = self._replica.members
        if members._classes:
            self._say(f"the classes of all sites: {names_text(members._classes, 100)}")
        elif members._classes is not None:
            bare = [site for site in members.current if not members.admitted[site].classes]
            reason = f"the sites have only one class, or more than {CLASSES_MAX}"
            if bare:
                reason = f"the images of {names_text(bare)} have no usable labels"
            self._say(f"warning: the generator takes no label, because {reason}")

    def _stopped(self, reason: str, problems: Sequence[schema.Problem] = ()) -> None:
        iterations, rounds = self._made, -(-self._made // self._plan.exchange_every)
        self._record_traffic()
        self._record(
            schema.NodeStopped(
                reason=reason,
                iterations=iterations,
                rounds=rounds,
                warnings=warnings_of(problems) or None,
                problems=[*problems] or None,
            )
        )

    @property
    def _made(self) -> int:
        return self._replica.iterations().get(self._name, 0)

    # -- the thread that keeps time ----------------------------------------------------------------

    def _tick(self) -> None:
        replica = self._replica
        while not self._links.stop.wait(_TICK_S):
            with self._lock:
                now_s = time.monotonic()
                self._folder.level(replica.members)
                self._links.contacts = self._folder.contacts()
                self._links.call_new_members()
                self._order_end(now_s)
                self._advance(now_s)
                self._note_presence({*replica.present(now_s), self._name})
                for site, status in replica.statuses.items():
                    if status.score and status.score[0] <= self._times + 1:
                        self._fids[site, status.score[0]] = status.score[1]
                self._publish()

    def _advance(self, now_s: float) -> None:
        replica = self._replica
        self._list_classes(now_s)
        if self._has_other_classes:  # a result of this generator would have the wrong size
            return
        if not replica.is_behind(now_s):
            self._means.follow(replica)
        replica.tick(now_s, lambda: self._means.generator(replica))

    def _list_classes(self, now_s: float) -> None:
        """Signs the classes of all sites, if this is the founder and the study can begin."""
        members = self._replica.members
        is_due = members._gathers_classes and self._name == members.terms.founder
        if is_due and self._replica.lacking(now_s) == ([], 0):
            members.order(self._folder.signer, "classes", classes=classes_of(members))
            self._folder.level(members)

    def _order_end(self, now_s: float) -> None:
        """Signs the order that `study end` has asked for, once this site knows who is online."""
        replica = self._replica
        if not self._folder.read("end.json", bool, False):
            return
        if not replica.status.vote.confirmed:
            is_complete = replica.present(now_s) == replica.members.current
            if replica.is_out or not (is_complete or now_s > self._start_s + PRESENT_S):
                return
            replica.end(now_s)
            self._folder.level(replica.members)
        self._folder.discard("end.json")

    def _note_presence(self, present: set[str]) -> None:
        """Tells the user and the log which sites have come, gone or changed their route."""
        replica = self._replica
        for site in sorted(present - self._present):
            self._say(f"`{site}` is online")
            self._record(schema.PeerJoined(peer=site))
        for site in sorted(self._present - present):
            is_removed, status = site not in replica.members.current, replica.statuses.get(site)
            self._say(f"`{site}` {'was removed' if is_removed else 'is offline'}")
            has_left = is_removed or (status is not None and status.vote.confirmed)
            self._record(schema.PeerLost(peer=site, reason="left" if has_left else "silent"))
        self._present = present
        for site in replica.present(time.monotonic(), PRESENT_S / 2):
            relay = None if site == self._name else self._links.relay_of(site)
            if (relay is None) != (self._relays.get(site) is None):
                way: schema.Way = "relayed" if relay else "direct"
                self._record(schema.LinkChanged(peer=site, outward=way, inward=way, relay=relay))
                self._relays[site] = relay
        heard = self._heard | dict.fromkeys(present, _clock_text())
        if heard != self._heard:
            self._heard.update(heard)
            self._folder.write("heard.json", heard)

    def _publish(self) -> None:
        report = site_report(
            self._replica, self._plan.config.iterations, self._state, self._present
        )
        report["advice"] = self._advice
        report["score"] = "FID" if self._plan.model.objective is None else "loss"
        if report != self._report:
            self._folder.write("status.json", report)
            self._report = report

    # -- the thread that trains --------------------------------------------------------------------

    def _check(self) -> None:
        if self._links.failure is not None:
            raise self._links.failure
        replica, at = self._replica, str(self._folder.directory.path)
        if replica.is_out:
            self._state = "removed"
            self._publish()
            message, hint = "this site was removed from the study", "ask the study's founder why"
            if replica.members.name_of(self._folder.signer.key) is None:
                message = f"another site was admitted as `{self._name}` at the same time"
                hint = "ask for a new ticket with another name"
            elif self._name not in replica.members._named:
                message = (
                    "this site's admission is void: its inviter was removed, or another steward "
                    "gave away the study's last place at the same time"
                )
                hint = "ask the founder for a new ticket with another name"
            raise RemoteProtocolError(message=message, at=at, hint=hint)
        if replica.is_twin:
            message = "this site runs twice: another copy of its folder is running, and goes on"
            raise ConfigError(message=message, at=at, hint="run only one of the copies")

    def _enter(self, state: str) -> None:
        if state != self._state:
            self._state, self._advice = state, []
            self._entered_s, self._entered = time.monotonic(), _clock_text()
            self._say(state)

    def _advise(self) -> None:
        """Explains a wait that has lasted a while, and again whenever the explanation changes."""
        now_s = time.monotonic()
        if now_s < self._entered_s + _ADVICE_S:
            return
        with self._lock:
            self._check()
            invited = self._folder.invited(self._replica.members)
            advice = self._adviser.lines(now_s, self._entered, invited)
        if advice != self._advice:
            self._advice = advice
            for line in advice:
                self._say(f"  {line}")

    def _step(self) -> bool:
        """Scores the generator or trains a round, if possible. Returns `False` if the site must
        wait."""
        replica, schedule = self._replica, self._schedule
        with self._lock:
            self._check()
            if self._needs_new_plan:
                return True
            self._end_if_due()
            self._judge_candidate()
            now_s = time.monotonic()
            length = schedule.shortened(self._round_iterations(now_s), self._iteration_s, now_s)
            obstacle, due = replica.obstacle(now_s), schedule.scorings_due(self._times, now_s)
            schedule.keep_time(now_s, is_held_up=bool(obstacle))
            waiting = done_state(replica, now_s) if replica.status.is_done else obstacle
            if not (self._plan.model.sites or obstacle or schedule.is_ending(now_s)):
                waiting = self._in_step(now_s, waiting)
            if (slower := schedule.awaited(length, now_s)) and waiting in ("", "training"):
                is_stuck = schedule.waits_s.get(slower, 0) > _SLOW_WAIT_S
                waiting = f"waiting for `{slower}` to keep up" if is_stuck else "training"
            if not waiting and schedule.is_early(now_s):
                waiting = "training"
            for line in schedule.stall_warnings(now_s):
                self._say(line)
            is_helping = waiting and not obstacle and self._has_busy_partner(now_s)
        self._enter(_HELPING if is_helping else waiting or "training")
        if is_helping:
            waiting = ""
        elif self._state != "training":
            self._advise()
        if not obstacle and due > self._scored and "" in self._means.at_last:
            self._candidate = due, *self._score(due, self._generator())
            schedule.scored(now_s, time.monotonic())
        elif not waiting:
            if self._awaits_part():
                return False
            self._train(length)
        return not waiting

    def _end_if_due(self) -> None:
        """Declares this site done once its iterations, its patience or the time are over."""
        replica, schedule = self._replica, self._schedule
        is_complete = not schedule.is_open_ended and schedule.left(self._name) <= 0
        is_over = is_complete or self._patience.is_over or replica.is_out_of_time
        if is_over and not replica.status.is_done:
            if replica.is_out_of_time and not is_complete:
                self._say(f"the study's time is up after {self._made:,} iterations at this site")
            replica.declare(is_done=True)
            self._save()

    def _round_iterations(self, now_s: float) -> int:
        """Returns the length of this site's next round."""
        every = self._plan.exchange_every
        if not self._replica.members.terms.is_paced:
            return every
        return iterations_in(self._pace.round_s(now_s), self._iteration_s, every)

    def _in_step(self, now_s: float, waiting: str) -> str:
        """Returns why this site must wait for slower sites, or an empty string if it may train.

        It applies to generators that are not conditioned on the site. They forget the data of sites
        that stop training, so all sites keep the pace of the slowest until that one is done.
        `waiting` is the reason to wait that the caller has found so far.
        """
        replica, present = self._replica, self._replica.present(now_s)
        busy = {site for site in present if not replica.statuses[site].is_done}
        busy -= self._schedule.stalled(now_s)
        if not busy or (waiting and self._plan.config.privacy.is_on):  # the budget is spent
            return waiting
        overdue = busy - self._trainer.active(replica, present)
        self._schedule.note_wait(overdue, now_s)
        return "training" if overdue else ""

    def _has_busy_partner(self, now_s: float) -> bool:
        """Returns whether another site of this one's pool still trains.

        A site that is done then goes on too, or the parts would forget its groups.
        """
        replica = self._replica
        if not replica.members.terms.rotates:
            return False
        online = {*self._means._turns.partners(replica)} & {*replica.present(now_s)}
        return not all(replica.statuses[site].is_done for site in online)

    def _awaits_part(self) -> bool:
        """Returns whether the part for this site's next turn is about to arrive."""
        replica, now_s = self._replica, time.monotonic()
        if not replica.members.terms.rotates:
            return False
        with self._lock:
            self._means.follow(replica)
            turns = self._means._turns
            if (partners := turns.partners(replica)) != self._partners and partners:
                self._say(f"rotation: this site takes turns with {names_text(partners)}")
            self._partners, self._idle_since_s = partners, self._idle_since_s or now_s
            is_due = turns.is_on_its_way(replica, turns.next(replica), replica.present(now_s))
        return is_due and now_s < self._idle_since_s + _PART_WAIT_S

    def _is_turn_over(self, turn: Turn) -> bool:
        with self._lock:
            return self._means._turns.latest(self._replica) >= turn.number

    @property
    def _times(self) -> int:
        """How many times the generator is scored during the study, including the final scoring."""
        every = self._plan.config.score.every
        return (
            self._plan.config.score.times if every is None else every and self._plan.rounds // every
        )

    def _generator(self) -> Tensor:
        with self._lock:
            return self._without_leavers(self._means.generator(self._replica))

    def _train(self, iterations: int) -> None:
        replica, means, start_s = self._replica, self._means, time.monotonic()
        if not self._made:
            self._tell_classes()
        with self._lock:
            means.follow(replica)
            active = self._trainer.active(replica, replica.present(start_s))
            networks_P, teachers = means._start(replica, active)
            round_ = replica.round_of(self._name) + 1
            turn = means._turns.next(replica) if replica.members.terms.rotates else None
        if turn is None:
            change_P, losses = self._trainer.train(
                networks_P, iterations, teachers, len(active), round_
            )
        else:
            change_P, losses, iterations = PartsStudy(self._plan).take_turn(
                self._trainer.work, networks_P, turn, iterations, partial(self._is_turn_over, turn)
            )
        self._idle_since_s = None
        with self._lock:
            replica.contribute(change_P, iterations, spent_s=self._schedule.spend(time.monotonic()))
            means.follow(replica)
            waits_s, progress = self._schedule.take_waits_s(), self._schedule.progress_line()
            contributions = dict(replica.contributions)
        for news in self._watch.look(contributions):
            self._record(news)
            if news.is_out:
                self._say(warning_of(news))
        contributed, now_s = self._made, time.monotonic()
        # With the waits, a site that keeps a slower one's pace exchanges as often as that one.
        self._iteration_s = (now_s - start_s + sum(waits_s.values())) / iterations
        if contributed - iterations < WARM_UP:  # these iterations may be far cheaper
            self._iteration_s = max(self._iteration_s, replica.members.iteration_s)
        self._record(
            schema.RoundFinished(
                round=turn.number if turn else -(-contributed // self._plan.exchange_every),
                iterations=contributed,
                loss_g=losses[0],
                loss_d=losses[1],
                metrics=self._trainer.work.step_metrics(),
                train_s=now_s - start_s,
                waits_s=waits_s or None,
            )
        )
        if self._saves.is_due(now_s):
            self._save()
        if now_s >= self._told_s + _PROGRESS_S:
            self._told_s = now_s
            self._say(progress)

    def _networks(self, generator_P: Tensor) -> Checkpoint:
        own = self._trainer.work.checkpoint(SealedState(machine=b"", draws=()).encode())
        vectors = {**own.vectors, "G": generator_P}
        return replace(own, vectors=vectors, ema=generator_P.clone(), iterations=self._made)

    def _save(self, generator_P: Tensor | None = None) -> None:
        """Writes a checkpoint of the shared generator and this site's training state.

        `generator_P` holds the weights to save; the default is the generator's moving average.
        """
        began_s = time.monotonic()
        self._save_others()
        has_trained = self._means.at_last.keys() > {""} and not self._has_other_classes
        if generator_P is not None or has_trained:
            networks = self._networks(self._generator() if generator_P is None else generator_P)
            path = self._place.save(networks, self._plan.model)
            self._record(schema.CheckpointSaved(path=str(path), iterations=self._made))
        self._record_traffic()
        self._saves.done(began_s, time.monotonic())

    def _save_others(self) -> None:
        replica = self._replica
        with self._lock:
            others = Others(
                [one for site, one in replica.signed.items() if site != self._name],
                [one.parcel() for site, one in replica.contributions.items() if site != self._name],
                self._means.saved(),
            )
        self._folder.write("others.msgpack", others)

    def _record_traffic(self) -> None:
        with self._lock:
            self._traffic.flush()

    def _score(self, number: int, generator_P: Tensor) -> tuple[float | None, Checkpoint]:
        """Computes a generator's FID on this site's images, and publishes it if the site shares
        scores.

        `number` says which of the study's scorings this is. Returns the FID (`None` if it cannot be
        computed) and a checkpoint of the scored networks.
        """
        plan, iterations, self._scored = self._plan, self._made, number
        self._record(self._place.save_samples(plan, generator_P, iterations))
        if not (plan.scoring.can_score and (iterations or not plan.model.sites)):
            return None, self._networks(generator_P)
        measured, round_ = (
            scores_for_log(plan, generator_P, self._name, None),
            -(-iterations // plan.exchange_every),
        )
        spent = plan.epsilon(iterations, self._name)
        record = scores_record(measured, None, iterations=iterations, epsilon=spent, round_=round_)
        self._record(as_logged(record, plan))
        name = "loss on this site's data" if plan.model.objective else "FID for this site's images"
        self._say(f"{name}: {figure_text(measured.fid)}")
        if self._replica.status.shares_scores:
            with self._lock:
                self._replica.declare(score=(number, max(-1e15, min(1e15, measured.fid))))
        return measured.fid, replace(self._networks(generator_P), kept={}, state=b"")

    def _judge_candidate(self) -> None:
        """Averages the sites' FIDs of the last scored generator, once all online sites have
        reported.

        The generator is saved if that mean is the best so far. The mean also drives early stopping.
        """
        if self._candidate is None:
            return
        (number, own, networks), replica = self._candidate, self._replica
        online = (self._present & replica.statuses.keys()) - {self._name}
        others = {site: replica.statuses[site] for site in online}
        scores = [one.score for one in others.values() if one.shares_scores and one.round]
        if all(score is not None and score[0] >= number for score in scores) and all(
            (site, one.score[0]) in self._fids for site, one in others.items() if one.score
        ):
            self._candidate = None
            fids = [self._fids[site, number] for site in others if (site, number) in self._fids]
            if (fid := mean_fid(fids if own is None else [own, *fids])) is not None:
                keep_if_best(self._plan, self._place.checkpoint, networks, fid)
                self._patience.note(fid)

    def _finish(self, result: Result, number: int) -> None:
        """Scores and saves a result. `number` says which of the study's results it is."""
        generator_P = self._without_leavers(numbers(result.generator).clone())
        self._enter("scoring the result")
        self._candidate = self._times + 1, *self._score(self._times + 1, generator_P)
        self._save(generator_P)
        self._folder.write("finished.json", number)
        self._finished = number
        with self._lock:
            self._publish()
            notes = [
                *result_warnings(self._report),
                *self._outdated_parts(numbers(result.generator)),
            ]
            problems = [schema.Problem(code="note", text=line) for line in notes]
            shortfalls = self._schedule.shortfalls(result)
            problems += [schema.Problem(code="counts_little", text=line) for line in shortfalls]
            problems += self._gaps(generator_P)
            rows = [row for row in self._report["members"] if not row["is_removed"]]
        for line in warnings_of(problems):
            self._say(f"warning: {line}")
        holders = [row["name"] for row in rows if row["confirmed"]]
        self._record(
            schema.Confirmed(
                fingerprint=fingerprint_of(generator_P),
                holders=len(holders),
                members=len(rows),
                nodes=holders,
            )
        )
        self._stopped("finished", problems)
        summary = self._sum_up(time.monotonic() - self._start_s)
        self._record(msgspec.convert(summary["outcome"], schema.RunOutcome))

    def _gaps(self, generator_P: Tensor) -> list[schema.Problem]:
        """Returns what the result has not learned."""
        plan, members = self._plan, self._replica.members
        if not study_family(plan).REPORTS_GAPS:
            return []
        table = members.size_table(plan.model.sites)
        slots = {site: table.slot(site) for site in members.current if site not in self._withdrawn}
        classes = plan.class_names if plan.config.train.conditional else ()
        gaps = gaps_of(plan.config, plan.model, generator_P, slots, classes)
        return [*gaps, *unlike_masks(plan, generator_P, table, slots)]

    def _outdated_parts(self, generator_P: Tensor) -> list[str]:
        """Returns a line if the site that proposed the result had missed many turns of a part."""
        if not self._replica.members.terms.rotates:
            return []
        lost = self._means._turns.lost_iterations(Parts.of(generator_P, self._plan.model.sites))
        if lost <= 2 * self._plan.exchange_every:
            return []
        cause = "the site that proposed it had been offline"
        remedy = "a short `p2pgan study extend` brings them in"
        return [f"a part of the result lacks {lost:,} iterations, because {cause}; {remedy}"]

    def _sum_up(self, wall_s: float) -> dict[str, Any]:
        directory = self._folder.directory
        summary = sum_up(self._plan, directory, wall_s=wall_s, interrupted=False)
        directory.write_summary(summary)
        return summary

    def _stay(self, stop: threading.Event, wait_s: float) -> None:
        """Keeps this site online after the study, so that other sites can fetch the final
        generator.

        Returns once all members and invited sites have it, after `wait_s` seconds, or if `stop` is
        set.
        """
        replica, end_s = self._replica, time.monotonic() + wait_s
        needed_s = time.monotonic()  # when this site last had a reason to stay
        limit = "" if wait_s == float("inf") else f" for {duration_text(wait_s)}"
        while self._holds_result and not stop.wait(_TICK_S):
            self._follow_removals()
            with self._lock:
                self._check()
                self._judge_candidate()
                self._publish()
                # Both are read under the lock, so that a site that joins now is in one of them.
                rows, invited = self._report["members"], self._folder.invited(replica.members)
                may_miss_extension = self._may_miss_extension(wait_s)
            missing = [one["name"] for one in rows if not (one["confirmed"] or one["is_removed"])]
            missing = [site for site in missing if site != self._name] + invited
            unaware = self._report["unaware"]
            if self._report["is_forced"]:  # the others are taken to be gone
                missing = [site for site in missing if site in self._present]
                unaware = [site for site in unaware if site in self._present]
            if missing:
                self._enter(
                    f"finished; offering the result to {names_text(missing)}{limit}; Ctrl-C stops "
                    "that, and `p2pgan study run` offers it again"
                )
            elif unaware:
                self._enter(
                    f"finished; waiting{limit} to tell {names_text(unaware)} of a removal, which "
                    "needs `p2pgan study run` there; Ctrl-C stops that"
                )
            elif may_miss_extension:
                self._enter("finished; asking the other sites whether the study goes on")
            if missing or unaware or may_miss_extension or not rows or self._candidate is not None:
                needed_s = time.monotonic()
            if time.monotonic() > min(end_s, needed_s + _LINGER_S):
                return

    def _may_miss_extension(self, wait_s: float) -> bool:
        """Returns whether a site that was started after the end has yet to hear from any other."""
        is_alone = wait_s == float("inf") and len(self._present) == 1
        is_early = (
            time.monotonic() < self._start_s + PRESENT_S or self._links._has_untried_address()
        )
        return is_alone and is_early and not self._plan.config.privacy.is_on


def _clock_text() -> str:
    return f"{datetime.now(UTC):%Y-%m-%d %H:%M} UTC"

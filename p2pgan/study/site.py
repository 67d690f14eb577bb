"""A site's process: it trains its share of a study, and stays until all have the result."""

import secrets
import threading
import time
from collections.abc import Callable
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any, Final

from torch import Tensor

from p2pgan.compression.formats import numbers
from p2pgan.daemon.directory import node_lock
from p2pgan.daemon.process import with_secret
from p2pgan.errors import RecordError, RemoteProtocolError
from p2pgan.gan.checkpoint import Checkpoint
from p2pgan.node.results import sum_up
from p2pgan.node.saving import NodePlace, Resumption, SealedState
from p2pgan.protocol.early_stopping import Patience
from p2pgan.record import schema
from p2pgan.record.scores import mean_fid
from p2pgan.record.writer import RecordWriter
from p2pgan.run.experiment import Experiment
from p2pgan.run.results.best_checkpoint import keep_if_best
from p2pgan.run.scoring import scores_record
from p2pgan.run.start import first_record
from p2pgan.sim.output import with_relative_path
from p2pgan.study.folder import Others, StudyFolder
from p2pgan.study.links import Links
from p2pgan.study.replica import Replica
from p2pgan.study.report import site_report
from p2pgan.study.training import Means, SiteTrainer, codec_of
from p2pgan.text.escaping import printable
from p2pgan.text.wording import duration_text, figure_text, names_text

_TICK_S: Final = 0.2
_LINGER_S: Final = 3.0
"""How long a site stays after the last confirmation, so that the others hear of it too."""

_PROGRESS_S: Final = 30.0
_WARNINGS_MAX: Final = 1000


def run_site(
    folder: StudyFolder, plan: Experiment, say: Callable[[str], None], stop: threading.Event
) -> dict[str, Any]:
    """Trains as one site of a study until it ends or `stop` is set, and returns a status report.

    Raises:
        P2PGanError: if the site cannot run, its training diverges, or it is removed from the study.
    """
    directory, name, start_s = folder.directory, folder.site.name, time.monotonic()
    with (
        node_lock(directory, name),
        RecordWriter(
            directory.node_events(name),
            directory.path.resolve().name,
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
        self._replica: Replica = Replica(
            folder.members(),
            folder.signer,
            codec_of(plan),
            lambda: folder.save_own(self._replica),
            self._say,
            plan.model.generator.size,
        )
        self._means = Means(plan, folder.restore(self._replica, self._say).means)
        checkpoint = folder.directory.checkpoint(self._name)
        self._place = NodePlace(
            node=self._name,
            run=folder.directory.path.resolve().name,
            checkpoint=checkpoint,
            boot=secrets.token_hex(8),
            resumption=Resumption.newest(checkpoint, plan.model),
        )
        self._trainer = SiteTrainer(plan, self._place)
        self._links = Links(folder, self._replica, self._lock, self._say)
        self._patience = Patience(plan.config.score.patience)
        self._candidate: tuple[int, float | None, Checkpoint] | None = None
        """The latest scoring, with its FID and networks, until all sites have scored it."""
        self._scored = (self._replica.status.score or (0,))[0]
        self._state, self._report, self._present = "", dict[str, Any](), {self._name}
        self._fids: dict[tuple[str, int], float] = {}
        """The FIDs that sites have shared, by site and scoring number."""
        self._saved_s = self._told_s = -float("inf")

    def _say(self, line: str) -> None:
        """Prints a line for the user. A warning that was already printed is skipped."""
        if line not in self._warned and len(self._warned) < _WARNINGS_MAX:
            self._warned |= {line} if line.startswith("warning") else set()
            self._tell(printable(line))

    def _record(self, body: schema.Body | None) -> None:
        try:
            with self._lock:
                if body is not None:
                    self._log.write(with_relative_path(body, self._folder.directory))
        except RecordError as error:
            self._say(f"warning: {error}")

    def run(self, stop: threading.Event) -> dict[str, Any]:
        replica, links, start_s, reason = self._replica, self._links, time.monotonic(), "failed"
        was_over = self._folder.directory.summary.is_file()
        try:
            with self._lock:
                replica.start(start_s)
                address = links.listen()
                tells = self._folder.site.tells_scores(self._plan.config)
                replica.declare(
                    address=address, shares_scores=tells and self._plan.scoring.can_score
                )
            if not was_over:
                self._begin(address)
            links.start(self._tick)
            while not (replica.status.vote.confirmed or stop.is_set()):
                if not self._step():
                    stop.wait(_TICK_S)
            reason = "finished" if replica.status.vote.confirmed else "interrupted"
            if reason == "interrupted":
                self._save()
            elif not was_over:
                self._finish(start_s)
            wall_s = time.monotonic() - start_s
            self._stay(stop, float("inf") if was_over else replica.members.terms.wait_s)
            if reason == "finished" and not was_over:  # the best may have changed meanwhile
                self._sum_up(wall_s)
            self._save_others()
        finally:
            links.close()
            if reason != "finished":
                self._stopped(reason)
        with self._lock:
            self._state = reason
            self._publish()
        return self._report

    def _begin(self, address: str) -> None:
        self._record(first_record(self._plan, node=self._name))
        if (resumed := self._place.resumption) is not None:
            iterations = resumed.checkpoint.iterations
            self._record(schema.CheckpointRestored(path=str(resumed.path), iterations=iterations))
        self._record(schema.NodeStarted(address=address or None))
        self._say(
            f"site `{self._name}` "
            + (f"listens at {address}" if address else "does not listen; it only calls other sites")
        )

    def _stopped(self, reason: str, warnings: list[str] | None = None) -> None:
        iterations, rounds = self._made, -(-self._made // self._plan.exchange_every)
        self._record_traffic()
        self._record(
            schema.NodeStopped(
                reason=reason, iterations=iterations, rounds=rounds, warnings=warnings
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
                self._links.call_new_members()
                if not replica.is_behind(now_s):
                    self._means.follow(replica)
                replica.tick(now_s, lambda: self._means.generator(replica))
                present = {*replica.present(now_s)}
                for site in sorted(present ^ self._present):
                    is_gone = "was removed" if site in replica.members.removed else "is offline"
                    self._say(f"`{site}` {'is online' if site in present else is_gone}")
                self._present = present
                scores = ((site, one.score) for site, one in replica.statuses.items())
                self._fids |= {
                    (site, one[0]): one[1]
                    for site, one in scores
                    if one and one[0] <= self._times + 1
                }
                self._publish()

    def _publish(self) -> None:
        report = site_report(
            self._replica, self._plan.config.iterations, self._state, self._present
        )
        if report != self._report:
            self._folder.write("status.json", report)
            self._report = report

    # -- the thread that trains --------------------------------------------------------------------

    def _check(self) -> None:
        if self._links.failure is not None:
            raise self._links.failure
        if self._name in self._replica.members.removed:
            self._state = "removed"
            self._publish()
            message, hint = "this site was removed from the study", "ask the study's founder why"
            raise RemoteProtocolError(
                message=message, at=str(self._folder.directory.path), hint=hint
            )

    def _enter(self, state: str) -> None:
        if state != self._state:
            self._state = state
            self._say(state)

    def _step(self) -> bool:
        """Scores the generator or trains a round, if possible. Returns `False` if the site must
        wait."""
        replica, config = self._replica, self._plan.config
        with self._lock:
            self._check()
            now_s, left = time.monotonic(), config.iterations - self._made
            if not replica.status.is_done and (left <= 0 or self._patience.is_over):
                replica.declare(is_done=True)
                self._save()
            self._judge_candidate()
            obstacle, current = replica.obstacle(now_s), replica.members.current
            done = sum(replica.iterations().get(site, 0) for site in current)
            due = min(self._times * done // (config.iterations * len(current)), self._times - 1)
            waiting = self._waiting(now_s) if replica.status.is_done else obstacle
            if not (self._plan.model.sites or obstacle):
                waiting = self._in_step(now_s, waiting)
        self._enter(waiting or "training")
        if not obstacle and due > self._scored and "" in self._means.at_last:
            self._candidate = due, *self._score(due, self._generator())
        elif not waiting:
            self._train(min(max(0, left) or config.iterations, self._plan.exchange_every))
        return not waiting

    def _in_step(self, now_s: float, waiting: str) -> str:
        """Returns why this site must wait for slower sites, or an empty string if it may train.

        It applies to generators that are not conditioned on the site. They forget the data of sites
        that stop training, so all sites keep the pace of the slowest until that one is done.
        `waiting` is the reason to wait that the caller has found so far.
        """
        replica, present = self._replica, self._replica.present(now_s)
        busy = {site for site in present if not replica.statuses[site].is_done}
        if not busy or (waiting and self._plan.config.privacy.is_on):  # the budget is spent
            return waiting
        return "training" if busy - self._trainer.active(replica, present) else ""

    @property
    def _times(self) -> int:
        """How many times the generator is scored during the study, including the final scoring."""
        every = self._plan.config.score.every
        return (
            self._plan.config.score.times if every is None else every and self._plan.rounds // every
        )

    def _waiting(self, now_s: float) -> str:
        replica = self._replica
        unfinished, present = replica.unfinished(now_s), replica.present(now_s)
        if not replica.has_quorum(present):
            absent = names_text({*replica.members.current} - {*present})
            return f"done; the result needs a majority of the sites: waiting for {absent}"
        limit = f" (at most {duration_text(replica.members.terms.wait_s)} for one that is offline)"
        limit *= not {*unfinished} <= {*present}
        return (
            f"done; waiting for {names_text(unfinished)}{limit}"
            if unfinished
            else "agreeing on the result"
        )

    def _generator(self) -> Tensor:
        with self._lock:
            return self._means.generator(self._replica)

    def _train(self, iterations: int) -> None:
        replica, means, start_s = self._replica, self._means, time.monotonic()
        with self._lock:
            means.follow(replica)
            active, table = (
                self._trainer.active(replica, replica.present(start_s)),
                means.table(replica),
            )
            quiet = (means.at_last.keys() & replica.members.current) - active
            teachers = [table.only(means.at_last[site][1], site) for site in sorted(quiet) if table]
            networks_P, round_ = replica.networks(), replica.round_of(self._name) + 1
        change_P, losses = self._trainer.train(
            networks_P, iterations, teachers, len(active), round_
        )
        with self._lock:
            replica.contribute(change_P, iterations)
            means.follow(replica)
        contributed, now_s = self._made, time.monotonic()
        self._record(
            schema.RoundFinished(
                round=-(-contributed // self._plan.exchange_every),
                iterations=contributed,
                loss_g=losses[0],
                loss_d=losses[1],
                train_s=now_s - start_s,
            )
        )
        if now_s >= self._saved_s + (self._plan.config.daemon.checkpoint_s or float("inf")):
            self._save()
        if now_s >= self._told_s + _PROGRESS_S:
            self._told_s, each = now_s, replica.iterations()
            counts = ", ".join(
                f"`{site}` {each.get(site, 0):,}" for site in replica.members.current
            )
            self._say(f"iterations of {self._plan.config.iterations:,}: {counts}")

    def _networks(self, generator_P: Tensor) -> Checkpoint:
        own = self._trainer.work.checkpoint(SealedState(machine=b"", draws=()).encode())
        vectors = {**own.vectors, "G": generator_P}
        return replace(own, vectors=vectors, ema=generator_P.clone(), iterations=self._made)

    def _save(self, generator_P: Tensor | None = None) -> None:
        """Writes a checkpoint of the shared generator and this site's training state.

        `generator_P` holds the weights to save; the default is the generator's moving average.
        """
        self._saved_s = time.monotonic()
        self._save_others()
        if generator_P is not None or self._means.at_last.keys() > {""}:
            networks = self._networks(self._generator() if generator_P is None else generator_P)
            path = self._place.save(networks, self._plan.model)
            self._record(schema.CheckpointSaved(path=str(path), iterations=self._made))
        self._record_traffic()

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
            sent = {
                f"study to {peer}": schema.Tally(messages=1, payload_bytes=size, bytes=size)
                for peer, size in self._links.sent.items()
            }
            self._links.sent.clear()
            if sent:
                self._record(
                    schema.Traffic(round=max(0, self._replica.status.round), sent=sent, received={})
                )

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
            plan.score(generator_P, self._name),
            -(-iterations // plan.exchange_every),
        )
        spent = plan.epsilon(iterations, self._name)
        self._record(
            scores_record(measured, None, iterations=iterations, epsilon=spent, round_=round_)
        )
        name = "loss on this site's data" if plan.model.objective else "FID for this site's images"
        self._say(f"{name}: {figure_text(measured.fid)}")
        if self._replica.status.shares_scores:
            with self._lock:
                self._replica.declare(score=(number, max(0, min(1e15, measured.fid))))
        return measured.fid, replace(self._networks(generator_P), kept={}, state=b"")

    def _judge_candidate(self) -> None:
        """Averages the sites' FIDs of the last scored generator, once all online sites have
        reported.

        The generator is saved if that mean is the best so far. The mean also drives early stopping.
        """
        if self._candidate is None:
            return
        (number, own, networks), replica = self._candidate, self._replica
        others = {site: replica.statuses[site] for site in self._present - {self._name}}
        scores = [one.score for one in others.values() if one.shares_scores and one.round]
        if all(score is not None and score[0] >= number for score in scores) and all(
            (site, one.score[0]) in self._fids for site, one in others.items() if one.score
        ):
            self._candidate = None
            fids = [self._fids[site, number] for site in others if (site, number) in self._fids]
            if (fid := mean_fid(fids if own is None else [own, *fids])) is not None:
                keep_if_best(self._plan, self._place.checkpoint, networks, fid)
                self._patience.note(fid)

    def _finish(self, start_s: float) -> None:
        result, plan = self._replica.result, self._plan
        assert result is not None
        generator_P = numbers(result.generator)
        self._enter("scoring the result")
        self._candidate = self._times + 1, *self._score(self._times + 1, generator_P)
        self._save(generator_P)
        total, statuses = plan.config.iterations, self._replica.statuses
        stopped_early = {site for site, one in statuses.items() if one.is_done and one.round}
        contributed = {
            site: result.iterations.get(site, 0) for site in self._replica.members.current
        }
        lacks = [
            f"`{site}` has contributed only {count:,} of {total:,} iterations"
            for site, count in contributed.items()
            if count < total and site not in stopped_early
        ]
        for line in lacks:
            self._say(f"warning: {line}")
        self._stopped("finished", lacks or None)
        self._sum_up(time.monotonic() - start_s)

    def _sum_up(self, wall_s: float) -> None:
        directory = self._folder.directory
        directory.write_summary(sum_up(self._plan, directory, wall_s=wall_s, interrupted=False))

    def _stay(self, stop: threading.Event, wait_s: float) -> None:
        """Keeps this site online after the study, so that other sites can fetch the final
        generator.

        Returns once all members and invited sites have it, after `wait_s` seconds, or if `stop` is
        set.
        """
        replica, end_s = self._replica, time.monotonic() + wait_s
        while replica.status.vote.confirmed and not stop.wait(_TICK_S):
            with self._lock:
                self._check()
                self._judge_candidate()
                self._publish()
            rows = self._report["members"]
            missing = [one["name"] for one in rows if not (one["confirmed"] or one["is_removed"])]
            missing += self._folder.invited(replica.members)
            is_scoring = self._candidate is not None
            if missing:
                self._enter(f"finished; offering the result to {names_text(missing)}")
            elif rows and not is_scoring:
                end_s = min(end_s, time.monotonic() + _LINGER_S)
            if time.monotonic() > end_s:
                return

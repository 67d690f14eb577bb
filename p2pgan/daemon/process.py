"""Runs one daemon process, from its `Launch` to its exit status."""

import os
import secrets
import sys
import time
import traceback
from collections.abc import Callable, Collection
from contextlib import AbstractContextManager, closing, suppress
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Final, NoReturn

import torch

from p2pgan import image_product
from p2pgan.config.run import RunConfig
from p2pgan.daemon.accounts import Accounts
from p2pgan.daemon.console import unblocked
from p2pgan.daemon.directory import keep_local, node_lock
from p2pgan.daemon.health import Health
from p2pgan.daemon.log import Log
from p2pgan.daemon.log_server import LogServer
from p2pgan.daemon.loop import NodeLoop, Services, Trainer
from p2pgan.daemon.network.transport import Transport
from p2pgan.daemon.startup import Launch, Say, keyring_of, known_members, open_transport, place_of
from p2pgan.daemon.watchers import watchers
from p2pgan.errors import P2PGanError, RemoteProtocolError, TransportError
from p2pgan.files import Reached, unwatched
from p2pgan.node.host import Ended
from p2pgan.node.roles import assemble
from p2pgan.node.tape import Tape, TapeHeader
from p2pgan.overlay import files as overlay_files
from p2pgan.overlay.group_file import dials_out
from p2pgan.plan.inheritance import StartFile
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.prepare import prepare
from p2pgan.plan.promise import notice, recorded
from p2pgan.plan.start import keep_private
from p2pgan.protocol import events as ev
from p2pgan.protocol.links.charter import Giver
from p2pgan.record.problems import next_command, outcome_lines, warnings_of
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import RunOutcome
from p2pgan.record.writer import RecordWriter
from p2pgan.results.finished import to_sample
from p2pgan.system.signals import stopped_by_signals
from p2pgan.temporary import exit_at_once
from p2pgan.text.escaping import printable, shell_word
from p2pgan.types import COORDINATOR

_DIVERGED: Final = "diverged"

ABORTED: Final = "aborted"
"""The stop reason after a second interrupt."""

SECRET_BITS: Final = 256
"""Size of the secret seed for private batches and noise, twice a random stream's state size."""

MEGABYTE: Final = 1_000_000

RECORDS_AT_ONCE: Final = 100
"""Maximum number of buffered log records; no single event produces that many."""

TRAINER_CLOSE_S: Final = 1.0
"""Time that an ending node waits for its training thread, which is idle unless aborted."""


Steering = Callable[[NodeLoop], AbstractContextManager[None]]
"""A context that is active while the node listens and its loop takes requests."""


def run_node(
    launch: Launch,
    say: Say,
    plan: LoadedPlan | None = None,
    reached: Reached = unwatched,
    steering: Steering | None = None,
) -> int:
    """Runs one node until it finishes or is stopped, and returns its exit status.

    Args:
        say: prints messages for the user, in another thread. It may block or raise `OSError`.
        plan: the data and model prepared from `launch.config`; `None` prepares them here.
        reached: a test hook that the training thread calls at each step of writing a checkpoint.
        steering: given the event loop, returns a context manager that passes stop requests to it
            while the node runs. With `None`, signals such as SIGTERM stop the node.
    """
    torch.set_num_threads(launch.config.daemon.threads)
    directory = RunDirectory(launch.directory)
    with unblocked(say) as tell:
        if plan is None:
            is_hub = launch.node == COORDINATOR
            plan = prepare(launch.config, launch.data_dir, tell, is_coordinator=is_hub, _training=1)
            plan.load_scorer()
        with node_lock(directory, launch.node):
            keep_private(launch.config, directory)
            return _run_locked(launch, tell, plan, reached, steering or _signals)


def _run_locked(
    launch: Launch, say: Say, plan: LoadedPlan, reached: Reached, steering: Steering
) -> int:
    plan = with_secret(plan)
    directory = RunDirectory(launch.directory)
    if guarantee := recorded(plan, launch.node, directory):
        for line in notice(plan, launch.node, guarantee):
            say(line)
    overlay = overlay_files.read(launch.overlay_file)
    keys = keyring_of(launch, overlay, say)
    place = place_of(launch, plan, keys, reached, say)
    known = known_members(launch, plan, overlay)
    tape = Tape(
        directory.checkpoint(launch.node).parent,
        lambda: TapeHeader.of(plan, overlay, place, known),
        int(launch.config.daemon.tape_mb * MEGABYTE),
    )
    parts = assemble(plan, overlay, place, known, tape.settings)
    transport = open_transport(launch, overlay, parts.neighbors, keys, say)
    settings = launch.config.daemon
    together = (
        min(image_product.LANES_MAX, settings.threads) if plan.model.kind.traits.has_lanes else 1
    )
    trainer = Trainer(parts.make_work, transport.wake, settings.stalled_s, together)
    start_s = time.monotonic()
    ended: Ended | None = None
    try:
        with (
            watchers(launch.config.daemon.http, launch.environment, say) as health_watchers,
            RecordWriter(
                directory.node_events(launch.node),
                launch.run,
                launch.node,
                wall=lambda: datetime.now(UTC),
                time_s=lambda: time.monotonic() - start_s,
                flush_every=RECORDS_AT_ONCE,
            ) as writer,
            tape,
            closing(_log_server(launch, directory, transport)) as log_server,
        ):
            if launch.local is not None:
                keep_local(directory, launch.node, launch.local, say)
            writer.part_at(launch.config.log.part_bytes)
            callers = [node for node in overlay.nodes if dials_out(overlay.address(node))]
            log = Log(writer, directory, say, callers)
            accounts = None
            if launch.config.edition:  # only the sites of a group file have agreed to them
                accounts = Accounts(launch.node, overlay.nodes, parts.machine.ready)
            log.expect(parts.neighbors, launch, plan, accounts)
            log.begin(launch, plan, place.resumption)
            if accounts is not None:
                accounts.rewind(place.resumption.checkpoint.iterations if place.resumption else 0)
            services = Services(
                record=log,
                chunk_bytes=settings.chunk_bytes,
                settle=log.settle,
                records_lost=lambda: writer.lost,
                scorer=plan.config.scorer,
                log_server=log_server,
                giver=_giver(launch.config, overlay.nodes),
                accounts=accounts,
            )
            loop = NodeLoop(parts.machine, transport, trainer, services)
            loop.host.provide(
                parts.snapshot, parts.seal, parts.attacker, parts.write, parts.differences
            )
            loop.host.overhear(tape.through)
            loop.watch(partial(_stop_if_diverged, launch, plan, loop))
            loop.watch(lambda health: log.tell_lasting(health.waits))
            for watcher in health_watchers:
                loop.watch(watcher)
            say(_ready_line(launch, transport))
            with steering(loop):
                ended = loop.run(os.getpid())
                if ended.reason == "finished":
                    loop.relay_on(launch.config.daemon.final_wait_s, say)
                if ended.reason != ABORTED:
                    loop.serve_readers()
    finally:
        _close(trainer, transport, ended)
    if tape.problem:
        say(f"warning: the recording for `p2pgan logs replay` is incomplete: {tape.problem}")
    assert log.outcome is not None, "a node logs its stop"
    _tell(log.outcome, ended, launch, plan, say)
    if log.outcome.state == "failed":
        _raise_error(ended, launch, say)
    return log.outcome.status


def _stop_if_diverged(launch: Launch, plan: LoadedPlan, loop: NodeLoop, health: Health) -> None:
    """Asks the node to stop if its training has diverged.

    A coordinator's worker keeps running, since the next model that it receives may be sound.
    """
    is_worker = plan.algorithm.has_coordinator and launch.node != COORDINATOR
    if health.is_diverged and not is_worker and health.standing != "ending":
        loop.wish(ev.StopRequested(reason=_DIVERGED))


def _giver(config: RunConfig, nodes: Collection[str]) -> Giver:
    has_start = config.start_fingerprint and config.start_from
    file = StartFile.read(Path(config.start_from or "").expanduser()) if has_start else None
    content = file.for_neighbor(config.algorithm).content() if file else b""
    return Giver(nodes, config.edition, config.start_fingerprint, content)


def _log_server(launch: Launch, directory: RunDirectory, transport: Transport) -> LogServer:
    log, readers = directory.node_events(launch.node), launch.config.daemon.readers
    return LogServer(log, launch.node, launch.run, readers, transport.wake)


def with_secret(plan: LoadedPlan) -> LoadedPlan:
    """Returns the plan with a secret random seed added, if it uses differential privacy.

    Batches and noise are then drawn from that seed. The run's own seed would not do: all nodes know
    it, and it would repeat the same noise after a restart.
    """
    if not plan.config.privacy.is_on:
        return plan
    return replace(plan, secret=secrets.randbits(SECRET_BITS))


def _close(trainer: Trainer, transport: Transport, ended: Ended | None) -> None:
    """Closes the trainer and the transport; after an abort, it waits for neither."""
    if ended is not None and ended.reason == ABORTED:
        trainer.close(0.0)
        transport.close(linger_ms=0)
    else:
        trainer.close(TRAINER_CLOSE_S)
        transport.close()


def leave_process(status: int) -> NoReturn:
    """Exits the process without the interpreter's shutdown.

    That shutdown takes seconds on a busy machine. It also crashes a training thread left behind by
    an abort, which would replace the exit status with a signal.
    """
    for stream_out in (sys.stdout, sys.stderr):
        with suppress(OSError):
            stream_out.flush()
    exit_at_once(status)


def _signals(loop: NodeLoop) -> AbstractContextManager[None]:
    return stopped_by_signals(
        stop=lambda reason: loop.wish(ev.StopRequested(reason=reason)),
        abort=lambda: loop.wish(ev.Abort(reason=ABORTED)),
    )


def _ready_line(launch: Launch, transport: Transport) -> str:
    return (
        f"node `{launch.node}` of run `{launch.run}` listens at {transport.address} "
        f"(status: p2pgan node status --control {shell_word(str(transport.control))})"
    )


def _tell(outcome: RunOutcome, ended: Ended, launch: Launch, plan: LoadedPlan, say: Say) -> None:
    """Prints the node's last lines, apart from an error that `_raise_error` raises."""
    is_raised = outcome.state == "failed"
    told = (one for one in outcome.problems if not (is_raised and one.text == ended.failure))
    for line in warnings_of(told):
        say(f"warning: {printable(line)}")
    is_site = plan.images_told and plan.system.peers([launch.node])
    is_mixed = plan.algorithm.mixed and len(plan.nodes) > 1
    if ended.reason == "finished" and is_site and is_mixed and launch.config.final == "none":
        say("each site's generator differs a little; `--final average` at all nodes avoids that")
    for line in outcome_lines(outcome):
        say(line)
    if outcome.state != "finished":
        to_sample(launch.directory, "last", say)  # it names any earlier result
    if outcome.state == "interrupted":
        say("next: continue with the same command and `--resume`")
    else:
        model = plan.model.name if plan.model.objective is None else ""
        say(f"next: {next_command(outcome, launch.directory, model)}")


def _raise_error(ended: Ended, launch: Launch, say: Say) -> None:
    """Raises the error that has ended the node, if one has."""
    at = f"node `{launch.node}` of run `{launch.run}`"
    if ended.reason == "refused":
        raise RemoteProtocolError(
            message=f"another node of the run refused this node: {ended.failure}",
            at=at,
            hint=ended.hint,
        )
    if isinstance(ended.error, P2PGanError):
        raise ended.error
    if ended.error is not None:
        say("".join(traceback.format_exception(ended.error)).rstrip())
        raise P2PGanError(
            message=f"the node failed with an internal error: `{ended.failure}`",
            at=at,
            hint="see the traceback above",
        )
    if ended.failure:  # this node is fine, but the nodes it needs are gone
        raise TransportError(message=ended.failure, at=at, hint=ended.hint)
    if ended.reason == _DIVERGED:
        hint = (
            "start again with a lower `train.learning_rate`, "
            "or use this run's best networks with `p2pgan sample --checkpoint best`"
        )
        raise P2PGanError(message="the training has diverged", at=at, hint=hint)

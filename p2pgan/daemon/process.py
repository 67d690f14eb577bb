"""One daemon process, from a plan to an exit status."""

import os
import secrets
import signal
import sys
import time
import traceback
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, closing, contextmanager, suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from types import FrameType
from typing import Final, NoReturn, TypeVar

import msgspec
import torch

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import (
    told_settings,
)
from p2pgan.daemon.joining import Newcomer
from p2pgan.daemon.loop import NodeLoop
from p2pgan.daemon.network.circuits.routing import Station
from p2pgan.daemon.network.keys import Keyring, check_exposure, folder_of
from p2pgan.daemon.network.listening import places_of
from p2pgan.daemon.network.names import is_wildcard, look_up
from p2pgan.daemon.network.sockets import allow_descriptors
from p2pgan.daemon.network.transport import Transport
from p2pgan.daemon.remote_logs import Librarian
from p2pgan.daemon.slow_links import SlowLinks
from p2pgan.daemon.sole import sole
from p2pgan.daemon.trainer import Trainer
from p2pgan.daemon.watchers import watchers
from p2pgan.errors import ConfigError, P2PGanError, RecordError, RemoteProtocolError, TransportError
from p2pgan.files import Reached, remove_parts, unwatched
from p2pgan.inspect.words import Teller
from p2pgan.node.host import Ended
from p2pgan.node.members import KnownMembers
from p2pgan.node.roles import neighbors_of, part_of
from p2pgan.node.saving import Keys, NodePlace, Resumption, write_checkpoint
from p2pgan.node.tape import Birth, Tape
from p2pgan.overlay import files as overlay_files
from p2pgan.overlay.graph import Overlay
from p2pgan.protocol import events as ev
from p2pgan.protocol.instructions import Record
from p2pgan.record.reader import read
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import KINDS, Body, CheckpointRestored, NodeStarted
from p2pgan.record.schema import Record as LogRecord
from p2pgan.record.writer import RecordWriter
from p2pgan.run.experiment import Experiment
from p2pgan.run.first_record import first_record
from p2pgan.run.prepare import prepare
from p2pgan.run.summary import attacks
from p2pgan.text.escaping import shell_word
from p2pgan.types import COORDINATOR

EXIT_DONE: Final = 0
EXIT_INTERRUPTED: Final = 130
"""Of a node that was told to stop at once; one that has stopped in good order is done."""

EXIT_ALONE: Final = 3
"""Of a node that has trained to its end and never met a neighbor."""

MEETINGS: Final = ("peer_joined", "vector_received")
"""Records that show a neighbor to have been there."""

CONTACTS: Final = 8
"""Members that a newcomer calls beside its neighbors, at most."""

ABORTED: Final = "aborted"
"""Why a node stopped that was told so twice."""

SECRET_BITS: Final = 256
"""Of the seed of private batches and their noise; twice what a stream's state holds."""

MEGABYTE: Final = 1_000_000

RECORDS_AT_ONCE: Final = 100
"""That may wait for each other; no event of a machine makes so many."""

TRAINER_CLOSE_S: Final = 1.0
"""How long an ending node waits for its training thread, which is done unless it was aborted."""


HUB_HINT: Final = (
    "`p2pgan topology new complete --nodes 5 --hub --address-base tcp://127.0.0.1:5550 --out "
    "hub.json` makes an overlay file with a coordinator"
)

Told = TypeVar("Told")
Say = Callable[[str], None]
"""Shows a line to whoever started the node."""

Steering = Callable[[NodeLoop], AbstractContextManager[None]]
"""Entered while a node listens and its loop takes wishes."""


@dataclass(frozen=True, kw_only=True)
class NodePlan:
    """What one process is to run; plain data, so that it can be handed to another process."""

    config: RunConfig
    """Resolved or not; its overlay names a file or a family."""
    node: str
    run: str
    directory: Path
    """The run directory, which is there already."""
    data_dir: Path
    overlay_file: Path
    """The overlay with everybody's address."""
    address: str | None = None
    """Where to listen, if not at the overlay's address."""
    advertised: str | None = None
    """Where newcomers are told that this node listens, if not there."""
    newcomer: Newcomer | None = None
    """What it was told of the run, if it comes later."""
    contact: str = ""
    """The address at which a newcomer has asked."""
    is_insecure: bool = False
    """Whether it may listen without keys where other machines can call it."""
    environment: Mapping[str, str] = field(default_factory=dict)
    """The process's variables, as far as whoever has started it speaks through them."""
    resume: bool = False
    """Whether it was started before and goes on in its log: from its checkpoint, if it has one, or
    a worker with what its coordinator gives it."""


def check_addresses(
    experiment: Experiment, overlay: Overlay, node: str, address: str | None
) -> None:
    """Everybody that a node talks to has an address, and so has the node.

    Raises:
        ConfigError: naming the first that has none.
    """
    for name in (*([] if address else [node]), *neighbors_of(experiment, overlay, node)):
        _address(overlay, name)


def run_node(
    plan: NodePlan,
    say: Say,
    experiment: Experiment | None = None,
    reached: Reached = unwatched,
    steering: Steering | None = None,
) -> int:
    """Runs one node until it is done or stopped; its exit status.

    Args:
        plan: what to run.
        say: takes lines for people; a terminal that is gone or a full disk does not stop the node.
        experiment: what `plan.config` stands for, if it was prepared already.
        reached: told of the points in saving, in the training thread.
        steering: what stops the node; `None`: the process's signals.
    Raises:
        P2PGanError: for whatever keeps it from running, or made it fail.
    """
    torch.set_num_threads(plan.config.daemon.threads)
    if experiment is None:
        is_hub = plan.node == COORDINATOR
        experiment = prepare(plan.config, plan.data_dir, undaunted(say), is_coordinator=is_hub)
    with sole(RunDirectory(plan.directory), plan.node):
        return _run_alone(plan, undaunted(say), experiment, reached, steering or _signals)


def _run_alone(
    plan: NodePlan, say: Say, experiment: Experiment, reached: Reached, steering: Steering
) -> int:
    """Runs a node that no other process is."""
    experiment = with_secret(experiment)
    overlay = overlay_files.read(plan.overlay_file)
    directory = RunDirectory(plan.directory)
    keys = _keys(plan, overlay, say)
    seat = replace(
        _seat(plan, experiment, directory, say),
        keys=_as_bytes(keys),
        write=partial(write_checkpoint, reached=reached),
    )
    company = _company(plan, experiment, overlay)
    tape = Tape(
        directory.checkpoint(plan.node).parent,
        lambda: Birth.of(experiment, overlay, seat, company),
        int(plan.config.daemon.tape_mb * MEGABYTE),
    )
    part = part_of(experiment, overlay, seat, company, tape.settings)
    transport = _transport(plan, overlay, part.neighbors, keys, say)
    trainer = Trainer(part.make_work, transport.wake, plan.config.daemon.stalled_s)
    start_s = time.monotonic()
    ended: Ended | None = None
    try:
        with (
            watchers(plan.config.daemon.http, plan.environment, say) as told,
            RecordWriter(
                directory.node_events(plan.node),
                plan.run,
                plan.node,
                wall=lambda: datetime.now(UTC),
                time_s=lambda: time.monotonic() - start_s,
                flush_every=RECORDS_AT_ONCE,
            ) as writer,
            tape,
            closing(_librarian(plan, directory, transport)) as librarian,
        ):
            writer.part_at(plan.config.log.part_bytes)
            log = Log(writer, directory, say)
            log.begin(plan, experiment, seat.resumption)
            chunk_bytes = plan.config.daemon.chunk_bytes
            loop = NodeLoop(part.machine, transport, trainer, log, chunk_bytes=chunk_bytes)
            loop.settle_by(log.settle)
            loop.provide(part.snapshot, part.seal, part.attacker, part.write)
            loop.overhear(tape.through)
            loop.lend(librarian)
            loop.count_lost(lambda: writer.lost)
            for watcher in told:
                loop.watch(watcher)
            say(_ready_line(plan, transport))
            with steering(loop):
                ended = loop.run(os.getpid())
                if ended.reason == "finished":
                    loop.relay_on(plan.config.daemon.final_wait_s, say)
    finally:
        _close(trainer, transport, ended)
    if tape.problem:
        say(f"warning: the tape for `p2pgan logs replay` ends before the node: {tape.problem}")
    if part.neighbors and ended.reason == "finished" and not (log.has_met or _had_met(plan)):
        say("warning: no neighbor was ever there: the generator knows this node's images alone")
        return EXIT_ALONE
    return _status(ended, plan, say)


def _had_met(plan: NodePlan) -> bool:
    """Whether an earlier start of the node has met a peer."""
    return any(record.kind in MEETINGS for record in _earlier(plan))


def _earlier(plan: NodePlan) -> Iterator[LogRecord]:
    """The log of a node that goes on, as far as it can be read."""
    if plan.resume:
        with suppress(RecordError):
            yield from read(RunDirectory(plan.directory).node_events(plan.node))


def _transport(
    plan: NodePlan, overlay: Overlay, peers: Sequence[str], keys: Keyring | None, say: Say
) -> Transport:
    neighbors = {peer: _address(overlay, peer) for peer in peers}
    address = plan.address or _address(overlay, plan.node)
    check_exposure(address, has_keys=keys is not None, is_insecure=plan.is_insecure)
    if keys is None and plan.is_insecure:  # else a transport without keys stays closed
        places = places_of(address, may_be_open=True)
        if places.remark:
            say(f"warning: {places.remark}")
            (address,) = places.addresses
    allow_descriptors()
    station = Station(plan.node, plan.config.daemon.relays, _as_bytes(keys))
    return Transport(address, neighbors, say=say, keys=keys, station=station)


def _as_bytes(keys: Keyring | None) -> Keys | None:
    return None if keys is None else Keys(secret=keys.secret_bytes, public_of=keys.bytes_of)


def _new_address(plan: NodePlan, overlay: Overlay) -> str:
    """Where a node listens that comes back elsewhere than it began; else empty. One that has always
    listened elsewhere than the overlay says is behind a router or a proxy."""
    address = plan.address or overlay.address(plan.node)
    if not address or is_wildcard(address) or address.endswith((":*", ":0")):
        return ""
    first = next((r.body for r in _earlier(plan) if isinstance(r.body, NodeStarted)), None)
    return "" if first is None or first.address in look_up(address).addresses else address


def _librarian(plan: NodePlan, directory: RunDirectory, transport: Transport) -> Librarian:
    log, readers = directory.node_events(plan.node), plan.config.daemon.readers
    return Librarian(log, plan.node, plan.run, readers, transport.wake)


def _keys(plan: NodePlan, overlay: Overlay, say: Say) -> Keyring | None:
    """The node's keys, if it has any. What a member says of the overlay gives a newcomer none: keys
    are handed out by people."""
    folder = folder_of(plan.config.keys, RunDirectory(plan.directory).keys)
    if folder is None:
        return None
    return Keyring(folder, plan.node, overlay.public_keys if plan.newcomer is None else {}, say)


def with_secret(experiment: Experiment) -> Experiment:
    """The experiment with a seed of this start alone for what privacy rests on, if anything does.

    Everybody knows the run's seed; and noise that comes again, for other networks, hides nothing.
    """
    if not experiment.config.privacy.is_on:
        return experiment
    return replace(experiment, secret=secrets.randbits(SECRET_BITS))


def _close(trainer: Trainer, transport: Transport, ended: Ended | None) -> None:
    """Whoever insists waits neither for the training thread nor for what is still to be sent."""
    if ended is not None and ended.reason == ABORTED:
        trainer.close(0.0)
        transport.close(linger_ms=0)
    else:
        trainer.close(TRAINER_CLOSE_S)
        transport.close()


def _company(plan: NodePlan, experiment: Experiment, overlay: Overlay) -> KnownMembers:
    """Whom the node knows of when it starts."""
    shared = told_settings(experiment.config)
    address = plan.advertised or _new_address(plan, overlay)
    new = plan.newcomer
    anchors = neighbors_of(experiment, overlay, plan.node)
    if new is None:
        return KnownMembers(base=overlay, config=shared, address=address, anchors=anchors)
    return KnownMembers(
        base=new.base,
        config=shared,
        members=new.charter.members,
        address=address,
        since=new.since,
        is_new=not plan.resume,
        anchors=(*anchors, *_contacts(plan, new)),
    )


def _contacts(plan: NodePlan, new: Newcomer) -> list[str]:
    """The member that a newcomer has asked, which can be called if its neighbors cannot; the oldest
    few, if that member goes by another address."""
    alive = [row for row in new.charter.members if row.state == "alive" and row.node != plan.node]
    asked = [row for row in alive if row.address == plan.contact]
    return [row.node for row in asked or sorted(alive, key=lambda row: row.since)[:CONTACTS]]


def _seat(plan: NodePlan, experiment: Experiment, directory: RunDirectory, say: Say) -> NodePlace:
    checkpoint = directory.checkpoint(plan.node)
    resumption = None
    if _goes_on(plan, experiment):
        resumption = Resumption.newest(checkpoint, experiment.model)
        if resumption is None:
            say(f"warning: no checkpoint at {checkpoint}: the run begins anew")
        elif resumption.passed_over:
            say(f"warning: goes on from {resumption.path}: {resumption.passed_over}")
    remove_parts(checkpoint.parent)
    return NodePlace(
        node=plan.node,
        run=plan.run,
        checkpoint=checkpoint,
        boot=secrets.token_hex(8),
        resumption=resumption,
    )


def _goes_on(plan: NodePlan, experiment: Experiment) -> bool:
    """Whether the node is to go on from a checkpoint: workers of a coordinator keep none."""
    return plan.resume and (plan.node == COORDINATOR or not experiment.algorithm.has_coordinator)


def leave_process(status: int) -> NoReturn:
    """Ends the process of a node that is over, at once.

    The interpreter's usual end takes the libraries apart, which takes seconds on a busy machine;
    and it tears a training thread that an abort has left behind out of its arithmetic, of which the
    process dies by a signal instead of ending with its status.
    """
    for stream_out in (sys.stdout, sys.stderr):
        with suppress(OSError):
            stream_out.flush()
    os._exit(status)


class Log:
    """Writes the machine's records, and shows some of them to people."""

    def __init__(self, writer: RecordWriter, directory: RunDirectory, say: Say) -> None:
        self._writer, self._directory, self._say = writer, directory, say
        self._teller = Teller()
        self._saved = ""
        self._slow: SlowLinks | None = None
        self.has_met = False
        """Whether any peer has been there."""

    def __call__(self, record: Record) -> None:
        self.has_met |= record.kind in MEETINGS
        fields = dict(record.fields)
        if "path" in fields:
            fields["path"] = os.path.relpath(fields["path"], self._directory.path)
        self._write(msgspec.convert(fields, KINDS[record.kind]), record.clock)
        self._show(record.kind, fields)
        if self._slow is not None and (advice := self._slow.advice(record.kind, fields)):
            self._say(advice)

    def settle(self) -> None:
        """Hands all records that wait to the operating system."""
        try:
            self._writer.flush()
        except RecordError as error:
            self._say(f"warning: {error}")  # a full disk does not stop the training

    def begin(self, plan: NodePlan, experiment: Experiment, resumption: Resumption | None) -> None:
        """Writes the first record of this start."""
        if plan.config.membership.preset in ("auto", "lan"):
            self._slow = SlowLinks()
        if resumption is None:
            is_anew = _goes_on(plan, experiment)
            self._write(first_record(experiment, node=plan.node, is_anew=is_anew), clock=0)
        if plan.node in experiment.attackers:
            self._write(attacks(experiment.config), clock=0)
        if resumption is None:
            return
        restored = CheckpointRestored(
            path=os.path.relpath(resumption.path, self._directory.path),
            iterations=resumption.checkpoint.iterations,
        )
        self._write(restored, clock=0)

    def _write(self, body: Body, clock: int) -> None:
        try:
            self._writer.write(body, clock=clock)
        except RecordError as error:
            self._say(f"warning: {error}")

    def _show(self, kind: str, fields: Mapping[str, object]) -> None:
        match kind:
            case "checkpoint_saved":  # a coordinator saves after every round
                self._saved = f"saved {self._directory.path / str(fields['path'])}"
            case "node_stopped" if self._saved:
                self._say(self._saved)
            case "node_started" | "node_stopped":
                pass  # whoever started the node sees it
            case _:
                if line := self._teller.tell("", kind, fields):
                    self._say(line)


def undaunted(tell: Callable[[Told], None]) -> Callable[[Told], None]:
    """`tell`, whoever listens: an `OSError` of it, as of a terminal that is gone, is not ours."""

    def told(what: Told) -> None:
        with suppress(OSError):
            tell(what)

    return told


@contextmanager
def _signals(loop: NodeLoop) -> Iterator[None]:
    """SIGINT and SIGTERM stop the node in good order; SIGINT after either stops it at once."""
    stopping = False

    def on_signal(number: int, frame: FrameType | None) -> None:
        nonlocal stopping
        del frame
        interrupted = number == signal.SIGINT
        if interrupted and stopping:
            loop.wish(ev.Abort(reason=ABORTED))
        elif not stopping:
            loop.wish(ev.StopRequested(reason="interrupted" if interrupted else "terminated"))
        stopping = True

    before = {
        number: signal.signal(number, on_signal) for number in (signal.SIGINT, signal.SIGTERM)
    }
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)


def _address(overlay: Overlay, node: str) -> str:
    address = overlay.address(node)
    if address is None:
        raise ConfigError(
            expected=f"an address of node `{node}`",
            got="none",
            at=f"overlay `{overlay.name}`",
            hint=HUB_HINT
            if node == COORDINATOR
            else 'give every node an `"address": "tcp://HOST:PORT"` in the overlay file',
        )
    return address


def _ready_line(plan: NodePlan, transport: Transport) -> str:
    return (
        f"node `{plan.node}` of run `{plan.run}` listens at {transport.address} "
        f"(status: p2pgan node status --control {shell_word(str(transport.control))})"
    )


def _status(ended: Ended, plan: NodePlan, say: Say) -> int:
    at = f"node `{plan.node}` of run `{plan.run}`"
    if ended.reason == "refused":
        raise RemoteProtocolError(
            expected="a place in the run", got=ended.failure, at=at, hint=ended.hint
        )
    if isinstance(ended.error, P2PGanError):
        raise ended.error
    if ended.error is not None:
        say("".join(traceback.format_exception(ended.error)).rstrip())
        raise P2PGanError(
            expected="work without a fault", got=f"`{ended.failure}`", at=at, hint="see above"
        )
    if ended.failure:  # nothing broke here; the others are gone
        raise TransportError(
            expected="a run that goes on", got=ended.failure, at=at, hint=ended.hint
        )
    return EXIT_INTERRUPTED if ended.reason == ABORTED else EXIT_DONE

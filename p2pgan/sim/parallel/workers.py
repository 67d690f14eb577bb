"""Worker processes that train the nodes of a simulation on the cores of one machine.

Each worker is a fork with one thread and a cohort of consecutive nodes. The networks, their moving
averages and the exchanged Adam moments are in shared memory, where the parent mixes and scores
them. The other optimizer state, the samplers and the random streams stay in the workers.

Forking is safe for the same reason as in data loaders: a worker uses no lock or file of its parent.
On macOS and Windows one process trains.
"""

import atexit
import mmap
import multiprocessing
import signal
import threading
import warnings
from collections.abc import Collection, Mapping, Sequence
from multiprocessing.connection import Connection, wait
from typing import Final

import msgspec
import numpy as np
import torch
from torch import Tensor

from p2pgan.errors import ConfigError, RankLostError, out_of_memory
from p2pgan.gan.checkpoint import Memory
from p2pgan.gan.cohort import Cohort, RowViews
from p2pgan.gan.hardware import even, workers
from p2pgan.gan.layers import Layer
from p2pgan.gan.losses import loss
from p2pgan.gan.tasks import Losses
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.system.children import may_fork
from p2pgan.system.signals import ENDING
from p2pgan.temporary import exit_at_once
from p2pgan.types import NETS, Net

DONE: Final = b"\0"
FAILED: Final = b"\1"
REFUSED: Final = b"\2"
"""First byte of a worker's answer. It precedes the result, the text of a failure, or the fields of
an error in a user's code."""

REMEMBER: Final = -1
RECALL: Final = -2
FORGET: Final[Mapping[int, Net]] = {-3: "G", -4: "D"}
REPLAY: Final = -5
PACK: Final = -6
TAKE: Final = -7
STATE: Final = -8
RESTORE: Final = -9
ALIGN: Final = -10
"""The codes of orders other than training. A training order is its positive number of iterations.
An order's argument follows as a second message.
"""


def trainees(plan: LoadedPlan, nodes: Sequence[str]) -> Cohort | WorkerPool:
    """Returns the object that trains the networks of `nodes`.

    That is a `Cohort`, which trains them in this process, or a `WorkerPool` if several processes
    are faster.
    """
    count = workers(plan.model, len(nodes), plan.machine)
    layers = (layer for net in plan.model.networks.values() for layer in net.layers)
    needs_autograd = loss(plan.config.train.loss).needs_autograd or any(
        type(layer).vjp is Layer.vjp for layer in layers
    )
    # Autograd then refuses to run in a fork.
    if needs_autograd and torch.accelerator.device_count():
        count = 1
    if count == 1 or not may_fork():
        return plan.cohort(nodes)
    return WorkerPool(plan, nodes, count)


class WorkerPool:
    """Trains simulated nodes in `count` forked processes, with the same methods as `Cohort`.

    The methods raise `RankLostError` if a process fails or dies. Any exception, including
    `KeyboardInterrupt`, ends all these processes.
    """

    def __init__(self, plan: LoadedPlan, nodes: Sequence[str], count: int) -> None:
        rows = _shared(plan.initial_rows(1), len(nodes))
        parts = RowViews.of(plan.model, plan.config.train, rows)
        self.vectors, self.exchanged, self.scored, self.corrections, self.anchors = parts
        self._workers: list[multiprocessing.process.BaseProcess] = []
        self._channels: list[Connection] = []
        atexit.register(self.close)  # `multiprocessing` would send SIGTERM and wait forever
        self._ranges = even(len(nodes), count)
        for owned in self._ranges:
            own = {net: matrix[owned.start : owned.stop] for net, matrix in rows.items()}
            self._start(plan, [nodes[index] for index in owned], own)

    def train(self, iterations: int, nodes: Collection[int] | None = None) -> Losses:
        assert iterations >= 1
        return self._everywhere(iterations, nodes)

    def forget(self, nodes: Collection[int] | None = None, nets: Collection[Net] = NETS) -> None:
        for order, net in FORGET.items():
            if net in nets:
                self._everywhere(order, nodes)

    def align(self, node: int, played: int, length: int | None = None) -> None:
        self._at(node, ALIGN, msgspec.msgpack.encode((played, length)))

    def replay(self, nodes: Collection[int]) -> None:
        self._everywhere(REPLAY, nodes)

    def pack(self, node: int, round_: int) -> bytes:
        return self._at(node, PACK, msgspec.msgpack.encode(round_))

    def take(self, node: int, images: bytes) -> None:
        self._at(node, TAKE, images)

    def remember(self, node: int) -> Memory:
        return msgspec.msgpack.decode(self._at(node, REMEMBER), type=Memory)

    def recall(self, node: int, memory: Memory) -> None:
        self._at(node, RECALL, msgspec.msgpack.encode(memory))

    def state(self, node: int) -> bytes:
        return self._at(node, STATE)

    def restore(self, node: int, state: bytes) -> None:
        self._at(node, RESTORE, state)

    def _at(self, node: int, order: int, *more: bytes) -> bytes:
        """Sends the command code `order` to the process that trains `node`, and returns its reply.

        `more` holds the command's argument, if it has one.
        """
        index = next(i for i, owned in enumerate(self._ranges) if node in owned)
        try:
            self._order(index, order, [node - self._ranges[index].start])
            for part in more:
                self._channels[index].send_bytes(part)
            return self._receive(index)
        except BaseException:
            self.close()
            raise

    def _everywhere(self, iterations: int, nodes: Collection[int] | None) -> Losses:
        wanted = range(self._ranges[-1].stop) if nodes is None else frozenset(nodes)
        try:
            for index, owned in enumerate(self._ranges):
                trained = [place for place, node in enumerate(owned) if node in wanted]
                self._order(index, iterations, trained)
            return Losses.joined(self._answers())
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        """Kills the workers."""
        for worker, channel in zip(self._workers, self._channels, strict=True):
            worker.kill()
            worker.join()
            channel.close()
        self._workers, self._channels = [], []
        atexit.unregister(self.close)

    def _start(self, plan: LoadedPlan, nodes: Sequence[str], rows: dict[Net, Tensor]) -> None:
        context = multiprocessing.get_context("fork")
        ours, theirs = context.Pipe()
        arguments = (plan, nodes, rows, theirs, [*self._channels, ours])
        worker = context.Process(target=_work, args=arguments, name="p2pgan-worker", daemon=True)
        with warnings.catch_warnings():
            # Python warns about forking with threads; the module docstring says why it is safe.
            warnings.simplefilter("ignore", DeprecationWarning)
            worker.start()
        theirs.close()
        self._workers.append(worker)
        self._channels.append(ours)

    def _order(self, index: int, iterations: int, trained: Sequence[int]) -> None:
        try:
            self._channels[index].send_bytes(np.array([iterations, *trained], np.int64).tobytes())
        except BrokenPipeError:
            raise self._lost(index, "") from None

    def _answers(self) -> list[Losses]:
        """Waits for every worker process's training losses, and returns them in worker order.

        Replies are read as they arrive, so that a dead process is noticed at once.
        """
        answers: dict[Connection, Losses] = {}
        while waiting := [channel for channel in self._channels if channel not in answers]:
            for ready in wait(waiting):
                assert isinstance(ready, Connection)
                answers[ready] = self._answer(self._channels.index(ready))
        return [answers[channel] for channel in self._channels]

    def _answer(self, index: int) -> Losses:
        d, g = np.frombuffer(self._receive(index), np.float32).reshape(2, -1)
        return Losses(d=d, g=g)

    def _receive(self, index: int) -> bytes:
        """Returns the next reply of worker process `index`, or raises the error that it reports."""
        try:
            answer = self._channels[index].recv_bytes()
        except EOFError, ConnectionResetError:
            raise self._lost(index, "") from None
        if answer[:1] == REFUSED:
            raise ConfigError(**msgspec.msgpack.decode(answer[1:], type=dict[str, str]))
        if answer[:1] == FAILED:
            raise self._lost(index, answer[1:].decode())
        return answer[1:]

    def _lost(self, index: int, reason: str) -> RankLostError:
        self._workers[index].join(timeout=1)
        status = self._workers[index].exitcode
        end = signal.Signals(-status).name if status and status < 0 else f"status {status}"
        return RankLostError(
            message=f"a worker process has failed: {reason or f'it ended with {end}'}",
            at=f"worker {index}",
            hint="check whether memory ran out, or train in one process with `engine.threads=1`",
        )


def _shared(initial: dict[Net, Tensor], nodes: int) -> dict[Net, Tensor]:
    """Copies each network's `initial` weights into a matrix with a row for each of the `nodes`.

    The matrices are in memory that is shared with processes forked later.
    """
    matrices: dict[Net, Tensor] = {}
    for net in NETS:
        (row_P,) = initial[net]
        memory = mmap.mmap(-1, nodes * len(row_P) * row_P.element_size())
        values = np.frombuffer(memory, np.float32).reshape(nodes, len(row_P))
        matrices[net] = torch.from_numpy(values)
        matrices[net][:] = row_P
    return matrices


def _work(
    plan: LoadedPlan,
    nodes: Sequence[str],
    rows: dict[Net, Tensor],
    channel: Connection,
    parents: Sequence[Connection],
) -> None:
    """Runs a worker process: executes commands from `channel` until the parent process ends.

    The worker trains `nodes`, whose weights are the shared-memory matrices `rows`. `parents` holds
    the parent's pipe ends, which the fork has inherited and must close.
    """
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the parent handles Ctrl-C
    for number in ENDING:  # terminals, Slurm and systemd send them to every process
        signal.signal(number, signal.SIG_IGN)
    for other in parents:  # otherwise the pipe would stay open after the parent ends
        other.close()
    threading.Thread(target=_end_with_parent, daemon=True).start()
    try:
        torch.set_num_threads(1)
        cohort = plan.cohort(nodes, threads=1, rows=rows)
        while True:
            iterations, *trained = np.frombuffer(channel.recv_bytes(), np.int64).tolist()
            channel.send_bytes(DONE + _obey(cohort, iterations, trained, channel))
    except EOFError, BrokenPipeError, ConnectionResetError:
        return
    except ConfigError as error:
        channel.send_bytes(REFUSED + msgspec.msgpack.encode(error.fields))
    # Every failure must reach the parent, which would otherwise see only an exit status.
    except BaseException as error:  # noqa: BLE001
        if (worded := out_of_memory(error)) is not None:
            channel.send_bytes(REFUSED + msgspec.msgpack.encode(worded.fields))
        else:
            channel.send_bytes(FAILED + f"{type(error).__name__}: {error}".encode())


def _obey(cohort: Cohort, order: int, nodes: Sequence[int], channel: Connection) -> bytes:
    """Executes one of the parent process's commands on `nodes`, and returns the encoded reply.

    A positive `order` is a number of iterations to train. A negative one is a code such as `STATE`,
    whose argument, if any, is read from `channel`.
    """
    if order == REMEMBER:
        return msgspec.msgpack.encode(cohort.remember(nodes[0]))
    if order == RECALL:
        cohort.recall(nodes[0], msgspec.msgpack.decode(channel.recv_bytes(), type=Memory))
        return b""
    if order == ALIGN:
        cohort.align(nodes[0], *msgspec.msgpack.decode(channel.recv_bytes()))
        return b""
    if order == STATE:
        return cohort.state(nodes[0])
    if order == PACK:
        return cohort.pack(nodes[0], msgspec.msgpack.decode(channel.recv_bytes(), type=int))
    if order == TAKE:
        cohort.take(nodes[0], channel.recv_bytes())
        return b""
    losses = Losses.missing(len(cohort.scored))
    if order == RESTORE:
        cohort.restore(nodes[0], channel.recv_bytes())
    elif order == REPLAY:
        cohort.replay(nodes)
    elif order in FORGET:
        cohort.forget(nodes, [FORGET[order]])
    else:
        losses = cohort.train(order, nodes)
    return losses.d.tobytes() + losses.g.tobytes()


def _end_with_parent() -> None:
    """Ends the worker when its parent dies; runs in a thread of its own."""
    parent = multiprocessing.parent_process()
    assert parent is not None
    parent.join()
    exit_at_once(1)

"""The processes (ranks) of one run, and their link over `torch.distributed`.

A link has two operations: a sum over all ranks, and vectors sent between some. Sums travel by gloo;
vectors by NCCL where every rank has its own GPU, else by gloo. A run in one process uses the same
code over `Alone`.
"""

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import timedelta
from typing import Protocol, TypeVar

import msgspec
import torch
from torch import Tensor, distributed

from p2pgan.errors import ConfigError, P2PGanError, RankLostError

T = TypeVar("T")


class RankLink(Protocol):
    """Communication between the processes (ranks) of a simulation.

    Every process must call the same operations in the same order.
    """

    rank: int
    """This process, from 0."""
    count: int
    """Number of ranks, this one included."""

    def add(self, values: Tensor) -> Tensor:
        """Returns the sum of a float64 tensor over all ranks (all-reduce).

        Raises:
            RankLostError: if a rank has ended or timed out. `swap` raises it too.
        """

    def swap(self, outgoing: Mapping[int, Tensor], incoming: Mapping[int, int]) -> list[Tensor]:
        """Sends vectors to some ranks and receives vectors from others.

        Args:
            outgoing: a non-empty float32 tensor of any shape for each receiving rank.
            incoming: the number of values that each sending rank sends.
        Returns:
            The received vectors, flat float32 on any device, in the order of `incoming`.
        """


class Alone:
    """A `RankLink` for a simulation with a single process, which has nobody to communicate with."""

    rank = 0
    count = 1

    def add(self, values: Tensor) -> Tensor:
        return values

    def swap(self, outgoing: Mapping[int, Tensor], incoming: Mapping[int, int]) -> list[Tensor]:
        assert not outgoing
        assert not incoming
        return []


class Ranks:
    """Lets the processes (ranks) of a simulation agree on decisions and share text and errors."""

    def __init__(self, link: RankLink) -> None:
        self.link = link

    @property
    def is_first(self) -> bool:
        """Whether this is process 0, which writes the run's log and files."""
        return self.link.rank == 0

    @property
    def is_alone(self) -> bool:
        return self.link.count == 1

    def agree(self, wanted: bool) -> bool:
        """Returns whether `wanted` is true at any rank. This is also a barrier."""
        return bool(self.link.add(torch.tensor([float(wanted)], dtype=torch.float64)))

    def everywhere(self, action: Callable[[], T]) -> T:
        """Runs an action at every rank.

        Raises:
            P2PGanError: at every rank, the error of the lowest rank that failed.
        """
        result, failure = None, None
        try:
            result = action()
        except P2PGanError as error:
            failure = error
        texts = self.texts("" if failure is None else _written(failure))
        failed = [rank for rank, text in enumerate(texts) if text]
        if failed and (failure is None or failed[0] != self.link.rank):
            raise _read(texts[failed[0]], failed[0])
        if failure is not None:
            raise failure
        return result  # type: ignore[return-value]

    def from_first(self, action: Callable[[], str]) -> str:
        """Runs an action at the first rank, and returns its result at every rank.

        Raises:
            P2PGanError: at every rank, if the action fails.
        """
        return self.texts(self.everywhere(action if self.is_first else str))[0]

    def check_same(self, text: str) -> None:
        """Checks that all ranks pass the same text, so that they run the same experiment.

        Raises:
            ConfigError: at every rank, if their texts are not all the same.
        """
        texts = self.texts(text)
        others = [str(rank) for rank, other in enumerate(texts) if other != texts[0]]
        if others:
            raise ConfigError(
                message="the settings, overlay, data or device type differ between rank 0 and "
                f"rank {', '.join(others)}",
                at=f"the {self.link.count} processes of the run",
                hint="give every process the same options and files",
            )

    def texts(self, own: str) -> list[str]:
        """All-gathers strings: returns every process's `own` string, in rank order.

        The strings are short and rare, so they are simply sent through an all-reduce.
        """
        data, me, count = own.encode(), self.link.rank, self.link.count
        sizes_R = torch.zeros(count, dtype=torch.float64)
        sizes_R[me] = len(data)
        sizes = [int(size) for size in self.link.add(sizes_R)]
        letters_RL = torch.zeros(count, max(sizes), dtype=torch.float64)
        letters_RL[me, : len(data)] = torch.tensor(list(data), dtype=torch.float64)
        if max(sizes):
            letters_RL = self.link.add(letters_RL)
        return [
            bytes(int(letter) for letter in letters_L[:size]).decode()
            for letters_L, size in zip(letters_RL, sizes, strict=True)
        ]


def _written(error: P2PGanError) -> str:
    return msgspec.json.encode(error.fields).decode()


def _read(text: str, rank: int) -> P2PGanError:
    error = P2PGanError(**msgspec.json.decode(text, type=dict[str, str]))
    return error.changed(at=f"rank {rank}: {error.at}")


GOT_LETTERS_MAX = 200
"""Characters that are quoted of an unknown error from torch."""

NCCL_HINT = "set `NCCL_DEBUG=INFO` to see the cause, and check `NCCL_SOCKET_IFNAME`"


@dataclass(frozen=True, kw_only=True)
class Place:
    """This process's rank in a multi-process simulation, and the rendezvous address."""

    rank: int
    """This process, from 0."""
    count: int
    """Processes of the run."""
    local_rank: int
    """The index of this process on its machine, from 0. It selects the GPU."""
    local_count: int
    """Processes of the run on this machine."""
    meeting: str = "env://"
    """The `init_method` of `torch.distributed`: `env://`, `file://PATH` or `tcp://…`."""


class Processes:
    """Communication between a simulation's processes through `torch.distributed`.

    The default process group must already be initialized, with the gloo backend.
    """

    def __init__(
        self,
        place: Place,
        carrier: torch.device,
        timeout_s: float,
        group: "distributed.ProcessGroup | None" = None,
    ) -> None:
        """Takes this process's rank (`place`) and the device on which tensors are sent (`carrier`).

        Point-to-point transfers use the NCCL process `group` if one is given, and gloo otherwise.
        """
        self.rank, self.count, self._place = place.rank, place.count, place
        self._carrier, self._timeout_s, self._group = carrier, timeout_s, group

    def add(self, values: Tensor) -> Tensor:
        summed = values.to("cpu", copy=True, memory_format=torch.contiguous_format)
        with self._reporting_loss():
            distributed.all_reduce(summed)
        return summed.to(values.device)

    def swap(self, outgoing: Mapping[int, Tensor], incoming: Mapping[int, int]) -> list[Tensor]:
        sent = {rank: vectors.contiguous().to(self._carrier) for rank, vectors in outgoing.items()}
        received = {
            rank: torch.empty(size, dtype=torch.float32, device=self._carrier)
            for rank, size in incoming.items()
        }
        operations = [
            distributed.P2POp(distributed.isend, sent[to], to, self._group) for to in sent
        ]
        operations += [
            distributed.P2POp(distributed.irecv, received[of], of, self._group) for of in received
        ]
        with self._reporting_loss():
            if operations:
                for work in distributed.batch_isend_irecv(operations):
                    self._wait(work)
        return list(received.values())

    def over_nccl(self, gpu: torch.device) -> "Processes":
        """Returns a copy that sends tensors from `gpu` over NCCL. Every process must call this."""
        limit = timedelta(seconds=self._timeout_s)
        with self._reporting_loss(NCCL_HINT):
            group = distributed.new_group(backend="nccl", timeout=limit)
            first = torch.zeros(1, device=gpu)  # NCCL needs all ranks in a group's first call
            self._wait(distributed.all_reduce(first, group=group, async_op=True))
        return Processes(self._place, gpu, self._timeout_s, group)

    def _wait(self, work: "distributed.Work") -> None:
        """Waits for a `torch.distributed` operation to finish, at most for the configured timeout.

        Without a timeout NCCL would return at once, and a dead process would be noticed only later.
        """
        work.wait(timedelta(seconds=self._timeout_s))

    @contextmanager
    def _reporting_loss(self, hint: str = "") -> Iterator[None]:
        try:
            yield
        except RuntimeError as error:
            raise RankLostError(
                message=f"lost contact with one of the {self.count} processes: "
                f"{_cause(error, self._timeout_s)}",
                at=f"rank {self.rank}",
                hint=hint,
            ) from None


@contextmanager
def joined(place: Place | None, device: str, timeout_s: float) -> Iterator[Ranks]:
    """Joins the `torch.distributed` process group, and yields a `Ranks` to communicate through.

    Args:
        place: this process's position; `None` for a run in one process.
        device: the configured device; `cpu` uses no GPU. Otherwise a machine's GPUs are distributed
            over its processes, and each one's becomes torch's current device.
        timeout_s: how long to wait for others, here and later.
    Raises:
        RankLostError: if not all processes connect in time.
    """
    if place is None:
        yield Ranks(Alone())
        return
    gpu = None
    if device not in ("cpu", "mps") and torch.cuda.is_available():
        number = int(device.partition(":")[2] or place.local_rank)
        gpu = torch.device("cuda", number % torch.cuda.device_count())
        torch.cuda.set_device(gpu)
    try:
        distributed.init_process_group(
            "gloo",  # the same at every rank, whatever its machine has
            init_method=place.meeting,
            rank=place.rank,
            world_size=place.count,
            timeout=timedelta(seconds=timeout_s),
        )
    except (RuntimeError, ValueError) as error:
        raise RankLostError(
            message=f"the {place.count} processes could not connect: {_cause(error, timeout_s)}",
            at=f"rank {place.rank}",
            hint="start every process with the same master address, reachable from all machines",
        ) from None
    try:
        yield Ranks(_link(place, gpu, timeout_s))
    finally:
        distributed.destroy_process_group()


def _link(place: Place, gpu: torch.device | None, timeout_s: float) -> Processes:
    """Connects the processes through NCCL if each has it and a GPU of its own, or else through
    gloo.

    GPUs are told apart by their UUIDs: launchers may show each process its own as number 0, or
    start several groups of processes on one machine.
    """
    link = Processes(place, torch.device("cpu"), timeout_s)
    has_nccl = gpu is not None and distributed.is_nccl_available()
    gpus = Ranks(link).texts(str(torch.cuda.get_device_properties(gpu).uuid) if has_nccl else "")
    if gpu is None or "" in gpus or len(set(gpus)) < place.count:
        return link
    return link.over_nccl(gpu)


def _cause(error: Exception, timeout_s: float) -> str:
    """Describes a failure in plain words, since torch's own messages name its source files."""
    text = str(error)
    if "closed by peer" in text or "reset by peer" in text.lower():
        return "another process has closed the connection"
    if "timed out" in text.lower() or "timeout" in text.lower():
        return f"no answer for {timeout_s:g} s"
    return f"`{(text.splitlines() or [type(error).__name__])[0][:GOT_LETTERS_MAX]}`"

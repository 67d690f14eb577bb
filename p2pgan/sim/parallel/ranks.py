"""The processes (ranks) of one run, and their collective operations over `torch.distributed`.

A link has two operations: a sum over all ranks, and vectors sent between some. Sums travel by gloo;
vectors by NCCL where every rank has its own GPU, else by gloo. A run in one process uses the same
code over `Alone`.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import timedelta
from functools import partial
from itertools import pairwise
from typing import Protocol

import msgspec
import numpy as np
import torch
from scipy.sparse import csr_array
from torch import Tensor, distributed

from p2pgan.devices import beside_float64
from p2pgan.errors import ConfigError, P2PGanError, RankLostError
from p2pgan.mixing import averaging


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

    def everywhere[T](self, action: Callable[[], T]) -> T:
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
        """Checks that all ranks pass the same text, so that they run the same plan.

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
        group: distributed.ProcessGroup | None = None,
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

    def over_nccl(self, gpu: torch.device) -> Processes:
        """Returns a copy that sends tensors from `gpu` over NCCL. Every process must call this."""
        limit = timedelta(seconds=self._timeout_s)
        with self._reporting_loss(NCCL_HINT):
            group = distributed.new_group(backend="nccl", timeout=limit)
            first = torch.zeros(1, device=gpu)  # NCCL needs all ranks in a group's first call
            self._wait(distributed.all_reduce(first, group=group, async_op=True))
        return Processes(self._place, gpu, self._timeout_s, group)

    def _wait(self, work: distributed.Work) -> None:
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


# Collective operations on the nodes of all ranks: mix, fetch, gather and collect.
#
# Every rank owns a contiguous range of node indices. All ranks prepare the same plan and draw
# the same arrivals, so each knows which vectors the others need.
#
# Shape letters: N nodes, O nodes of one rank, P parameters, C some of these, U distinct rows of `W`
# that a rank's nodes have, K distinct parts of such rows at one rank.


VALUES_AT_ONCE = 2**26
"""Values that a rank mixes at a time (256 MiB), which bounds the temporary copy."""


class RankNodes:
    """Divides the simulated nodes among processes (ranks), and moves their data between them."""

    def __init__(self, ranks: Ranks, nodes: int) -> None:
        """Assigns each process a contiguous range of the `nodes`, as evenly as possible.

        Raises:
            ConfigError: if there are more ranks than nodes.
        """
        count = ranks.link.count
        if count > nodes:
            raise ConfigError(
                message=f"there are more processes ({count}) than nodes ({nodes})",
                at="the processes of the run",
                hint="start fewer processes, or raise `--nodes`",
            )
        bounds = [rank * nodes // count for rank in range(count + 1)]
        self.nodes = nodes
        self.ranges = [range(*ends) for ends in pairwise(bounds)]
        """Node indices of every rank."""
        self.own = self.ranges[ranks.link.rank]
        """Node indices of this rank."""
        self._ranks, self._link = ranks, ranks.link

    @torch.no_grad()
    def mix(self, w: averaging.MixingMatrix, vectors_OP: Tensor) -> None:
        """Averages networks across processes in place, by the mixing matrix `W`: `X <- W X`.

        `X` has one node's flattened weights (vector) per row, and each process (rank) holds its own
        nodes' rows.

        A rank sends another rank the weighted sums of its own vectors that the other's rows need,
        and sends equal sums only once. So a coordinator's mean costs one vector per pair of ranks,
        and gossip costs one per arrival that crosses ranks. Sums are added in rank order, so that
        nodes with equal rows get equal vectors on any rank. A diverged node affects only the nodes
        that receive its vector.

        Args:
            w: `W` of all nodes, the same at every rank.
            vectors_OP: this rank's vectors, float32, on any device.
        """
        if self._ranks.is_alone:
            averaging.mix(w, vectors_OP)
            return
        needs = [_rows_of(w, owned) for owned in self.ranges]
        mine = needs[self._link.rank]
        to_send = {rank: PartialSums.of(need.w_MN, self.own) for rank, need in enumerate(needs)}
        to_receive = {
            rank: PartialSums.of(mine.w_MN, owned) for rank, owned in enumerate(self.ranges)
        }
        to_send.pop(self._link.rank)
        most = max(len(owned) for owned in self.ranges)
        for columns_OC in torch.split(vectors_OP, max(1, VALUES_AT_ONCE // most), dim=1):
            mixed_UC = self._mixed(to_send, to_receive, columns_OC)
            columns_OC.copy_(mixed_UC[mine.row_of_N])

    def _mixed(
        self, given: dict[int, PartialSums], taken: dict[int, PartialSums], vectors_OC: Tensor
    ) -> Tensor:
        """Exchanges partial weighted sums with the other processes, and adds them up.

        `given` describes the sums to send and `taken` the sums needed here, both by process number.
        `vectors_OC` holds some columns of the local nodes' weights. Returns those columns of the
        averaged weights, with one row per distinct local row of the mixing matrix.
        """
        width = vectors_OC.shape[1]
        outgoing = {
            rank: averaging.weighted_sums(part.sums.w_MN, vectors_OC)
            for rank, part in given.items()
            if part.count
        }
        incoming = {
            rank: part.count * width
            for rank, part in taken.items()
            if part.count and rank != self._link.rank
        }
        arrived = dict(zip(incoming, self._link.swap(outgoing, incoming), strict=True))
        mixed_UC = vectors_OC.new_zeros(taken[0].total, width)
        for rank, part in taken.items():
            if rank in arrived:
                part.add_to(mixed_UC, arrived[rank].view(part.count, width).to(vectors_OC))
            elif part.count:
                part.add_to(mixed_UC, averaging.weighted_sums(part.sums.w_MN, vectors_OC))
        return mixed_UC

    def distances_from_mean(self, vectors_OP: Tensor) -> np.ndarray:
        """Returns the distance of every node's weights from the mean over all nodes, as float64.

        Each process passes its own nodes' rows, and gets the distances of all nodes.
        """
        if self._ranks.is_alone:
            return averaging.distances_from_mean(vectors_OP)
        vectors_OP = beside_float64(vectors_OP)
        sum_P = self._link.add(vectors_OP.sum(0, dtype=torch.float64).cpu())
        mean_P = (sum_P / self.nodes).to(vectors_OP.device)
        squares_O = torch.stack([(row_P - mean_P).square().sum() for row_P in vectors_OP])
        return self.gather(squares_O.sqrt().cpu().numpy()[:, None])[:, 0]

    def fetch(self, sources_N: Sequence[int], vectors_OP: Tensor) -> Sequence[Tensor]:
        """Returns, for each node `i` of this process, the weights of node `sources_N[i]`.

        The source may be in another process. Each process passes its own nodes' rows as
        `vectors_OP`. Do not modify the results.
        """
        if self._ranks.is_alone:
            return [vectors_OP[source] for source in sources_N]
        copied_OP = vectors_OP.clone()
        self.mix(averaging.copying_rows(sources_N), copied_OP)
        return list(copied_OP)

    def rows(self, nodes: Sequence[int], vectors_OP: Tensor) -> Sequence[Tensor]:
        """Returns the weights of the given `nodes`, whichever process holds them.

        Every process must pass the same `nodes`, and its own nodes' rows as `vectors_OP`. Do not
        modify the results.
        """
        if self._ranks.is_alone:
            return [vectors_OP[node] for node in nodes]
        return [self._row(node, vectors_OP) for node in nodes]

    def _row(self, node: int, vectors_OP: Tensor) -> Tensor:
        """Broadcasts one node's weights to all processes, by an all-reduce where others add 0."""
        row_P = torch.zeros(vectors_OP.shape[1], dtype=torch.float64)
        if node in self.own:
            row_P.copy_(vectors_OP[node - self.own.start])
        return self._link.add(row_P).to(vectors_OP)

    def anywhere(self, holds: bool) -> bool:
        """Returns whether `holds` is true at any rank."""
        return self._ranks.agree(holds)

    def gather(self, values_OK: np.ndarray) -> np.ndarray:
        """Concatenates every process's per-node rows into a float64 array that all get."""
        values_NK = torch.zeros(self.nodes, values_OK.shape[1], dtype=torch.float64)
        values_NK[self.own.start : self.own.stop] = torch.from_numpy(values_OK)
        return self._link.add(values_NK).numpy()

    def collect[Name](
        self, vectors: Mapping[Name, Tensor]
    ) -> Iterator[tuple[int, dict[Name, Tensor]]]:
        """Sends every node's weights to process 0, which yields them with the node's index.

        `vectors` holds named matrices with one row per local node. Other processes yield nothing,
        and do not return until process 0 has received everything. Process 0 holds only one remote
        node at a time.
        """
        for rank, owned in enumerate(self.ranges):
            for place, node in enumerate(owned):
                if self._ranks.is_first:
                    yield node, self._node_of(rank, place, vectors)
                elif rank == self._link.rank:
                    for matrix_OP in vectors.values():
                        self._link.swap({0: matrix_OP[place]}, {})
        self._ranks.agree(False)

    def collect_bytes(self, own: Iterable[bytes]) -> Iterator[tuple[str, bytes]]:
        """Sends every process's byte strings (`own`, none of them empty) to process 0.

        Process 0 yields each with a name of the form `RANK/NUMBER`. The others yield nothing.
        """
        if self._ranks.is_first:
            for rank in range(self._link.count):
                pieces = iter(partial(self._receive, rank), b"") if rank else own
                yield from ((f"{rank}/{number}", piece) for number, piece in enumerate(pieces))
        else:
            for piece in own:
                self._send(piece)
            self._send(b"")
        self._ranks.agree(False)

    def _send(self, data: bytes) -> None:
        """Sends `data` to process 0 as two float32 tensors: its length, then the padded bytes."""
        for words in (len(data).to_bytes(8), data + bytes(4 - len(data) % 4)):
            self._link.swap({0: torch.frombuffer(bytearray(words), dtype=torch.float32)}, {})

    def _receive(self, rank: int) -> bytes:
        def words(count: int) -> bytes:
            return self._link.swap({}, {rank: count})[0].cpu().numpy().tobytes()

        size = int.from_bytes(words(2))
        return words(size // 4 + 1)[:size]

    def _node_of[Name](
        self, rank: int, place: int, vectors: Mapping[Name, Tensor]
    ) -> dict[Name, Tensor]:
        if rank == self._link.rank:
            return {net: matrix_OP[place] for net, matrix_OP in vectors.items()}
        return {
            net: self._link.swap({}, {rank: matrix_OP.shape[1]})[0].to(matrix_OP.device)
            for net, matrix_OP in vectors.items()
        }


def _rows_of(w: averaging.MixingMatrix, owned: range) -> averaging.MixingMatrix:
    """Returns the rows of the mixing matrix `w` for the nodes in the range `owned`."""
    used, row_of_O = np.unique(w.row_of_N[owned.start : owned.stop], return_inverse=True)
    return averaging.MixingMatrix(w.w_MN[used], row_of_O.ravel())


@dataclass(frozen=True)
class PartialSums:
    """The part of a distributed matrix product `W X` that one process can compute.

    `W` is the mixing matrix and `X` has one node's weights per row. A process holds only some rows
    of `X`, so it contributes partial sums to the rows of the result.
    """

    total: int
    """U, the number of rows."""
    rows: np.ndarray
    """The rows to which the rank contributes."""
    sums: averaging.MixingMatrix
    """The weights of its vectors in these rows, without duplicates."""

    @classmethod
    def of(cls, w_UN: csr_array, share: range) -> PartialSums:
        """Returns what the nodes in the range `share` contribute to the matrix rows `w_UN`."""
        w_UO = w_UN[:, share.start : share.stop]
        rows = np.flatnonzero(np.diff(w_UO.indptr))
        return cls(w_UO.shape[0], rows, averaging.unique_rows(w_UO[rows]))

    @property
    def count(self) -> int:
        """The number of distinct partial sums; equal ones are computed and sent only once."""
        return int(self.sums.w_MN.shape[0])

    def add_to(self, mixed_UC: Tensor, sums_KC: Tensor) -> None:
        mixed_UC[self.rows] += sums_KC[self.sums.row_of_N]

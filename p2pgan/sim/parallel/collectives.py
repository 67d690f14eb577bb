"""Collective operations on the nodes of all ranks: mix, fetch, gather and collect.

Every rank owns a contiguous range of node indices. All ranks prepare the same experiment and draw
the same arrivals, so each knows which vectors the others need.

Shape letters: N nodes, O nodes of one rank, P parameters, C some of these, U distinct rows of `W`
that a rank's nodes have, K distinct parts of such rows at one rank.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import pairwise
from typing import TypeVar

import numpy as np
import torch
from scipy.sparse import csr_array
from torch import Tensor

from p2pgan.devices import beside_float64
from p2pgan.errors import ConfigError
from p2pgan.mixing import averaging
from p2pgan.sim.parallel.ranks import Ranks

Name = TypeVar("Name")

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
    def mix(self, w: averaging.Rows, vectors_OP: Tensor) -> None:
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
        self, given: dict[int, "PartialSums"], taken: dict[int, "PartialSums"], vectors_OC: Tensor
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

    def collect(self, vectors: Mapping[Name, Tensor]) -> Iterator[tuple[int, dict[Name, Tensor]]]:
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

    def _node_of(self, rank: int, place: int, vectors: Mapping[Name, Tensor]) -> dict[Name, Tensor]:
        if rank == self._link.rank:
            return {net: matrix_OP[place] for net, matrix_OP in vectors.items()}
        return {
            net: self._link.swap({}, {rank: matrix_OP.shape[1]})[0].to(matrix_OP.device)
            for net, matrix_OP in vectors.items()
        }


def _rows_of(w: averaging.Rows, owned: range) -> averaging.Rows:
    """Returns the rows of the mixing matrix `w` for the nodes in the range `owned`."""
    used, row_of_O = np.unique(w.row_of_N[owned.start : owned.stop], return_inverse=True)
    return averaging.Rows(w.w_MN[used], row_of_O.ravel())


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
    sums: averaging.Rows
    """The weights of its vectors in these rows, without duplicates."""

    @classmethod
    def of(cls, w_UN: csr_array, share: range) -> "PartialSums":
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

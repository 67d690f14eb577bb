"""Replays the logged exchanges on probe vectors in place of networks.

Mixing is linear and the log has every weight, so any vectors can be mixed as the networks were.
Unit vectors yield the mixing matrix itself.

A vector carries its sender's state at the time of sending. A round is train, send, mix. A restarted
node returns to its checkpoint. In lockstep all nodes send at one instant, which the record order
does not show.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Final, Literal, NamedTuple

import numpy as np
import numpy.typing as npt

from p2pgan.files import natural
from p2pgan.record import schema
from p2pgan.record.schema import Record
from p2pgan.types import COORDINATOR, Net

Vector = npt.NDArray[np.float64]
"""A probe vector. It is shared, so it is never modified. Missing trailing values count as zeros."""

NOT_MIXED: Final = frozenset({"judge", "adopt", "result", "move"})
"""Purposes that are ignored: they belong to the last step or to MD-GAN."""

PAIRS: Final = frozenset({"pair", "answer"})
"""Purposes mixed by difference, so the sender must remember what it sent."""

_UNANSWERED_MAX: Final = 4
"""A paired node has fewer transfers open than this."""

CHECKPOINTS: Final = 2
"""Checkpoints that a node can resume from: the newest and the one before."""


@dataclass(slots=True)
class NodeProbe:
    """One node's state in a replay of the log, with a small array standing in for its weights."""

    now: Vector
    before: Vector
    """The vector before the current or latest mixture."""
    mixed: int = 0
    """Round of that mixture."""
    trained: int = 0
    """The last round that was trained."""
    sent: dict[str, Vector] = field(default_factory=dict)
    """Vectors sent in pairwise exchanges since the last mixture, by exchange."""
    bases: dict[str, Vector] = field(default_factory=dict)
    """`sent` as it was before that mixture."""
    unanswered: dict[str, Vector] = field(default_factory=dict)
    """The latest vectors sent to peers that have sent none since. A late merge starts from one."""


class SentProbe(NamedTuple):
    """A message in flight during a replay: its sender, and the array that stands in for weights."""

    sender: str
    vector: Vector | None
    """The probe; `None` if it holds nothing new for its receiver."""


@dataclass(frozen=True)
class MixingMode:
    """The properties of a run that affect its replay."""

    nets: tuple[Net, ...]
    """Networks that travel together, and are followed."""
    is_lockstep: bool = False
    """Whether all nodes step together."""
    is_federated: bool = False
    """Whether all nodes continue from a coordinator's networks."""


FOLLOWED: Final = (
    schema.VectorSent,
    schema.VectorMixed,
    schema.VectorReturned,
    schema.VectorDropped,
    schema.RoundFinished,
    schema.CheckpointSaved,
    schema.CheckpointRestored,
    schema.NodeStarted,
)
"""The record types that `Remix` needs. It ignores all others."""


class Remix:
    """Replays a log's sending and averaging of weights on small stand-in arrays, one per node.

    Averaging is linear and its coefficients are logged, so the arrays are combined exactly as the
    real weights were.

    Args:
        course: which networks to follow, and how the run was synchronized.
        start: returns a node's initial array. The coordinator's is ignored.
        train: returns a node's array after one more round of training.
        first: the first round to replay. Anything sent earlier counts as its sender's initial
            array.
    """

    def __init__(
        self,
        course: MixingMode,
        start: Callable[[str], Vector],
        train: Callable[[str, Vector], Vector],
        first: int = 1,
    ) -> None:
        self._nets, self._start, self._train = frozenset(course.nets), start, train
        self._first, self._is_lockstep = first, course.is_lockstep
        self._is_at_once = course.is_lockstep and not course.is_federated
        self._nodes: dict[str, NodeProbe] = {}
        self._on_the_way: dict[str, SentProbe] = {}
        """Vectors in flight, by exchange."""
        self._saved: dict[str, dict[int, NodeProbe]] = {}
        """Checkpointed states, by node and iterations."""
        self._restored: set[str] = set()
        """Nodes that have restored a checkpoint and are about to start."""
        self.unknown = 0
        """Mixed vectors without a logged send (the sender's current vector stands in) or weight
        (they are skipped)."""

    def held(self, node: str) -> Vector:
        """Returns the array that currently stands in for a node's weights."""
        return self._of(node).now

    def add(self, record: Record) -> None:
        node, body = record.node, record.body
        match body:
            case schema.VectorSent() | schema.VectorMixed() | schema.VectorReturned():
                if self._nets.issubset(body.nets) and body.purpose not in NOT_MIXED:
                    self._follow(node, body)
            case schema.VectorDropped(reason="superseded"):
                self._on_the_way.pop(body.exchange, None)
            case schema.RoundFinished():
                self._has_trained(node, body.round)
            case schema.CheckpointSaved():
                saved = self._saved.setdefault(node, {})
                saved.pop(body.iterations, None)
                saved[body.iterations] = self._copy(node)
                if len(saved) > CHECKPOINTS:
                    del saved[next(iter(saved))]
            case schema.CheckpointRestored():
                # If the process died before it logged this checkpoint, the current state stands in
                # for it.
                saved = self._saved.get(node, {})
                if body.iterations in saved:
                    self._nodes[node] = saved[body.iterations]
                    saved[body.iterations] = self._copy(node)
                self._restored.add(node)
            case schema.NodeStarted() if node in self._restored:
                self._restored.discard(node)
            case schema.NodeStarted():
                self._nodes.pop(node, None)  # back to its initial networks

    def _of(self, node: str) -> NodeProbe:
        if node not in self._nodes:
            start = self._start(node)
            self._nodes[node] = NodeProbe(now=start, before=start)
        return self._nodes[node]

    def _copy(self, node: str) -> NodeProbe:
        held = self._of(node)
        return NodeProbe(now=held.now, before=held.before, mixed=held.mixed, trained=held.trained)

    def _has_trained(self, node: str, round_: int) -> None:
        """Applies the `train` function to a node's array, unless already done for
        `round_`."""
        held = self._of(node)
        if round_ > held.trained and node != COORDINATOR:
            held.trained = round_
            if round_ >= self._first:
                held.now = self._train(node, held.now)

    def _follow(
        self, node: str, body: schema.VectorSent | schema.VectorMixed | schema.VectorReturned
    ) -> None:
        match body:
            case schema.VectorSent():
                self._send(node, body)
            case schema.VectorMixed(purpose="gift"):
                self._take_gift(node, body)
            case _:
                self._mix(node, body)

    def _send(self, node: str, body: schema.VectorSent) -> None:
        self._has_trained(node, body.round)
        held = self._of(node)
        was_mixed = self._is_at_once and held.mixed == body.round
        vector = held.before if was_mixed else held.now
        if body.purpose in PAIRS:
            held.sent[body.exchange] = vector
        elif body.purpose is None and not self._is_lockstep:
            held.before = held.now  # a paired node may merge, send and merge again in one round
            held.unanswered[body.peer] = vector
            if len(held.unanswered) > _UNANSWERED_MAX:
                del held.unanswered[next(iter(held.unanswered))]
        # All nodes start from the coordinator's networks, so its first vector adds nothing.
        is_first = node == COORDINATOR and not held.mixed
        self._on_the_way[body.exchange] = SentProbe(node, None if is_first else vector)

    def _take_gift(self, node: str, body: schema.VectorMixed) -> None:
        """Replays a node joining mid-run: it copies an existing node's array and round number."""
        held, given = self._of(node), self._came(body)
        held.trained = body.round
        if body.round >= self._first and given is not None:
            held.now = given

    def _mix(self, node: str, body: schema.VectorMixed | schema.VectorReturned) -> None:
        round_ = body.round + (body.staleness_rounds or 0)
        if COORDINATOR not in (node, body.peer):  # a worker trains what the coordinator sends
            self._has_trained(node, round_)
        came = self._came(body)
        if round_ < self._first or came is None or body.weight is None:
            return
        held = self._of(node)
        if held.mixed != round_:
            held.mixed, held.before = round_, held.now
            held.bases, held.sent = held.sent, {}
        base = held.before
        sent = held.unanswered.pop(body.peer, base)
        if isinstance(body, schema.VectorMixed) and body.base is not None:
            base = held.bases.get(body.base, sent)
        held.now = _moved(held.now, came, base, body.weight)

    def _came(self, body: schema.VectorMixed | schema.VectorReturned) -> Vector | None:
        """Returns the stand-in array that was sent in the transfer that `body` refers to.

        If the log is incomplete, the sender's current array is used. `None` means that the transfer
        changes nothing, because it carries the common initial weights.
        """
        sent = self._on_the_way.pop(body.exchange, None)
        if sent is not None and body.weight is not None:
            return sent.vector
        self.unknown += 1
        return self._of(body.peer).now


def as_long(vector: Vector, size: int) -> Vector:
    """Pads with zeros to `size`; faster than `numpy.pad`, which takes 100 µs."""
    if len(vector) >= size:
        return vector
    longer = np.zeros(size)
    longer[: len(vector)] = vector
    return longer


def _moved(own: Vector, came: Vector, base: Vector, weight: float) -> Vector:
    """Returns `own + weight * (came - base)`."""
    if not len(own) == len(came) == len(base):  # a node has joined
        size = max(len(own), len(came), len(base))
        own, came, base = as_long(own, size), as_long(came, size), as_long(base, size)
    moved = came - base
    moved *= weight
    moved += own
    return moved


# --------------------------------------------------------------------------------------------------
# Lineage: each node's share in each other node's networks.
#
# Every node starts with a unit vector, and each round of training adds another. After the replay, a
# node holds its row of the effective mixing matrix and its amount of each node's training.
#
# Shape letters: N nodes.

Part = Literal[0, 1]
"""Selects one of a vector's two values per node: 0 initial networks, 1 trained rounds."""

PARTS: Final = 2

Matrix = npt.NDArray[np.float64]


@dataclass(slots=True)
class FinalProbe:
    """A node's stand-in array after its latest round, and when other nodes' training reached it."""

    vector: Vector
    round: int = 0
    met: Vector = field(default_factory=lambda: np.zeros(0))
    """By node index, the first round that ended with some of that node's training; 0: none."""

    def finish(self, round_: int, vector: Vector) -> None:
        self.vector, self.round = vector, round_
        if len(self.met) < len(vector) // PARTS or not self.met.all():
            trained = vector[1::PARTS]
            self.met = as_long(self.met, len(trained))
            self.met[: len(trained)][(self.met[: len(trained)] == 0) & (trained > 0)] = round_


class Lineage:
    """Computes how much each node's initial weights and training contribute to every other node.

    It replays the logged averaging of the rounds in `window` on unit vectors. `nodes` is the
    expected number of nodes, but more may join.
    """

    def __init__(self, course: MixingMode, window: range, nodes: int) -> None:
        self._course, self._window, self._expected = course, window, nodes
        self._places: dict[str, int] = {}
        self._ends: dict[str, FinalProbe] = {}
        self._after: dict[int, dict[str, Vector]] = {}
        """Each node's vector after 1, 2, 4, … rounds."""
        self.remix = Remix(course, self._start, self._train, window.start)

    def add(self, record: Record) -> None:
        self.remix.add(record)
        if isinstance(record.body, schema.RoundFinished) and record.body.round in self._window:
            self._finish(record.node, record.body.round)

    def _start(self, node: str) -> Vector:
        if node == COORDINATOR:
            return np.zeros(PARTS)
        place = self._places.setdefault(node, len(self._places))
        vector = np.zeros(PARTS * max(self._expected, place + 1))
        vector[PARTS * place] = 1
        return vector

    def _train(self, node: str, vector: Vector) -> Vector:
        place = PARTS * self._places[node] + 1
        trained = as_long(vector, place + 1).copy()
        trained[place] += 1
        return trained

    def _finish(self, node: str, round_: int) -> None:
        """Stores a node's stand-in array at the end of a round.

        In a synchronous simulation of federated averaging, the coordinator's array is stored
        instead, since the coordinator logs no rounds of its own.
        """
        if self._course.is_federated and self._course.is_lockstep:
            node = COORDINATOR
        vector = self.remix.held(node)
        self._ends.setdefault(node, FinalProbe(vector)).finish(round_, vector)
        played = round_ - self._window.start + 1
        if played & (played - 1) == 0:
            self._after.setdefault(played, {})[node] = vector

    # -- results -----------------------------------------------------------------------------------

    @property
    def nodes(self) -> list[str]:
        """The sorted ids of all nodes seen, in the order of the matrices' rows and columns."""
        return sorted(self._places, key=natural)

    @property
    def last_round(self) -> int:
        """The last round that any node finished, or 0."""
        return max((end.round for end in self._ends.values()), default=0)

    def matrix(self, rounds: int | None = None) -> Matrix:
        """Returns the share of each node's initial weights (column) in each node's weights (row).

        The matrix holds after all analyzed rounds, or after the first `rounds` of them, which must
        be a power of 2. For a node that ended earlier, its final state is used.
        """
        return self._numbers(0, self._after.get(rounds or 0, {}))

    def training(self) -> Matrix:
        """Returns how much of each node's training (column) ends up in each node's weights (row).

        The unit is rounds of training.
        """
        return self._numbers(1, {})

    def reach(self) -> dict[str, int | None]:
        """Returns how many rounds each node's training took to reach all nodes; `None`: never."""
        ends = [end for node, end in self._ends.items() if self._keeper(node) == node]
        met_HN = np.zeros((len(ends), len(self._places)))
        for row_N, end in zip(met_HN, ends, strict=True):
            row_N[: len(end.met)] = end.met[: len(row_N)]
        played_H = np.array([end.round for end in ends])
        latest_N = met_HN.max(0, initial=0)
        missed_N = ((met_HN == 0) & (played_H[:, None] > latest_N)).any(0)
        if len(ends) > 1:  # however early the others have ended
            missed_N |= np.count_nonzero(met_HN, axis=0) <= 1
        return {
            node: None if missed_N[place] else int(latest_N[place]) - self._window.start + 1
            for node in self.nodes
            for place in [self._places[node]]
        }

    def _keeper(self, node: str) -> str:
        """Returns whose weights represent `node`: the coordinator's if federated, else its own."""
        return COORDINATOR if self._course.is_federated else node

    def _numbers(self, part: Part, earlier: Mapping[str, Vector]) -> Matrix:
        """Returns a node-by-node matrix of contributions, read from the nodes' stand-in arrays.

        `part` selects the contributions of initial weights (0) or of training (1). A node's array
        is taken from `earlier` if it is there, and otherwise from its last round.
        """
        columns = [PARTS * self._places[node] + part for node in self.nodes]
        rows = np.zeros((len(columns), PARTS * max(self._expected, len(columns))))
        for row, node in zip(rows, self.nodes, strict=True):
            keeper = self._keeper(node)
            end = self._ends.get(keeper)
            vector = earlier.get(keeper, self._start(node) if end is None else end.vector)
            row[: len(vector)] = vector
        numbers_NN: Matrix = rows[:, columns]
        return numbers_NN

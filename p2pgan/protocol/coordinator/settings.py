"""The settings of coordinators and workers.

Both sides know the system, `FlGan` or `MdGan`. Only the coordinator has its rule, `Selection`
or `Placing`, which holds the random draws.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from p2pgan.errors import LocalProtocolError
from p2pgan.protocol.messages import MAX_VECTOR_BYTES, NET_WORD_BYTES, Member, Nets
from p2pgan.protocol.settings import NodeSettings
from p2pgan.protocol.timers import DeadlineSettings

MODEL_NETS: Final[Nets] = ("G", "D")
"""The networks that FL-GAN sends, in both directions."""

MOVE_NETS: Final[Nets] = ("D",)
"""The network that moves between workers in MD-GAN."""

MOST_WORKERS: Final = 1024
"""The limit of workers in a run, including those that have left."""

Places = Mapping[int, str]
"""The worker that holds each slot's discriminator. Lost discriminators are omitted."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FlGan:
    """The FL-GAN settings that the coordinator and the workers share."""

    model_bytes: int
    """The encoded size of a `model` or an `update`."""
    masks_bytes: int = 0
    """The largest secure-aggregation message in bytes; 0 if updates are not masked."""
    least: int = 1
    """The minimum number of workers in a round."""
    update_max: int = 0
    """The size limit of an update that encodes changes; 0 if updates are as large as models."""
    is_asynchronous: bool = False
    """Whether each update is applied as it comes."""

    def update_bytes(self, announced: int) -> int:
        """Returns the size in bytes that a worker's update must have to be accepted.

        A compressed update may have the size that its header `announced`, up to `update_max`. Any
        other must be as large as the model.
        """
        return min(announced, self.update_max) if self.update_max else self.model_bytes

    def __post_init__(self) -> None:
        _check_bytes(self.model_bytes)
        if self.masks_bytes:
            _check_bytes(self.masks_bytes)


@dataclass(frozen=True, slots=True, kw_only=True)
class MdGan:
    """The MD-GAN settings that the coordinator and the workers share."""

    batches_bytes: int
    """The size of a worker's two batches."""
    feedback_bytes: int
    move_bytes: tuple[int, ...]
    """The encoded size of each kind of discriminator; slots take the kinds in turn."""
    discriminators: int = 0
    """The initial number of discriminators; 0 means one of each kind."""
    grows: bool = False
    """Whether each worker that joins adds a discriminator."""
    is_asynchronous: bool = False
    """Whether the generator learns from each feedback as it comes. An iteration is then as many
    feedbacks as there are slots, so that equal iterations see equal amounts of data."""

    def __post_init__(self) -> None:
        for size in (self.batches_bytes, self.feedback_bytes, *self.move_bytes):
            _check_bytes(size)
        if not self.move_bytes:
            raise _wrong("at least one discriminator", "none")

    @property
    def slots(self) -> int:
        """The number of discriminators at the start of the run."""
        return self.discriminators or len(self.move_bytes)

    @property
    def most_slots(self) -> int:
        """The maximum number of discriminators during the run."""
        return max(self.slots, MOST_WORKERS) if self.grows else self.slots

    def bytes_of_move(self, slot: int) -> int:
        """Returns the size in bytes of discriminator number `slot` when it is sent to another
        worker."""
        return self.move_bytes[slot % len(self.move_bytes)]

    @property
    def updates_per_iteration(self) -> int:
        """The number of generator updates in one iteration."""
        return self.slots if self.is_asynchronous else 1


@dataclass(frozen=True, slots=True, kw_only=True)
class Selection:
    """The rule that selects the workers for a round of FL-GAN."""

    select: Callable[[Sequence[str], int], tuple[Sequence[str], int]]
    """Returns the workers to ask (at least one) and the number of updates that suffice. It gets the
    ready workers (in the run's order, never empty) and the round, counted from 1.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class Placing:
    """The rule that places MD-GAN's discriminators on workers."""

    first: Places
    """The initial worker of every slot."""
    replacement: Callable[[int, Places, Sequence[str]], tuple[int | None, str] | None]
    """Chooses how to replace a lost discriminator. It gets the lost slot, the places of the others,
    and the available workers in the run's order. It returns the slot to copy (`None` for a new
    discriminator) and the receiving worker, or `None` if no worker is idle.
    """
    moved: Callable[[Places, Sequence[str]], Places] | None = None
    """Returns the new places at the end of a round, given the current places and the available
    workers in the run's order. If `None`, discriminators never move.
    """
    lost: Callable[[int], Sequence[str]] = lambda iterations: ()
    """Returns the workers that the run has lost on purpose after so many iterations."""


@dataclass(frozen=True, slots=True, kw_only=True)
class JoinSettings:
    """The settings for admitting new workers while a run is in progress."""

    workers: tuple[Member, ...]
    """The initial workers with their addresses, in the run's order."""
    charter: Callable[[Sequence[Member]], bytes]
    """Encodes the charter (`links.charter`), given all workers."""
    knows: Callable[[str], bool] = lambda node: True
    """Whether an id may join. With keys, its key must be known."""
    are_told: bool = False
    """Whether workers are told of each other, since they send each other vectors."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Pacing:
    """How a coordinator treats workers of unequal speed."""

    quorum: int = 1
    """The fewest answers with which a round ends early, to save time."""
    uses_late: bool = True
    """Whether an answer that has missed its round is used in a later one."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CoordinatorSettings(NodeSettings):
    """The settings of a coordinator node. Its `neighbors` are the run's workers."""

    system: FlGan | MdGan
    rule: Selection | Placing
    is_scored: Callable[[int], bool] = lambda finished_rounds: False
    """Returns whether to score after this many rounds. The final model is always scored."""
    patience: int = 0
    """Training ends after this many scores in a row without a new lowest FID; 0 disables this."""
    deadline: DeadlineSettings = field(default_factory=DeadlineSettings)
    pacing: Pacing = field(default_factory=Pacing)
    lost_after_s: float = 30.0
    """Seconds after which a worker that has not answered counts as lost."""
    alone_s: float = 60.0
    """Longest time without any worker, before the coordinator saves and stops."""
    checkpoint_every: int = 1
    arrivals: JoinSettings | str = ""
    """The terms for newcomers, or a text that says why the run is closed."""
    is_watchful: bool = False
    """Whether a worker whose updates keep failing the gate is named as out of line."""
    is_defended: bool = False
    """Whether robust rules keep updates that are out of line from both networks."""

    def __post_init__(self) -> None:
        NodeSettings.__post_init__(self)
        if isinstance(self.system, FlGan) != isinstance(self.rule, Selection):
            raise _wrong(
                "`Selection` for FL-GAN or `Placing` for MD-GAN", f"{type(self.rule).__name__}"
            )
        if isinstance(self.rule, Placing) and isinstance(self.system, MdGan):
            slots = {*range(self.system.slots)}
            workers = {*self.rule.first.values()}
            if {*self.rule.first} != slots or len(workers) < len(slots):
                raise _wrong("a separate worker for each discriminator", f"{dict(self.rule.first)}")
            if not workers <= {*self.neighbors}:
                raise _wrong("discriminators on workers of the run", f"{sorted(workers)}")


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkerSettings(NodeSettings):
    """The settings of a worker node.

    Its `neighbors` are the coordinator and, if workers send each other discriminators, the other
    workers.
    """

    coordinator: str
    system: FlGan | MdGan
    alone_s: float = 60.0
    """The longest wait for an unreachable coordinator, before the worker saves and stops."""
    address: str = ""
    """The advertised address; a newcomer's default is the one that it listens on."""
    since: int = 0
    """The place in the order of joining (see `Member`); above 0 if it joined during the run."""

    def __post_init__(self) -> None:
        NodeSettings.__post_init__(self)
        if self.coordinator not in self.neighbors:
            raise _wrong("the coordinator among the neighbors", f"{self.neighbors}")


def _check_bytes(size: int) -> None:
    if not 0 < size <= MAX_VECTOR_BYTES or size % NET_WORD_BYTES:
        raise _wrong(
            "a transfer size that is a positive multiple of 4 bytes, up to 2 GiB", f"{size} bytes"
        )


def _wrong(expected: str, got: str) -> LocalProtocolError:
    return LocalProtocolError(expected=expected, got=got, at="settings of a run with a coordinator")

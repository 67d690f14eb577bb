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
"""What FL-GAN sends, in both directions."""

MOVE_NETS: Final[Nets] = ("D",)
"""What moves in MD-GAN."""

MOST_WORKERS: Final = 1024
"""The limit of workers in a run, including those that have left."""

Places = Mapping[int, str]
"""For each slot the worker that has its discriminator; one that is lost is left out."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FlGan:
    """FL-GAN, as both sides know it."""

    model_bytes: int
    """The encoded size of a `model` or an `update`."""
    masks_bytes: int = 0
    """The largest message about masks; 0: updates are not masked."""
    least: int = 1
    """Fewest workers that make a round."""
    update_max: int = 0
    """The most bytes of an update that has changes; 0: updates are as large as models."""
    is_asynchronous: bool = False
    """Whether each update is applied as it comes."""

    def update_bytes(self, announced: int) -> int:
        """The size that an update must have."""
        return min(announced, self.update_max) if self.update_max else self.model_bytes

    def __post_init__(self) -> None:
        for size in (self.model_bytes, *((self.masks_bytes,) if self.masks_bytes else ())):
            _check_bytes(size)


@dataclass(frozen=True, slots=True, kw_only=True)
class MdGan:
    """MD-GAN, as both sides know it."""

    batches_bytes: int
    """The size of a worker's two batches."""
    feedback_bytes: int
    move_bytes: tuple[int, ...]
    """The encoded size of each kind of discriminator; slots take the kinds in turn."""
    discriminators: int = 0
    """Their initial number; 0: one of each kind."""
    grows: bool = False
    """Whether each worker that joins adds a discriminator."""
    replaces_refused: bool = True
    """Whether refused discriminators are reported, and new ones stand in for copies that fail."""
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
        """Number of discriminators at the beginning, n."""
        return self.discriminators or len(self.move_bytes)

    @property
    def most_slots(self) -> int:
        """Discriminators that there may ever be."""
        return max(self.slots, MOST_WORKERS) if self.grows else self.slots

    def bytes_of_move(self, slot: int) -> int:
        """Size of a discriminator as it moves."""
        return self.move_bytes[slot % len(self.move_bytes)]

    @property
    def updates_per_iteration(self) -> int:
        """The generator's updates that make an iteration."""
        return self.slots if self.is_asynchronous else 1


@dataclass(frozen=True, slots=True, kw_only=True)
class Selection:
    """FL-GAN: who takes part in a round."""

    select: Callable[[Sequence[str], int], tuple[Sequence[str], int]]
    """Given the workers that are ready (in the run's order, never empty) and the round from 1: whom
    to ask, at least one, and how many updates are enough."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Placing:
    """MD-GAN: where the discriminators are."""

    first: Places
    """The initial worker of every slot."""
    replacement: Callable[[int, Places, Sequence[str]], tuple[int | None, str] | None]
    """Given a lost slot, where the others are, and the workers that are there (in the run's order):
    the slot to copy, or `None` to begin anew, and the worker; `None` if no worker is idle."""
    moved: Callable[[Places, Sequence[str]], Places] | None = None
    """Given where they are, and the workers that are there (in the run's order): where they go at
    the end of a round; `None`: they stay."""


@dataclass(frozen=True, slots=True, kw_only=True)
class JoinSettings:
    """The terms on which workers join a running run."""

    workers: tuple[Member, ...]
    """The initial workers with their addresses, in the run's order."""
    charter: Callable[[Sequence[Member]], bytes]
    """Encodes the charter (`links.charter`), given all workers."""
    knows: Callable[[str], bool] = lambda node: True
    """Whether an id may join. With keys, its key must be known."""
    are_told: bool = False
    """Whether workers are told of each other, since they send each other vectors."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CoordinatorSettings(NodeSettings):
    """A coordinator's settings. Its neighbors are the workers, in the run's order."""

    system: FlGan | MdGan
    rule: Selection | Placing
    is_scored: Callable[[int], bool] = lambda finished_rounds: False
    """Whether scores are due after so many rounds; at the end they always are."""
    patience: int = 0
    """Scores in a row without a new lowest FID that end the training; 0: none do."""
    deadline: DeadlineSettings = field(default_factory=DeadlineSettings)
    lost_after_s: float = 30.0
    """Time after which a worker that owes an answer is given up."""
    alone_s: float = 60.0
    """Longest time without any worker, before the coordinator saves and stops."""
    checkpoint_every: int = 1
    arrivals: JoinSettings | str = ""
    """The terms for newcomers, or a text that says why the run is closed."""

    def __post_init__(self) -> None:
        NodeSettings.__post_init__(self)
        if isinstance(self.system, FlGan) != isinstance(self.rule, Selection):
            raise _wrong("a rule of the same system", f"{type(self.rule).__name__}")
        if isinstance(self.rule, Placing) and isinstance(self.system, MdGan):
            slots = {*range(self.system.slots)}
            workers = {*self.rule.first.values()}
            if {*self.rule.first} != slots or len(workers) < len(slots):
                raise _wrong("a worker for each discriminator", f"{dict(self.rule.first)}")
            if not workers <= {*self.neighbors}:
                raise _wrong("discriminators on workers of the run", f"{sorted(workers)}")


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkerSettings(NodeSettings):
    """A worker's settings. Its neighbors are the coordinator and, if discriminators move, the other
    workers."""

    coordinator: str
    system: FlGan | MdGan
    alone_s: float = 60.0
    """Longest wait for a coordinator that is not there, before the worker saves and stops."""
    address: str = ""
    """The advertised address; a newcomer's default is the one that it listens on."""
    since: int = 0
    """As in `Member`: above 0, it has come while the run was on."""

    def __post_init__(self) -> None:
        NodeSettings.__post_init__(self)
        if self.coordinator not in self.neighbors:
            raise _wrong("the coordinator among the neighbors", f"{self.neighbors}")


def _check_bytes(size: int) -> None:
    if not 0 < size <= MAX_VECTOR_BYTES or size % NET_WORD_BYTES:
        raise _wrong("a vector of whole float32 numbers", f"{size} bytes")


def _wrong(expected: str, got: str) -> LocalProtocolError:
    return LocalProtocolError(expected=expected, got=got, at="settings of a run with a coordinator")

"""The life cycle of each role as a transition table. The manual's diagrams are drawn from them."""

from collections.abc import Mapping
from enum import Enum
from types import MappingProxyType
from typing import Final


class Phase(Enum):
    """What a node is currently doing; the states of its state machine."""

    IDLE = "idle"
    """The shell is not up yet."""
    GATHERING = "gathering"
    """Waits for its neighbors."""
    TRAINING = "training"
    PAUSED = "paused"
    """Does not train, but answers and takes vectors."""
    SWAPPING = "swapping"
    """Waits for a neighbor to swap or to average networks with."""
    MIXING = "mixing"
    SCORING = "scoring"
    SETTLING = "settling"
    """Has finished training, and waits for the other nodes before the last step."""
    CONCLUDING = "concluding"
    """Runs the last step, in which the nodes agree on one model or average theirs."""
    CONFIRMING = "confirming"
    """Has saved its result, and learns whether a majority of the nodes holds the same."""
    ADOPTING = "adopting"
    """Loads received networks: the best pair, the coordinator's model, or a discriminator."""
    ASSEMBLING = "assembling"
    """A coordinator waits until it has workers or discriminators to ask."""
    COLLECTING = "collecting"
    """A coordinator waits for answers."""
    AVERAGING = "averaging"
    GENERATING = "generating"
    LEARNING = "learning"
    KEEPING = "keeping"
    """Writes a checkpoint, after which the run continues."""
    WAITING = "waiting"
    """A worker is idle."""
    PACKING = "packing"
    """A worker copies what it is about to send."""
    SAVING = "saving"
    LEAVING = "leaving"
    """Drains the messages in flight."""
    CLOSED = "closed"


class Cause(Enum):
    """The reason why a node's state machine moves from one phase to another."""

    STARTED = "started"
    GATHERED = "gathered"
    """Vectors can go both ways to all neighbors that do not refuse, or the wait is over."""
    GIVEN = "given"
    """A newcomer has received its initial networks."""
    TRAINED = "trained"
    SWAP_DUE = "swap due"
    SWAPPED = "swapped"
    """The partner's network has arrived, or the wait has timed out."""
    MIXED = "mixed"
    PAUSED = "paused"
    RESUMED = "resumed"
    """A pause ends, or an interrupted round continues."""
    SCORE_DUE = "score due"
    SCORED = "scored"
    FINISHED = "finished"
    """Training and scoring are complete, and so is the last step if there is one."""
    LAST_STEP = "last step"
    """Training and scoring are complete, and the last step comes next."""
    BEGUN = "begun"
    """All nodes have finished training, one has begun the last step, or the wait is over."""
    CHOSEN = "chosen"
    """The last step is over, and another node's pair is the best."""
    ASKED = "asked"
    """The coordinator has sent a model or a secure-aggregation request, or a worker got one."""
    PLACED = "placed"
    """The discriminators are assigned to workers and wait for batches."""
    GENERATED = "generated"
    HEARD = "heard"
    """Enough workers have answered, or the deadline has passed."""
    AGAIN = "again"
    """No answer is left to wait for, or another worker has become available."""
    AVERAGED = "averaged"
    LEARNED = "learned"
    KEEP_DUE = "checkpoint due"
    KEPT = "kept"
    MODEL_CAME = "model came"
    BATCHES_CAME = "batches came"
    TAKES = "takes"
    """The worker must create a discriminator, or has received one."""
    SENDS = "sends"
    """The worker must send its discriminator to another worker."""
    ADOPTED = "adopted"
    NEWER_CAME = "newer model came"
    PACKED = "packed"
    HALTED = "halted"
    """A stop was requested."""
    SAVED = "saved"
    FAILED = "failed"
    """A job has failed."""
    DRAINED = "drained"
    """No message is in flight any more, or the wait has timed out."""
    ABORTED = "aborted"
    """The operator aborts, or another process has our id."""


_ENDS: Final[Mapping[Phase, Mapping[Cause, Phase]]] = {
    Phase.SAVING: {Cause.SAVED: Phase.LEAVING, Cause.FAILED: Phase.LEAVING},
    Phase.LEAVING: {Cause.DRAINED: Phase.CLOSED},
}
"""The shutdown of every role."""

_STOPS: Final[Mapping[Cause, Phase]] = {Cause.HALTED: Phase.SAVING}
_WORKS: Final[Mapping[Cause, Phase]] = {Cause.HALTED: Phase.SAVING, Cause.FAILED: Phase.LEAVING}
"""The exits that every working phase has; a waiting phase has `_STOPS`."""

Transitions = Mapping[Phase, Mapping[Cause, Phase]]


def _table(rows: Transitions) -> Transitions:
    """Returns a read-only state transition table: `rows`, plus the shutdown
    and abort transitions."""
    forced = {Cause.ABORTED: Phase.CLOSED}
    lived = {phase: MappingProxyType({**row, **forced}) for phase, row in {**rows, **_ENDS}.items()}
    return MappingProxyType({**lived, Phase.CLOSED: MappingProxyType({})})


TRANSITIONS: Final = _table(
    {
        Phase.IDLE: {Cause.STARTED: Phase.GATHERING},
        Phase.GATHERING: {
            Cause.GATHERED: Phase.TRAINING,
            Cause.PAUSED: Phase.PAUSED,
            Cause.SCORE_DUE: Phase.SCORING,
            Cause.GIVEN: Phase.ADOPTING,
            **_STOPS,
        },
        Phase.TRAINING: {
            Cause.TRAINED: Phase.MIXING,
            Cause.SWAP_DUE: Phase.SWAPPING,
            Cause.KEEP_DUE: Phase.KEEPING,
            Cause.PAUSED: Phase.PAUSED,
            Cause.RESUMED: Phase.TRAINING,
            Cause.SCORE_DUE: Phase.SCORING,
            **_WORKS,
        },
        Phase.PAUSED: {
            Cause.RESUMED: Phase.TRAINING,
            Cause.SCORE_DUE: Phase.SCORING,
            Cause.KEEP_DUE: Phase.KEEPING,
            **_STOPS,
        },
        Phase.SWAPPING: {Cause.SWAPPED: Phase.MIXING},
        Phase.MIXING: {
            Cause.MIXED: Phase.TRAINING,
            Cause.TRAINED: Phase.MIXING,
            Cause.SWAP_DUE: Phase.SWAPPING,
            Cause.PAUSED: Phase.PAUSED,
            Cause.SCORE_DUE: Phase.SCORING,
            Cause.KEEP_DUE: Phase.KEEPING,
            **_WORKS,
        },
        Phase.SCORING: {
            Cause.SCORED: Phase.TRAINING,
            Cause.PAUSED: Phase.PAUSED,
            Cause.KEEP_DUE: Phase.KEEPING,
            Cause.LAST_STEP: Phase.SETTLING,
            Cause.FINISHED: Phase.SAVING,
            **_WORKS,
        },
        Phase.KEEPING: {
            Cause.KEPT: Phase.TRAINING,
            Cause.PAUSED: Phase.PAUSED,
            Cause.SCORE_DUE: Phase.SCORING,
            Cause.LAST_STEP: Phase.CONFIRMING,
            **_WORKS,
        },
        Phase.SETTLING: {
            Cause.BEGUN: Phase.CONCLUDING,
            **_STOPS,
        },
        Phase.CONCLUDING: {
            Cause.CHOSEN: Phase.ADOPTING,
            Cause.SCORE_DUE: Phase.SCORING,
            **_WORKS,
        },
        Phase.CONFIRMING: {
            Cause.CHOSEN: Phase.ADOPTING,
            Cause.KEEP_DUE: Phase.KEEPING,
            Cause.FINISHED: Phase.SAVING,
            **_STOPS,
        },
        Phase.ADOPTING: {
            Cause.GATHERED: Phase.TRAINING,
            Cause.PAUSED: Phase.PAUSED,
            Cause.SCORE_DUE: Phase.SCORING,
            **_WORKS,
        },
    }
)


def _with(table: Transitions, phase: Phase, exits: Mapping[Cause, Phase]) -> Transitions:
    """Returns a copy of a state transition table, with the transitions `exits` added to `phase`."""
    return MappingProxyType({**table, phase: MappingProxyType({**exits, **table[phase]})})


_AFTER_A_ROUND: Final[Transitions] = {
    Phase.SCORING: {
        Cause.SCORED: Phase.ASSEMBLING,
        Cause.KEEP_DUE: Phase.KEEPING,
        Cause.FINISHED: Phase.SAVING,
        **_WORKS,
    },
    Phase.KEEPING: {Cause.KEPT: Phase.ASSEMBLING, **_WORKS},
}
"""The transitions of a coordinator between two rounds."""

FEDERATED_COORDINATOR: Final = _table(
    {
        Phase.IDLE: {Cause.STARTED: Phase.GATHERING},
        Phase.GATHERING: {Cause.GATHERED: Phase.ASSEMBLING, **_STOPS},
        Phase.ASSEMBLING: {
            Cause.ASKED: Phase.COLLECTING,
            Cause.SCORE_DUE: Phase.SCORING,
            Cause.FINISHED: Phase.SAVING,
            **_STOPS,
        },
        Phase.COLLECTING: {
            Cause.HEARD: Phase.AVERAGING,
            Cause.AGAIN: Phase.ASSEMBLING,
            **_STOPS,
        },
        Phase.AVERAGING: {
            Cause.AVERAGED: Phase.ASSEMBLING,
            Cause.SCORE_DUE: Phase.SCORING,
            Cause.KEEP_DUE: Phase.KEEPING,
            **_WORKS,
        },
        **_AFTER_A_ROUND,
    }
)

SPLIT_COORDINATOR: Final = _table(
    {
        Phase.IDLE: {Cause.STARTED: Phase.GATHERING},
        Phase.GATHERING: {Cause.GATHERED: Phase.ASSEMBLING, **_STOPS},
        Phase.ASSEMBLING: {
            Cause.PLACED: Phase.GENERATING,
            Cause.HEARD: Phase.LEARNING,
            Cause.SCORE_DUE: Phase.SCORING,
            Cause.FINISHED: Phase.SAVING,
            **_STOPS,
        },
        Phase.GENERATING: {Cause.GENERATED: Phase.COLLECTING, **_WORKS},
        Phase.COLLECTING: {
            Cause.HEARD: Phase.LEARNING,
            Cause.AGAIN: Phase.ASSEMBLING,
            **_STOPS,
        },
        Phase.LEARNING: {
            Cause.LEARNED: Phase.ASSEMBLING,
            Cause.SCORE_DUE: Phase.SCORING,
            Cause.KEEP_DUE: Phase.KEEPING,
            **_WORKS,
        },
        **_AFTER_A_ROUND,
    }
)

FEDERATED_WORKER: Final = _table(
    {
        Phase.IDLE: {Cause.STARTED: Phase.GATHERING},
        Phase.GATHERING: {Cause.GATHERED: Phase.WAITING, **_STOPS},
        Phase.WAITING: {Cause.MODEL_CAME: Phase.ADOPTING, **_STOPS},
        Phase.ADOPTING: {
            Cause.ADOPTED: Phase.TRAINING,
            Cause.NEWER_CAME: Phase.ADOPTING,
            **_WORKS,
        },
        Phase.TRAINING: {
            Cause.TRAINED: Phase.PACKING,
            Cause.NEWER_CAME: Phase.ADOPTING,
            **_WORKS,
        },
        Phase.PACKING: {Cause.PACKED: Phase.WAITING, **_WORKS},
    }
)

MASKED_COORDINATOR: Final = _with(
    FEDERATED_COORDINATOR,
    Phase.AVERAGING,
    {Cause.ASKED: Phase.COLLECTING, Cause.AGAIN: Phase.ASSEMBLING},
)
"""With secure aggregation, a round has several requests and may end without a sum."""

MASKED_WORKER: Final = _with(FEDERATED_WORKER, Phase.WAITING, {Cause.ASKED: Phase.PACKING})

SPLIT_WORKER: Final = _table(
    {
        Phase.IDLE: {Cause.STARTED: Phase.GATHERING},
        Phase.GATHERING: {Cause.GATHERED: Phase.WAITING, **_STOPS},
        Phase.WAITING: {
            Cause.BATCHES_CAME: Phase.TRAINING,
            Cause.TAKES: Phase.ADOPTING,
            Cause.SENDS: Phase.PACKING,
            **_STOPS,
        },
        Phase.TRAINING: {Cause.TRAINED: Phase.WAITING, **_WORKS},
        Phase.ADOPTING: {Cause.ADOPTED: Phase.WAITING, **_WORKS},
        Phase.PACKING: {Cause.PACKED: Phase.WAITING, **_WORKS},
    }
)

TABLES: Final[Mapping[str, Transitions]] = MappingProxyType(
    {
        "peer": TRANSITIONS,
        "FL-GAN's coordinator": FEDERATED_COORDINATOR,
        "FL-GAN's worker": FEDERATED_WORKER,
        "FL-GAN's coordinator with masks": MASKED_COORDINATOR,
        "FL-GAN's worker with masks": MASKED_WORKER,
        "MD-GAN's coordinator": SPLIT_COORDINATOR,
        "MD-GAN's worker": SPLIT_WORKER,
    }
)

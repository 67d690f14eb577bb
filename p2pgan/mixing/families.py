"""The families of algorithms, and what each says of itself: the keys that it reads, and how its
vectors travel. What a family refuses stands in `p2pgan.run.compatibility`."""

from collections.abc import Mapping
from typing import Final, Literal, NamedTuple

Family = Literal[
    "alone", "pooled", "average", "swap", "feedback", "images",
    "sum-weights", "push-sum", "pairwise", "federated", "split",
]  # fmt: skip

SystemName = Literal["peers", "federated", "split"]
"""The set of roles that nodes play (`p2pgan.node.roles`)."""

Trade = Literal["push", "mass", "pair", "swap", "images"]
"""How a peer's vectors get to others (`protocol.gossip.trades`)."""

# Keys of the configuration; one that ends in a dot stands for its table.
PERIODS: Final = ("exchange_every", "exchange_epochs")
_NODES: Final = ("partition", "final")
_PARTNERS: Final = ("overlay", "allow_disconnected", "exchange.probability")
_DRAW: Final = (*_PARTNERS, "exchange.draw", "exchange.fixed_points", "exchange.fanout")
_VECTORS: Final = ("codec.", "exchange.moments", "train.tracking", "train.proximal")
_JUDGES: Final = ("judges.rule", "judges.relative", "judges.sharpness")
HOSTILE: Final = ("attack.", "robust.")
_NETWORKS: Final = (*_NODES, *PERIODS, *HOSTILE, *_VECTORS, "replay.share", "replay.images")
_PUSH: Final = (*_NETWORKS, *_DRAW, "exchange.threshold")

OPTIONAL: Final = (*_PUSH, "exchange.", "fl.", "md.", "coordinator.", "swap.", "replay.", "judges.")
"""What some algorithms do not read."""


class Traits(NamedTuple):
    """What the algorithms of a family have in common."""

    reads: tuple[str, ...]
    """Those of `OPTIONAL` that can change what a simulation comes to."""
    trade: Trade = "push"
    purpose: Literal["mass", "images"] | None = None
    """What the log says its vectors are for; `None`: to be mixed."""
    carries_weights: bool = False
    """Whether a sender gives a part of its weight away with each vector."""
    last_step_reads: tuple[str, ...] = (*PERIODS, *_DRAW, *_VECTORS)
    """What counts as read too where there is a last step."""
    daemons_read: tuple[str, ...] = ()
    """What only daemons read."""
    system: SystemName = "peers"
    is_tuned: bool = True
    """Whether `run.defaults` has measured settings for it, beyond learning rates on digits."""


TRAITS: Final[Mapping[Family, Traits]] = {
    "alone": Traits(_NODES, last_step_reads=(*PERIODS, *_DRAW, *_VECTORS, "exchange.")),
    "pooled": Traits((), last_step_reads=()),
    "average": Traits((*_PUSH, "exchange.staleness")),
    "swap": Traits((*_NETWORKS, *_DRAW, "exchange.staleness", "swap."), "swap", is_tuned=False),
    "feedback": Traits((*_PUSH, "exchange.staleness", *_JUDGES, "judges.asked"), is_tuned=False),
    "images": Traits(
        (*_NODES, *PERIODS, *HOSTILE, *_DRAW, "codec.", "replay."),
        "images",
        "images",
        is_tuned=False,
    ),
    "sum-weights": Traits(_PUSH, carries_weights=True),
    "push-sum": Traits(_PUSH, "mass", "mass", carries_weights=True),
    "pairwise": Traits((*_NETWORKS, *_PARTNERS), "pair"),
    "federated": Traits(
        (*_NETWORKS, "fl.fraction", "fl.weighting", "fl.momentum", "fl.step_size"),
        daemons_read=("fl.", "coordinator."),
        system="federated",
    ),
    "split": Traits(
        ("partition", *PERIODS, *HOSTILE, *_JUDGES, "judges.reminding", "md.", "coordinator."),
        last_step_reads=(),
        daemons_read=("fl.", "coordinator."),
        system="split",
        is_tuned=False,
    ),
}

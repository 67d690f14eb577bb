"""What a node's state machine is built from, for peers and coordinated nodes alike."""

from collections.abc import Callable, Mapping, Sequence
from typing import Final, NamedTuple

import numpy as np

from p2pgan.gan.scoring.sums import most_nodes
from p2pgan.mixing.secure_sum import Masks
from p2pgan.node.members import (
    links_workers,
)
from p2pgan.node.saving import NodePlace, SealedState, positions, set_positions
from p2pgan.overlay.graph import Overlay
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.plan import Plan
from p2pgan.protocol.links.handshake import Identity
from p2pgan.protocol.settings import (
    NodeSettings,
    SumSettings,
)
from p2pgan.types import COORDINATOR, Net

_OF_A_SITE: Final = ("batch_size", "attack", "allow_disconnected")
"""The shared settings that a site may choose for itself. A GPU has another batch by default."""


Snapshot = Mapping[Net, bytes]


class MachineInputs(NamedTuple):
    """The settings for a node's state machine, and a function used when its state is saved.

    That function, `seal`, adds the state of the random generators to the saved bytes.
    """

    settings: NodeSettings
    seal: Callable[[bytes], bytes] = lambda state: state


def neighbors_of(plan: Plan, overlay: Overlay, node: str) -> tuple[str, ...]:
    """Returns the nodes that a node connects to, in the run's order."""
    if not plan.system.hubs:
        exchanges = plan.algorithm.groups or plan.config.final != "none"
        return overlay.neighbors(node) if exchanges else ()
    if node == COORDINATOR:
        return plan.nodes
    others = tuple(other for other in plan.nodes if other != node)
    return (COORDINATOR, *(others if links_workers(plan) else ()))


def sealing(place: NodePlace, streams: Sequence[np.random.Generator]) -> Callable[[bytes], bytes]:
    """Returns the `seal` that saves a machine's random streams, and restores them if it resumes."""
    if place.resumption is not None:
        set_positions(streams, place.resumption.sealed.draws)
    return lambda state: SealedState(machine=state, draws=positions(streams)).encode()


def identity_of(plan: Plan, place: NodePlace) -> Identity:
    """Returns the identity that a node presents in a handshake."""
    # With partial views, the overlay is only a start, and each newcomer has one of its own.
    of_views = ("overlay", "nodes") if plan.config.membership.views == "partial" else ()
    may_differ = (*_OF_A_SITE, *of_views, *plan.config.daemon.may_differ)
    return Identity(
        node=place.node,
        run=place.run,
        architecture=plan.architecture,
        boot=place.boot,
        images=plan.images_told,
        classes=plan.classes_told,
        outline=plan.model.outline,
        settings=plan.listed_settings if isinstance(plan, LoadedPlan) else (),
        scorer=plan.scorer_name if plan.sums_bytes else "",
        may_differ=None if plan.system.hubs else may_differ,  # a coordinator has a digest
    )


def sum_settings(plan: Plan, place: NodePlace, *, ways: int) -> SumSettings | None:
    """Returns the settings for securely summing the statistics of all nodes' test images.

    The sum allows an FID against everyone's data. The result is `None` if the run does not share
    these statistics.

    Args:
        ways: the fewest neighbors that must take part for this node to contribute its statistics.
    """
    if not plan.sums_bytes:
        return None
    is_hub = place.node == COORDINATOR
    return SumSettings(
        masks=Masks(
            place.node,
            place.boot,
            place.keys.secret if place.keys else place.random(32),
            place.keys.public_of if place.keys else None,
        ),
        bytes=plan.sums_bytes,
        most=most_nodes(plan.sums_bytes),
        gives=not is_hub and plan.gives_sums(place.node),
        ways=ways,
        is_hub=is_hub,
    )

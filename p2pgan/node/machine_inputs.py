"""What a node's state machine is built from: its identity, links and membership settings."""

import hashlib
import heapq
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import lru_cache, partial
from typing import Final, Literal, NamedTuple

import msgspec
import numpy as np
import tomli_w

from p2pgan.config.daemon import TABLE_NODES_MAX, VIEW_SIZES, MembershipConfig
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import merge, nested, tables_of
from p2pgan.errors import ConfigError, OverlayError
from p2pgan.gan.scoring.sums import most_nodes
from p2pgan.mixing.algorithms import Algorithm
from p2pgan.mixing.secure_sum import Masks
from p2pgan.node.saving import NodePlace, SealedState, positions, set_positions
from p2pgan.overlay.addresses import check_address
from p2pgan.overlay.analysis import metropolis_hastings_of, spectral_gap
from p2pgan.overlay.formats import nodelink
from p2pgan.overlay.graph import Overlay, RawEdge, RawGraph, RawNode, assemble, is_id
from p2pgan.overlay.mending import adjacency_now
from p2pgan.plan.compatibility import conflicts
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.plan import Plan
from p2pgan.protocol.coordinator.settings import JoinSettings
from p2pgan.protocol.links.charter import Charter
from p2pgan.protocol.links.handshake import PARTIAL_VIEWS, Identity
from p2pgan.protocol.messages import Contact, Member
from p2pgan.protocol.settings import (
    PRESETS,
    MembershipSettings,
    NodeSettings,
    OverlaySettings,
    OverlayView,
    PeerSettings,
    SumSettings,
    Timing,
    ViewSettings,
)
from p2pgan.results.scoring_step import cover_of
from p2pgan.seeds import stream
from p2pgan.types import COORDINATOR, Net

GAP_NODES_MAX: Final = 200
"""Maximum overlay size at which the spectral gap is recomputed on every membership change.

Up to this size, that takes only milliseconds.
"""

VIEWS_KEPT: Final = 64
"""Number of cached overlays. In a simulation, many nodes see the same membership changes."""


@dataclass(frozen=True, kw_only=True)
class KnownMembers:
    """The membership information that a node has when it starts."""

    base: Overlay
    """The overlay that the run began with, with addresses."""
    config: str = ""
    """The shared settings as TOML, to send to newcomers. If empty, their inquiries are refused."""
    members: tuple[Member, ...] = ()
    """Members that joined later, and those about which more is known than the overlay says."""
    address: str = ""
    """The address at which others reach this node; empty means its listening address."""
    since: int = 0
    """This node's position in the order of joining; 0 for an initial node."""
    is_new: bool = False
    """Whether the node has just joined and needs a member's networks."""
    anchors: tuple[str, ...] = ()
    """Members that the node keeps dialing even if they are gone or are not its neighbors."""
    views: Views | None = None
    """An overlay cache that a simulation's nodes share; with `None`, the node creates its own."""


class Views:
    """Computes the current overlay graph from the nodes that have joined and left, with a cache.

    The rule is deterministic, so nodes that know the same members compute the same graph.
    """

    def __init__(self, base: Overlay, *, mend: bool) -> None:
        self._base, self._mend = base, mend
        self._known: dict[tuple[tuple[tuple[int, str], ...], frozenset[str]], OverlayView] = {}

    def of(self, members: Sequence[Member]) -> OverlayView:
        joined = tuple(sorted((row.since, row.node) for row in members if row.since))
        gone = frozenset(row.node for row in members if row.state in ("dead", "left"))
        view = self._known.get((joined, gone))
        if view is None:
            if len(self._known) >= VIEWS_KEPT:
                self._known.pop(next(iter(self._known)))
            view = self._known[joined, gone] = self._seen(joined, gone)
        return view

    def _seen(self, joined: Sequence[tuple[int, str]], gone: Collection[str]) -> OverlayView:
        links = adjacency_now(self._base, joined, gone, mend=self._mend)
        gap = None
        if 1 < len(links) <= GAP_NODES_MAX:
            index = {node: place for place, node in enumerate(links)}
            neighbors = [[index[peer] for peer in peers] for peers in links.values()]
            gap = spectral_gap(metropolis_hastings_of(neighbors))
        return OverlayView(
            neighbors={node: frozenset(peers) for node, peers in links.items()},
            edges=sum(map(len, links.values())) // 2,
            spectral_gap=gap,
        )


def timing_of(config: MembershipConfig, auto: Literal["off", "local", "lan"]) -> Timing | None:
    """Returns the failure detector's intervals and timeouts, or `None` if it is turned off.

    Args:
        auto: the preset to use if the configured one is `auto`. If this is `off` and the run sets
            `membership.views=partial`, `lan` is used instead.
    """
    usual = "lan" if auto == "off" and config.views == "partial" else auto
    preset = usual if config.preset == "auto" else config.preset
    if preset == "off":
        return None
    changes = {
        key: value
        for key in ("probe_s", "timeout_s", "helpers", "suspicion", "rumor_s")
        if (value := getattr(config, key)) is not None
    }
    return replace(PRESETS[preset], **changes)


def shuffled(rng: np.random.Generator, peers: Sequence[str]) -> Sequence[str]:
    return [peers[index] for index in rng.permutation(len(peers)).tolist()]


def around_of(
    config: RunConfig, place: NodePlace, known: KnownMembers, timing: Timing, views: Views
) -> OverlaySettings:
    """Returns a gossip peer's settings for failure detection, overlay repair and admitting nodes.

    Args:
        config: RunConfig run's plan.
        place: this node's identity and keys.
        known: the members that the node knows at startup.
        timing: the failure detector's intervals and timeouts.
        views: computes the current overlay; it must start from the overlay `known.base`.
    """
    is_closed = config.final == "agree"  # an election needs a fixed list of voters
    settings = MembershipSettings(
        members=_rows(place, known),
        timing=timing,
        order=partial(shuffled, stream(config.seed, place.node, "probes")),
        admits=config.membership.joins and not is_closed,
        knows=known_to(place),
    )
    around = OverlaySettings(
        membership=settings,
        overlay_of=views.of,
        is_new=known.is_new,
        anchors=known.anchors,
    )
    is_open = known.config and settings.admits
    return replace(around, charter=_charter_of(place, known)) if is_open else around


def arrivals_of(plan: Plan, place: NodePlace, known: KnownMembers | None) -> JoinSettings | str:
    """Returns a coordinator's settings for admitting workers that join during the run.

    If it admits none, the result is a string instead, which gives the reason or is empty.
    """
    config = plan.config
    if known is None or not known.config:
        return ""
    if not config.membership.joins:
        return "`membership.joins=false`"
    if reason := plan.system.closed_because:
        return reason
    workers = (Member(node=n, address=known.base.address(n) or "") for n in plan.nodes)
    return JoinSettings(
        workers=tuple(workers),
        charter=_charter_of(place, known),
        knows=known_to(place),
        are_told=links_workers(plan.algorithm),
    )


def links_workers(algorithm: Algorithm) -> bool:
    """Returns whether workers connect to each other, as in MD-GAN to pass on discriminators."""
    return algorithm.system == "split"


def _charter_of(place: NodePlace, known: KnownMembers) -> Callable[[Sequence[Member]], bytes]:
    """Returns a function that serializes the description of the run that a joining node gets.

    The description holds the run's name, settings and overlay, and the members passed in.
    """

    @lru_cache(maxsize=1)  # a newcomer requests it in many parts
    def charter_of(members: tuple[Member, ...]) -> bytes:
        overlay = nodelink.render(known.base).decode()
        return Charter(
            run=place.run, config=known.config, overlay=overlay, members=members
        ).encode()

    return lambda members: charter_of(tuple(members))


def known_to(place: NodePlace) -> Callable[[str], bool]:
    """Returns a predicate for whether a node's key is known; it is always true without keys."""
    return lambda node: place.keys is None or place.keys.public_of(node) is not None


def _rows(place: NodePlace, known: KnownMembers) -> tuple[Member, ...]:
    """Returns all known members, including this node."""
    rows = {
        node: Member(node=node, address=known.base.address(node) or "") for node in known.base.nodes
    }
    rows |= {row.node: row for row in known.members}
    ours = rows.get(place.node, Member(node=place.node, since=known.since))
    # A newcomer that rejoins may listen at a different address than the members remember.
    address = known.address or ("" if known.since else ours.address)
    rows[place.node] = msgspec.structs.replace(
        ours, boot=place.boot, address=address, state="alive"
    )
    return tuple(rows[node] for node in sorted(rows))


INVITED: Final = 8
"""Number of members listed for a newcomer: the one it contacted, and some fallbacks."""


def has_partial_views(plan: Plan) -> bool:
    """Returns whether each node tracks only a few other nodes (a partial view) instead of all.

    Raises:
        ConfigError: if the size of a partial view is set although each node tracks all others.
    """
    if _takes_views(plan):
        return True
    for key in VIEW_SIZES:
        if (size := getattr(plan.config.membership, key)) != getattr(MembershipConfig(), key):
            raise ConfigError(
                message=f"the limit of {size} tracked peers has no effect, because each node of "
                "this run tracks all other nodes",
                at=f"membership.{key}",
                hint="remove this setting, or set `membership.views=partial` to track only some",
            )
    return False


def _takes_views(plan: Plan) -> bool:
    config = plan.config
    if config.membership.views != "auto" or len(plan.nodes) <= TABLE_NODES_MAX:
        return config.membership.views == "partial"
    if config.final != "none":  # only a run that asks for partial views takes the mean with them
        return False
    # A run this large shares no test statistics, regardless of `score.shared`.
    tried = msgspec.structs.replace(
        config,
        membership=msgspec.structs.replace(config.membership, views="partial"),
        score=msgspec.structs.replace(config.score, shared=False),
    )
    return not conflicts(tried, "daemons", plan.algorithm)


def with_partial_views(
    settings: PeerSettings, run: RunConfig, place: NodePlace, known: KnownMembers, timing: Timing
) -> PeerSettings:
    """Returns a peer's settings, changed so that it tracks only a few other nodes.

    The peer connects to the nodes of its active view, and keeps a passive view of replacements. A
    node of the initial overlay starts with its neighbors as the active view and random nodes as the
    passive one. A node that joins later starts with the node that admitted it, and the nodes which
    that one listed.
    """
    config, base, us = run.membership, known.base, place.node
    rng = stream(run.seed, us, "probes")
    if known.members:
        others = {row.node: row.address for row in known.members if row.node != us}
        neighbors, address = tuple(others)[:1], known.address
    else:
        ranked = heapq.nlargest(config.active, settings.neighbors, key=partial(_rank, us))
        neighbors = tuple(peer for peer in settings.neighbors if peer in ranked)
        count = len(base.nodes)
        drawn = (base.nodes[i] for i in rng.choice(count, min(count, config.passive), False))
        others = {node: base.address(node) or "" for node in (*neighbors, *drawn) if node != us}
        address = known.address or base.address(us) or ""
    has_key = known_to(place)
    rows = (Member(node=node, address=at) for node, at in others.items())
    membership = MembershipSettings(
        members=(Member(node=us, boot=place.boot, address=address), *rows),
        timing=timing,
        order=partial(shuffled, rng),
        admits=config.joins,
        knows=has_key if config.joins else lambda node: node in base.graph and has_key(node),
    )
    sizes = ViewSettings(
        active=config.active, passive=config.passive, joins=bool(known.members), is_valid=_is_valid
    )
    around = OverlaySettings(membership=membership, views=sizes, is_new=known.is_new)
    if known.config and config.joins:
        around = replace(around, charter=_charter_of_views(place.run, known.config))
    architecture = settings.identity.architecture + PARTIAL_VIEWS
    identity = replace(settings.identity, architecture=architecture)
    return replace(settings, identity=identity, neighbors=neighbors, around=around)


def _rank(node: str, other: str) -> bytes:
    """Returns a hash of the edge between two nodes that is the same from both sides.

    Nodes with too many neighbors keep the edges with the highest hashes, so both ends of an edge
    tend to make the same choice.
    """
    return hashlib.blake2b("\x1f".join(sorted((node, other))).encode(), digest_size=8).digest()


def _is_valid(contact: Contact) -> bool:
    try:
        check_address(contact.address, contact.node)
    except OverlayError:
        return False
    return is_id(contact.node)


def _charter_of_views(run: str, config: str) -> Callable[[Sequence[Member]], bytes]:
    """Returns a function that serializes the description of the run that a joining node gets.

    The function takes a list of members that starts with this node, and includes only the first
    `INVITED` of them.
    """
    # A newcomer sees too few members for `auto` to decide.
    tables = merge(tables_of(config, "the run's settings"), nested("membership.views", "partial"))
    settings = tomli_w.dumps(tables)

    @lru_cache(maxsize=1)
    def charter_of(members: tuple[Member, ...]) -> bytes:
        at = "the members of a charter"
        nodes = [RawNode(row.node, {}, at) for row in members]
        edges = [RawEdge(members[0].node, row.node, {}, at) for row in members[1:]]
        star = Overlay("contacts", assemble(RawGraph({}, nodes, edges), at))
        overlay = nodelink.render(star).decode()
        return Charter(run=run, config=settings, overlay=overlay, members=members).encode()

    return lambda members: charter_of(tuple(members[:INVITED]))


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
        exchanges = plan.algorithm.bundles or plan.config.final != "none"
        return overlay.neighbors(node) if exchanges else ()
    if node == COORDINATOR:
        return plan.nodes
    others = tuple(other for other in plan.nodes if other != node)
    return (COORDINATOR, *(others if links_workers(plan.algorithm) else ()))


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
    is_hub, cover = place.node == COORDINATOR, cover_of(plan, place.node)
    return SumSettings(
        masks=Masks(
            place.node,
            place.boot,
            place.keys.secret if place.keys else place.random(32),
            place.keys.public_of if place.keys else None,
        ),
        bytes=plan.sums_bytes,
        most=most_nodes(plan.sums_bytes),
        gives=not is_hub and cover > 0,
        cover=cover,
        ways=ways,
        is_hub=is_hub,
    )

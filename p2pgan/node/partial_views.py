"""Decides whether a run uses partial membership views, and builds a node's initial views."""

import hashlib
import heapq
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import lru_cache, partial
from typing import Final

import msgspec
import tomli_w

from p2pgan.config.daemon import TABLE_NODES_MAX, VIEW_SIZES, MembershipConfig
from p2pgan.config.toml import merge, nested, tables_of
from p2pgan.errors import ConfigError, OverlayError
from p2pgan.node.members import KnownMembers, known_to, shuffled
from p2pgan.node.saving import NodePlace
from p2pgan.overlay.addresses import check_address
from p2pgan.overlay.formats import nodelink
from p2pgan.overlay.graph import Overlay, RawEdge, RawGraph, RawNode, assemble, is_id
from p2pgan.plan.compatibility import conflicts
from p2pgan.plan.plan import RunPlan
from p2pgan.protocol.links.charter import Charter
from p2pgan.protocol.links.handshake import PARTIAL_VIEWS
from p2pgan.protocol.messages import Contact, Member
from p2pgan.protocol.settings import (
    MembershipSettings,
    OverlaySettings,
    PeerSettings,
    Timing,
    ViewSettings,
)
from p2pgan.seeds import stream

INVITED: Final = 8
"""Number of members listed for a newcomer: the one it contacted, and some fallbacks."""


def has_partial_views(plan: RunPlan) -> bool:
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


def _takes_views(plan: RunPlan) -> bool:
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
    settings: PeerSettings, plan: RunPlan, place: NodePlace, known: KnownMembers, timing: Timing
) -> PeerSettings:
    """Returns a peer's settings, changed so that it tracks only a few other nodes.

    The peer connects to the nodes of its active view, and keeps a passive view of replacements. A
    node of the initial overlay starts with its neighbors as the active view and random nodes as the
    passive one. A node that joins later starts with the node that admitted it, and the nodes which
    that one listed.
    """
    config, base, us = plan.config.membership, known.base, place.node
    rng = stream(plan.config.seed, us, "probes")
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
        around = replace(around, charter=_charter_of(place.run, known.config))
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


def _charter_of(run: str, config: str) -> Callable[[Sequence[Member]], bytes]:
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

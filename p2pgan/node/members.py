"""A machine's membership settings: known members, the mended overlay, and admission."""

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, replace
from functools import lru_cache, partial
from typing import Final, Literal

import msgspec
import numpy as np

from p2pgan import optional
from p2pgan.config.daemon import MembershipConfig
from p2pgan.node.saving import NodePlace
from p2pgan.overlay.analysis import metropolis_hastings_of, spectral_gap
from p2pgan.overlay.formats import nodelink
from p2pgan.overlay.graph import Overlay
from p2pgan.overlay.mending import adjacency_now
from p2pgan.protocol.links.charter import Charter
from p2pgan.protocol.messages import Member
from p2pgan.protocol.settings import (
    PRESETS,
    MembershipSettings,
    OverlaySettings,
    OverlayView,
    Timing,
)
from p2pgan.run.plan import RunPlan
from p2pgan.seeds import stream

GAP_NODES_MAX: Final = 200
"""Largest overlay whose spectral gap is recomputed at every change, in milliseconds."""

VIEWS_KEPT: Final = 64
"""Cached overlays: in virtual time many nodes see the same changes."""


@dataclass(frozen=True, kw_only=True)
class KnownMembers:
    """What a node knows of the members when it starts."""

    base: Overlay
    """The overlay that the run began with, with addresses."""
    config: str = ""
    """The shared settings as TOML, for newcomers; empty: inquiries are refused."""
    members: tuple[Member, ...] = ()
    """Later members, and those of which more is known than the overlay says."""
    address: str = ""
    """Where others reach us; empty: where we listen."""
    since: int = 0
    """This node's `Member.since`."""
    is_new: bool = False
    """Whether the node has just joined and needs a member's networks."""
    anchors: tuple[str, ...] = ()
    """As in `OverlaySettings`."""
    views: "Views | None" = None
    """Shared by the nodes of a simulation; `None`: the node computes its own."""


class Views:
    """Computes and caches the overlay for a set of members, by one rule for all nodes."""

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
    """The failure detector's timing; `None` if it is off.

    Args:
        auto: the preset that `auto` stands for in this shell; partial views are never `off`.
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
    return [peers[index] for index in rng.permutation(len(peers))]


def around_of(
    design: RunPlan, seat: NodePlace, company: KnownMembers, timing: Timing, views: Views
) -> OverlaySettings:
    """A peer's membership settings; `views` must have the members' base overlay."""
    has_last_step = design.config.final != "none"
    settings = MembershipSettings(
        members=_rows(seat, company),
        timing=timing,
        order=partial(shuffled, stream(design.config.seed, seat.node, "probes")),
        admits=design.config.membership.joins and not has_last_step,
        knows=known_to(seat),
    )
    around = OverlaySettings(
        membership=settings,
        overlay_of=views.of,
        is_new=company.is_new,
        anchors=company.anchors,
    )
    is_open = company.config and settings.admits
    return replace(around, charter=_charter_of(seat, company)) if is_open else around


def arrivals_of(
    design: RunPlan, seat: NodePlace, company: KnownMembers | None
) -> "optional.coordinator_settings.JoinSettings | str":
    """A coordinator's settings for admitting workers, or the reason why it admits none."""
    config = design.config
    if company is None or not company.config:
        return ""
    if not config.membership.joins:
        return "`membership.joins=false`"
    if reason := design.system.closed_because:
        return reason
    workers = (Member(node=n, address=company.base.address(n) or "") for n in design.nodes)
    return optional.coordinator_settings.JoinSettings(
        workers=tuple(workers),
        charter=_charter_of(seat, company),
        knows=known_to(seat),
        are_told=links_workers(design),
    )


def links_workers(plan: RunPlan) -> bool:
    """Whether workers connect to each other: MD-GAN's pass discriminators on, or copies of them."""
    return plan.algorithm.system == "split"


def _charter_of(place: NodePlace, known: KnownMembers) -> Callable[[Sequence[Member]], bytes]:
    """A function that encodes the run's charter for a list of members."""

    @lru_cache(maxsize=1)  # it is asked for in many parts
    def charter_of(members: tuple[Member, ...]) -> bytes:
        overlay = nodelink.render(known.base).decode()
        return Charter(
            run=place.run, config=known.config, overlay=overlay, members=members
        ).encode()

    return lambda members: charter_of(tuple(members))


def known_to(place: NodePlace) -> Callable[[str], bool]:
    """A test of whether a node's key is known; always true without keys."""
    return lambda node: place.keys is None or place.keys.public_of(node) is not None


def _rows(place: NodePlace, known: KnownMembers) -> tuple[Member, ...]:
    """All known members, this node included."""
    rows = {
        node: Member(node=node, address=known.base.address(node) or "") for node in known.base.nodes
    }
    rows |= {row.node: row for row in known.members}
    ours = rows.get(place.node, Member(node=place.node, since=known.since))
    # A newcomer that comes back may listen elsewhere than the members remember.
    address = known.address or ("" if known.since else ours.address)
    rows[place.node] = msgspec.structs.replace(
        ours, boot=place.boot, address=address, state="alive"
    )
    return tuple(rows[node] for node in sorted(rows))

"""Turns the timeline of `virtual.scenario` into outages, which join the random ones."""

import math
from collections.abc import Iterable
from dataclasses import replace
from typing import Final

from p2pgan.config.scenario import Change, changes
from p2pgan.errors import nearest
from p2pgan.overlay.graph import Overlay
from p2pgan.sim.virtual.faults import Kind, Outage

_KINDS: Final[dict[str, Kind]] = {
    "cut": "cut",
    "split": "partition",
    "stop": "crash",
    "sleep": "absence",
    "speed": "speed",
}

_OF_LINKS: Final = ("cut", "partition")
_OF_NODES: Final = ("crash", "absence")


def planned_outages(entries: Iterable[str], overlay: Overlay) -> list[Outage]:
    """Returns a scenario's outages by their start. One that nothing ends lasts for good.

    Raises:
        ConfigError: for an entry that names no node or link of the overlay, or changes nothing.
    """
    planned: list[Outage] = []
    for change in changes(entries):
        _check_names(change, overlay)
        each = [frozenset({node}) for node in sorted(change.nodes)]
        if change.verb == "heal":
            _end(planned, change, _OF_LINKS, change.nodes)
        elif change.verb == "return":
            for node in each:
                _end(planned, change, _OF_NODES, node)
        else:
            kind = _KINDS[change.verb]
            for nodes in [change.nodes] if kind in _OF_LINKS else each:
                if kind in _OF_NODES and _lasting(planned, _OF_NODES, nodes):
                    raise change.error(f"`{min(nodes)}` has not returned by then")
                span = {"from_s": change.at_s, "to_s": math.inf}
                planned.append(Outage(kind=kind, nodes=nodes, speed=change.factor, **span))
    return planned


def _check_names(change: Change, overlay: Overlay) -> None:
    for node in sorted(change.nodes - {*overlay.nodes}):
        raise change.error(f"the overlay has no node `{node}`", nearest(node, overlay.nodes))
    if change.verb == "cut" and max(change.nodes) not in overlay.neighbors(min(change.nodes)):
        raise change.error("the overlay has no such link", "`split` parts any nodes from the rest")
    if change.verb == "split" and len(change.nodes) == len(overlay.nodes):
        raise change.error("no node is left on the other side", "name the nodes of one side")


def _lasting(planned: list[Outage], kinds: tuple[str, ...], nodes: frozenset[str]) -> list[int]:
    """Returns the places of the open outages of these nodes, or of all if `nodes` is empty."""
    return [
        place
        for place, one in enumerate(planned)
        if one.kind in kinds and one.to_s == math.inf and (not nodes or one.nodes == nodes)
    ]


def _end(
    planned: list[Outage], change: Change, kinds: tuple[str, ...], nodes: frozenset[str]
) -> None:
    if not (places := _lasting(planned, kinds, nodes)):
        earlier = "`cut` or `split`" if kinds == _OF_LINKS else "`stop` or `sleep`"
        raise change.error(f"it ends no earlier {earlier}", "name the same nodes as there")
    for place in places:
        planned[place] = replace(planned[place], to_s=change.at_s)

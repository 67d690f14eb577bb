"""Gives each node of a run its slot in a generator that tells the sites apart.

A slot follows from the node's name, unless a group file lists a secret one. Whoever has only the
generator, as in an export, then cannot tell whose part is whose.
"""

import hashlib
import secrets
from collections.abc import Iterable
from dataclasses import replace
from typing import Final

from p2pgan.config.run import RunConfig
from p2pgan.gan.model import Model
from p2pgan.gan.size_table import SizeTable
from p2pgan.overlay.graph import Overlay
from p2pgan.overlay.group_file import Slots, history_of, slots_of, with_slots
from p2pgan.types import COORDINATOR

_SLOTS: Final = range(256)
"""The slots of a `joint-` generator, which a group file deals out before it has a model."""


def size_table_of(config: RunConfig, model: Model, overlay: Overlay) -> SizeTable:
    """Returns the table of image counts, with the slots of the overlay's nodes."""
    is_relayed, nodes = model.kind.traits.relays_rows, _in_order(overlay)
    slots = _listed_slots(overlay, model.sites[1])
    if is_relayed:  # no newcomer takes the slot of a site that the generator has known
        nodes = [*history_of(overlay).sites, *nodes]
    table = SizeTable.of(
        model.sites, [], is_trusting=config.robust.is_trusting, _withdrawn=config.withdrawn_slots
    )
    table = replace(table, slots=slots, is_relayed=is_relayed)
    for node in nodes:
        slots[node] = table.slot(node)
    return table


def follow_names(overlay: Overlay, nodes: Iterable[str]) -> bool:
    """Returns whether the name of one of these nodes tells its slot."""
    listed = _listed_slots(overlay, len(_SLOTS))
    return any(not (node.isdecimal() or node == COORDINATOR or node in listed) for node in nodes)


def moves_of(overlay: Overlay) -> dict[int, int]:
    """Returns the secret slot of each site that has had one from its name, by that slot."""
    slots = slots_of(overlay)
    return {old: slots.sites[site] for site, old in slots.moved_from.items() if site in slots.sites}


def with_secret_slots(group: Overlay) -> Overlay:
    """Returns an edition in which every present and former site has a secret slot.

    A site keeps the one that it has. Nodes that are only numbered need none. A generator whose
    slots have followed from names needs a free slot for each site; otherwise they stay.
    """
    history, known = history_of(group), slots_of(group)
    sites = [*dict.fromkeys([*history.sites, *sorted({*group.nodes} - {COORDINATOR})])]
    if not known.sites and all(map(str.isdecimal, sites)):
        return group
    slots, moved_from = {**known.sites}, {**known.moved_from} if history.continues else {}
    if history.continues and not known.sites:
        if len(history.sites) + len(sites) > len(_SLOTS):
            return group
        moved_from = {**SizeTable.of((1, len(_SLOTS)), history.sites, is_trusting=True).slots}
    # With the keys as the secret, the same lines give the same file again.
    secret = repr(sorted(group.public_keys.items())) if group.public_keys else secrets.token_hex()
    for site in (one for one in sites if one not in slots):
        taken, left = {*slots.values()}, {*moved_from.values()}
        drawn = sorted(
            _SLOTS, key=lambda n: hashlib.sha256(f"{secret} {site} {n}".encode()).digest()
        )
        slots[site] = min(drawn, key=lambda slot: (slot in taken, slot in left))
        moved_from = {one: old for one, old in moved_from.items() if old != slots[site]}
    return with_slots(group, Slots(sites=slots, moved_from=moved_from))


def _listed_slots(overlay: Overlay, count: int) -> dict[str, int]:
    """Returns the slots that an overlay fixes, in a generator with `count` of them."""
    slots = {**slots_of(overlay).sites}
    if count < len(_SLOTS):  # the generator has room only for the present sites
        present = sorted(slots.keys() & {*overlay.nodes}, key=lambda node: (slots[node], node))
        slots = {node: place % count for place, node in enumerate(present)}
    named = overlay.graph.nodes(data="slot")
    return slots | {node: slot % count for node, slot in named if type(slot) is int}


def _in_order(overlay: Overlay) -> list[str]:
    """Returns the nodes in the order in which they choose slots, however the overlay lists them.

    Nodes that have joined come last, so that they never take the slot of one that is training.
    """
    arrivals = overlay.graph.nodes(data="join_order")
    places = {node: since if type(since) is int else 0 for node, since in arrivals}
    return sorted(places, key=lambda node: (places[node], node))

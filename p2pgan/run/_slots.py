"""Gives each node of a run its slot in a generator that tells the sites apart."""

from dataclasses import replace

from p2pgan.config.run import RunConfig
from p2pgan.gan.models import Model
from p2pgan.gan.sites.groups import SizeTable
from p2pgan.overlay._editions import history_of
from p2pgan.overlay.graph import Overlay


def size_table_of(config: RunConfig, model: Model, overlay: Overlay) -> SizeTable:
    """Returns the table of image counts, with the slots of the overlay's nodes."""
    is_relayed = model.kind.traits.relays_rows
    nodes = _in_order(overlay) if is_relayed or config._has.ordered_slots else overlay.nodes
    if is_relayed:  # no newcomer takes the slot of a site that the generator has known
        nodes = [*history_of(overlay).sites, *nodes]
    table = SizeTable.of(
        model.sites, nodes, is_trusting=config.robust.is_trusting, _withdrawn=config.withdrawn_slots
    )
    # In a study the overlay lists only this site, so the slot comes from its attribute.
    named = overlay.graph.nodes(data="slot")
    own = {node: slot % model.sites[1] for node, slot in named if type(slot) is int}
    return replace(table, slots={**table.slots, **own}, is_relayed=is_relayed)


def _in_order(overlay: Overlay) -> list[str]:
    """Returns the nodes in the order in which they choose slots, however the overlay lists them.

    Nodes that have joined come last, so that they never take the slot of one that is training.
    """
    arrivals = overlay.graph.nodes(data="join_order")
    places = {node: since if type(since) is int else 0 for node, since in arrivals}
    return sorted(places, key=lambda node: (places[node], node))

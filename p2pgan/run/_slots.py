"""Gives each node of a run its slot in a generator that tells the sites apart."""

from dataclasses import replace

from p2pgan.config.run import RunConfig
from p2pgan.gan.models import Model
from p2pgan.gan.sites.groups import SizeTable
from p2pgan.overlay.graph import Overlay


def size_table_of(config: RunConfig, model: Model, overlay: Overlay) -> SizeTable:
    """Returns the table of image counts, with the slots of the overlay's nodes."""
    # Sites may list the nodes in different orders, and must still give them the same slots.
    nodes = sorted(overlay.nodes) if model.kind.is_joint or config.revision > 5 else overlay.nodes
    table = SizeTable.of(model.sites, nodes, is_trusting=config.robust.is_trusting)
    # In a study the overlay lists only this site, so the slot comes from its attribute.
    named = overlay.graph.nodes(data="slot")
    own = {node: slot % model.sites[1] for node, slot in named if type(slot) is int}
    return replace(table, slots={**table.slots, **own})

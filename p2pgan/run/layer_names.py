"""Names the tensors in a network's flat vector, for a user's draw and mixer."""

from itertools import accumulate

from p2pgan.gan.networks import Network
from p2pgan.types import Net


def layers_of(net: Net, network: Network) -> dict[str, slice]:
    """Returns where each tensor lies, in the vector's order.

    A tensor of a user's module keeps its name. Any other is named by the number of its layer among
    those that have tensors, and by its role, as in `G.0.weight` or `D.2.bias`.
    """
    names: dict[int, str] = {}
    filled = [(layer, places) for layer, places in network.placed if places]
    for number, (layer, places) in enumerate(filled):
        own = [entry.names[0] for entry in getattr(layer, "entries", ())]
        roles = [slot.role for slot in layer.slots()]
        for turn, (place, role) in enumerate(zip(places, roles, strict=True)):
            count = roles[:turn].count(role) if roles.count(role) > 1 else ""
            names[place] = f"{net}.{own[turn]}" if own else f"{net}.{number}.{role}{count}"
    ends = [0, *accumulate(slot.size for slot in network.slots)]
    return {names[place]: slice(ends[place], ends[place + 1]) for place in sorted(names)}

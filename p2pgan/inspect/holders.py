"""Who has which discriminator, where they change places (`gossip-swap`)."""

from collections.abc import Iterable, Mapping

from p2pgan.record.schema import NodeStarted, Record, VectorMixed, VectorReturned, VectorSent


def holders(records: Iterable[Record]) -> Mapping[str, str]:
    """For `gossip-swap`: the origin (a node's life) of the discriminator each node ends with.

    A restarted node begins with a new copy from its checkpoint, while its earlier one may be
    elsewhere. Nodes that swapped nothing are omitted.
    """
    held: dict[str, str] = {}
    for record in records:
        match record.body:
            case NodeStarted():
                held.pop(record.node, None)
            case VectorSent(purpose="swap", origin=str(origin)):
                held.setdefault(record.node, origin)
            case VectorMixed(purpose="swap", origin=str(origin)):
                held[record.node] = origin
            case VectorReturned(purpose="swap", origin=str(origin)):
                held[record.node] = origin
    return held

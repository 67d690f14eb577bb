"""Whether the nodes of a logged run replace their neighbors over time."""

from collections.abc import Mapping

from p2pgan.config.daemon import TABLE_NODES_MAX


def has_partial_views(settings: Mapping[str, object], nodes: int) -> bool:
    membership = settings.get("membership")
    views = membership.get("views", "auto") if isinstance(membership, dict) else "auto"
    return views == "partial" or (views == "auto" and nodes > TABLE_NODES_MAX)

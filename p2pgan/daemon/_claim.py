"""Goes once `node_plan` imports `directory`."""

from p2pgan.daemon.directory import claim

__all__ = ["claim"]

"""Goes once `_other_sites` imports `startup`."""

from p2pgan.daemon.startup import prepared_address

__all__ = ["prepared_address"]

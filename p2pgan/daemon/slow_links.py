"""Notices that probes are timed for a faster network than the node is on."""

from collections.abc import Mapping
from typing import Any, Final

SUSPICIONS_BORNE: Final = 3
"""False suspicions before the owner is told; a false death is told at once."""

ADVICE: Final = (
    "warning: `{}` was taken for gone while its connection stood: the link is too slow for the "
    "probes of `membership.preset=lan` (hint: start all nodes with `--set membership.preset=wan`)"
)


class SlowLinks:
    """Reads a node's records for neighbors that were missed and had been there all the time."""

    def __init__(self) -> None:
        self._connected: set[str] = set()
        self._missed: set[str] = set()
        """Suspects whose connection has stood since they became so."""
        self._errors = 0

    def advice(self, kind: str, fields: Mapping[str, Any]) -> str:
        """A line for the owner, once; else nothing."""
        peer = fields.get("peer", "")
        match kind:
            case "peer_joined":
                self._connected.add(peer)
            case "peer_lost" if fields["reason"] != "silent":
                self._connected.discard(peer)
                self._missed.discard(peer)
            case "peer_suspected" | "peer_lost" if peer in self._connected:
                self._missed.add(peer)
            case "peer_recovered" if peer in self._missed and self._errors < SUSPICIONS_BORNE:
                self._missed.remove(peer)
                self._errors += SUSPICIONS_BORNE if fields["state"] == "dead" else 1
                if self._errors >= SUSPICIONS_BORNE:
                    return ADVICE.format(peer)
        return ""

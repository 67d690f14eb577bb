"""Before a run begins, daemons tell each other the form, color and classes of their images.

Each node passes on all that it has heard, so that all come to the same findings and choose the same
model and classes from them. A node that has heard of every site, or waits no longer, marks its
findings as final. Others adopt final findings as they are, since that node's choice is made.

The findings ride on `Inquire`. A node that already runs answers that with its charter, which tells
a late node what has been chosen.
"""

import hashlib
from collections.abc import Collection, Iterable
from typing import Final

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from p2pgan.protocol import events as ev
from p2pgan.protocol.instructions import Reply, Send
from p2pgan.protocol.messages import (
    MAX_LISTED,
    MAX_MASK_MARKS,
    MAX_NAME_CHARS,
    PROTOCOL_VERSION,
    Findings,
    Inquire,
    Invitation,
    Refuse,
    SiteImages,
)

_CLASSES_BYTES: Final = 3_000
"""The most bytes of all class names, which must fit into one header beside the sites."""

READING: Final = SiteImages(0, 0, has_color=False, has_classes=False, is_reading=True)
"""What a node says until it knows its images."""


class Meeting:
    """Collects what the nodes of an overlay say about their images. It does no I/O."""

    def __init__(
        self, node: str, nodes: Collection[str], images: SiteImages, classes: Iterable[str]
    ) -> None:
        self._node, self._nodes = node, sorted(nodes)
        self.findings = Findings(
            overlay=hashlib.blake2b(repr(self._nodes).encode(), digest_size=8).hexdigest(),
            sites=tuple(images if one == node else None for one in self._nodes),
            classes=_listed(classes),
        )
        self.running: list[str] = []
        """The neighbors that have begun already, and will tell the run's settings."""
        self._peers: dict[str, None] = {}
        self._routes: dict[bytes, None] = {}

    @property
    def unheard(self) -> list[str]:
        """The nodes whose images are unknown."""
        pairs = zip(self._nodes, self.findings.sites, strict=True)
        return [node for node, images in pairs if images is None or images.is_reading]

    @property
    def reading(self) -> list[str]:
        """Those of the `unheard` nodes that have said that they are reading their images."""
        pairs = zip(self._nodes, self.findings.sites, strict=True)
        return [node for node, images in pairs if images and images.is_reading]

    @property
    def is_over(self) -> bool:
        """Whether there is nothing left to wait for."""
        return self.findings.is_final or bool(self.running) or not self.unheard

    def tell(
        self,
        images: SiteImages,
        classes: Iterable[str],
        units: tuple[str, ...] = (),
        masks: Iterable[str] = (),
    ) -> list[Send | Reply]:
        """Adds the images of this node, which was `READING`, and returns the messages to send."""
        sites = tuple(images if one == self._node else None for one in self._nodes)
        told = replace(
            self.findings, sites=sites, classes=_listed(classes), units=units, masks=_marks(masks)
        )
        return self._changed(self._merged(told))

    def conclude(self) -> list[Send | Reply]:
        """Makes the findings final, and returns the messages that say so."""
        return self._changed(replace(self.findings, is_final=True))

    def handle(self, event: object) -> list[Send | Reply]:
        """Takes note of an event of the network, and returns the messages to send."""
        match event:
            case ev.LinkUp(peer=peer):
                self._peers[peer] = None
                return [Send(peer=peer, message=self._word())]
            case ev.LinkDown(peer=peer):
                self._peers.pop(peer, None)
            case ev.Answered(message=Invitation()) if event.peer not in self.running:
                self.running.append(event.peer)
            case ev.Answered(message=Inquire(findings=Findings() as heard)):
                return self._changed(self._merged(heard))
            case ev.Received(message=Inquire(findings=Findings() as heard)):
                # A caller that this node cannot call back hears the news on its own connection.
                is_known = event.route in self._routes
                self._routes = dict.fromkeys([*self._routes, event.route][-MAX_LISTED:])
                orders = self._changed(self._merged(heard))
                answer = Reply(route=event.route, message=self._word())
                return orders if orders or is_known else [answer]
            case ev.Received(message=Inquire()):
                text = "the run has not begun yet; try again in a moment"
                refusal = Refuse(clock=0, node=self._node, code="closed", text=text)
                return [Reply(route=event.route, message=refusal)]
        return []

    def _merged(self, heard: Findings) -> Findings:
        own = self.findings
        if own.is_final or (heard.overlay, len(heard.sites)) != (own.overlay, len(own.sites)):
            return own
        if heard.is_final:
            return replace(heard, classes=heard.classes and _listed(heard.classes))
        sites = tuple(
            ours if ours and not ours.is_reading else theirs or ours
            for ours, theirs in zip(own.sites, heard.sites, strict=True)
        )
        own = replace(own, units=tuple(sorted({*own.units, *heard.units})[:2]))
        own = replace(own, masks=_marks([*(own.masks or ()), *(heard.masks or ())]))
        if own.classes is None or heard.classes is None:
            return replace(own, sites=sites, classes=None)
        return replace(own, sites=sites, classes=_listed([*own.classes, *heard.classes]))

    def _changed(self, findings: Findings) -> list[Send | Reply]:
        if findings == self.findings:
            return []
        self.findings = findings
        orders: list[Send | Reply] = [Send(peer=peer, message=self._word()) for peer in self._peers]
        return orders + [Reply(route=route, message=self._word()) for route in self._routes]

    def _word(self) -> Inquire:
        return Inquire(clock=0, protocol=PROTOCOL_VERSION, findings=self.findings)


def _marks(marks: Iterable[str]) -> tuple[str, ...] | UnsetType:
    """Returns the first distinct marks in order. A run without masks sends no such field."""
    return tuple(sorted({*marks})[:MAX_MASK_MARKS]) or UNSET


def _listed(classes: Iterable[str]) -> tuple[str, ...] | None:
    """Returns the distinct class names in order, or `None` if they do not fit into a message."""
    names = sorted(set(classes))
    is_short = all(len(name) <= MAX_NAME_CHARS for name in names) and len(names) <= MAX_LISTED
    fits = is_short and len("".join(names).encode(errors="replace")) <= _CLASSES_BYTES
    return tuple(names) if fits else None

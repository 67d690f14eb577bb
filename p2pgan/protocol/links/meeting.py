"""Before a run begins, daemons tell each other the form, color and classes of their images.

Each node passes on all that it has heard, so that all come to the same findings and choose the same
model and classes from them. A node that has heard of every site, or waits no longer, marks its
findings as final. Others adopt final findings as they are, since that node's choice is made.

The findings ride on `Inquire`. A node that already runs answers that with its charter, which tells
a late node what has been chosen.

The findings also have the best generator that any node could start from, so a node that has heard
of every site knows the one that all take. Nodes of another edition have no part in any of this,
whether they are waiting or running.

Nodes that start together then wait until all are ready to train. Each has a counter, which is odd
while it is ready, and of which the highest value wins. A node that loses a ready neighbor raises
that neighbor's counter, and a node that hears a wrong one of its own raises it again.
"""

import hashlib
from collections.abc import Collection, Iterable
from itertools import zip_longest
from typing import Final, NamedTuple

from msgspec import UNSET, UnsetType, json
from msgspec.structs import replace

from p2pgan.config.sites import edition_number
from p2pgan.protocol import events as ev
from p2pgan.protocol.instructions import Reply, Send
from p2pgan.protocol.links.charter import Connection, is_from_member
from p2pgan.protocol.links.handshake import other_protocol
from p2pgan.protocol.messages import (
    MAX_LISTED,
    MAX_MASK_MARKS,
    MAX_NAME_CHARS,
    PROTOCOL_VERSION,
    Begun,
    Findings,
    Hello,
    Inquire,
    Invitation,
    Refuse,
    SiteImages,
    Start,
)

_CLASSES_BYTES: Final = 3_000
"""The most bytes of all class names, which must fit into one header beside the sites."""

_LAST_COUNT: Final = 255
"""A counter of readiness stays at this value, so a link that keeps breaking delays nobody."""

NO_IMAGES: Final = SiteImages(0, 0, has_color=False, has_classes=False)
"""What a node says that has no images, or need not describe them."""

READING: Final = SiteImages(0, 0, has_color=False, has_classes=False, is_reading=True)
"""What a node says until it knows its images."""


class Proposal(NamedTuple):
    """What a node says of itself from its first word on. `Findings` documents the fields."""

    edition: str | UnsetType = UNSET
    start: Start | UnsetType = UNSET
    is_resumed: bool | UnsetType = UNSET


class Meeting:
    """Collects what the nodes of an overlay say about their images. It does no I/O."""

    def __init__(
        self,
        node: str,
        nodes: Collection[str],
        images: SiteImages,
        classes: Iterable[str],
        terms: str = "",
        proposal: Proposal | None = None,
    ) -> None:
        """Only nodes with the same `nodes` and the same `terms` take part in one meeting."""
        self._node, self._nodes = node, sorted(nodes)
        self.findings = Findings(
            overlay=hashlib.blake2b(json.encode([self._nodes, terms]), digest_size=8).hexdigest(),
            sites=tuple(images if one == node else None for one in self._nodes),
            classes=_listed(classes),
            **(proposal or Proposal())._asdict(),
        )
        self.running: list[str] = []
        """The neighbors that have begun already, and will tell the run's settings."""
        self.has_begun = False
        """Whether any neighbor is past the meeting, even one that tells no settings."""
        self.strangers: dict[str, int] = {}
        """The neighbors whose overlay has other nodes or terms, with their editions, or with 0."""
        self.refusals: dict[str, str] = {}
        """The neighbors with another protocol, and the text that says who must upgrade."""
        self._begun: dict[str, str] = {}
        """The running neighbors of this edition, with the fingerprint of their start."""
        self._starting: set[str] = set()
        """The nodes that begin anew while this one resumes. They follow once it runs."""
        self._is_ready = self._were_all_ready = False
        self._peers: dict[str, None] = {}
        self._routes: dict[bytes, None] = {}
        self._callers: dict[str, bytes] = {}
        """The connections that running neighbors have opened."""

    @property
    def connections(self) -> list[Connection]:
        return [*self._peers, *self._routes, *self._callers.values()]

    @property
    def start(self) -> str:
        """The fingerprint of the generator that the run starts from; empty for new networks."""
        proposed = self.findings.start.fingerprint if self.findings.start else ""
        return max(self._begun.values(), default=proposed)

    @property
    def later(self) -> dict[str, int]:
        """The neighbors that have a later edition than this node, with its number."""
        own = edition_number(self.findings.edition or "")
        return {node: number for node, number in self.strangers.items() if number > own > 0}

    @property
    def is_alone(self) -> bool:
        """Whether no other node of the run has been heard of."""
        return not (self.has_begun or self._starting) and len(self.absent) == len(self._nodes) - 1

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
    def absent(self) -> list[str]:
        """The nodes of which nothing has been heard."""
        pairs = zip(self._nodes, self.findings.sites, strict=True)
        return [node for node, images in pairs if images is None]

    @property
    def unready(self) -> list[str]:
        """The nodes that training waits for, without those that final findings have given up."""
        if self.has_begun or self._were_all_ready:
            return []
        given_up = self.unheard if self.findings.is_final else ()
        counts = zip(self._nodes, self.findings.readiness, strict=False)
        ready = {node for node, count in counts if count % 2} | self._starting
        return [node for node in self._nodes if node not in ready and node not in given_up]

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

    def get_ready(self, classes: Iterable[str] = ()) -> list[Send | Reply]:
        """Notes that this node could train on `classes` now, and returns the messages to send."""
        self._is_ready = True
        return self._changed(self._merged(replace(self.findings, classes=_listed(classes))))

    def handle(self, event: object) -> list[Send | Reply]:
        """Takes note of an event of the network, and returns the messages to send."""
        match event:
            case ev.LinkUp(peer=peer):
                self._peers[peer] = None
                return [Send(peer=peer, message=self._word())]
            case ev.LinkDown(peer=peer) if peer in self._peers:
                del self._peers[peer]
                return self._changed(self._marked(self.findings, peer, is_ready=False))
            case ev.Answered(message=Inquire() | Invitation() as word) if _is_foreign(word):
                self.refusals[event.peer] = self._refusal(event.peer, word).text
            case ev.Received(message=Hello() | Inquire() as word) if _is_foreign(word):
                caller = word.node if isinstance(word, Hello) else event.caller or "the caller"
                return [Reply(route=event.route, message=self._refusal(caller, word))]
            case ev.Answered(message=Begun() as begun):
                self._meet_running(event.peer, begun.edition, begun.fingerprint)
            case ev.Answered(message=Invitation() | Refuse()):
                self._hear_running(event.peer, tells_settings=type(event.message) is Invitation)
            case ev.Received(message=Hello() as hello):
                self._hear_hello(event, hello)
            case ev.Answered(message=Inquire(findings=Findings() as heard)):
                self._compare(event.peer, heard)
                return self._changed(self._merged(heard))
            case ev.Received(message=Inquire(findings=Findings() as heard)):
                if not is_from_member(event, self._nodes):
                    return []
                self._compare(event.caller, heard)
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

    def _refusal(self, peer: str, word: Hello | Inquire | Invitation) -> Refuse:
        refusal = other_protocol(self._node, peer, word.protocol)
        return Refuse(clock=0, node=self._node, code=refusal.code, text=refusal.text)

    def _compare(self, peer: str | None, heard: Findings) -> None:
        if peer is not None:
            self.strangers.pop(peer, None)
            self.refusals.pop(peer, None)
            if heard.overlay != self.findings.overlay:
                self.strangers[peer] = edition_number(heard.edition or "")

    def _meet_running(self, peer: str, edition: str, start: str) -> None:
        if self.findings.edition and edition != self.findings.edition:
            self._begun.pop(peer, None)
            self.strangers[peer] = edition_number(edition)
        else:
            self._begun[peer], self.has_begun = start, True

    def _hear_running(self, peer: str, *, tells_settings: bool) -> None:
        """Takes a running node's answer. One of this edition has sent `Begun` before it."""
        if self.findings.edition and peer not in self._begun:
            self.strangers.setdefault(peer, 0)
            return
        self.has_begun = True
        if tells_settings and peer not in self.running:
            self.running.append(peer)

    def _hear_hello(self, event: ev.Received, hello: Hello) -> None:
        if hello.node not in self._nodes or event.caller not in (None, hello.node):
            self.has_begun = self.has_begun or not self.findings.edition
            return
        told = dict(hello.settings)
        self._meet_running(hello.node, told.get("edition", ""), told.get("start_fingerprint", ""))
        if hello.node in self._begun:
            self._callers[hello.node] = event.route

    def _merged(self, heard: Findings) -> Findings:
        own = self.findings
        if (heard.overlay, len(heard.sites)) != (own.overlay, len(own.sites)):
            return own
        if heard.is_resumed != own.is_resumed:
            if own.is_resumed:
                self._starting |= {
                    n for n, site in zip(self._nodes, heard.sites, strict=True) if site
                }
            return own
        counts = zip_longest(own.readiness, heard.readiness[: len(own.sites)], fillvalue=0)
        return replace(self._with_images(heard), readiness=bytes(map(max, counts)))

    def _with_images(self, heard: Findings) -> Findings:
        own = self.findings
        if own.is_final:
            return own
        if heard.is_final:
            classes = heard.classes and _listed(heard.classes)
            return replace(heard, classes=classes, edition=own.edition)
        if heard.start and not (own.start and own.start > heard.start):
            own = replace(own, start=heard.start)
        sites = tuple(
            ours if ours and not ours.is_reading else theirs or ours
            for ours, theirs in zip(own.sites, heard.sites, strict=True)
        )
        own = replace(own, units=tuple(sorted({*own.units, *heard.units})[:2]))
        own = replace(own, masks=_marks([*(own.masks or ()), *(heard.masks or ())]))
        if own.classes is None or heard.classes is None:
            return replace(own, sites=sites, classes=None)
        return replace(own, sites=sites, classes=_listed([*own.classes, *heard.classes]))

    def _marked(self, findings: Findings, node: str, *, is_ready: bool) -> Findings:
        """Returns `findings` with a node's counter raised, if it says otherwise than `is_ready`."""
        counts = bytearray(findings.readiness.ljust(len(self._nodes), b"\0"))
        place = self._nodes.index(node)
        if counts[place] % 2 == is_ready or counts[place] == _LAST_COUNT:
            return findings
        counts[place] += 1
        return replace(findings, readiness=bytes(counts))

    def _changed(self, findings: Findings) -> list[Send | Reply]:
        findings = self._marked(findings, self._node, is_ready=self._is_ready)
        is_news, self.findings = findings != self.findings, findings
        # The first node to begin closes its connections, which must not hold the others back.
        self._were_all_ready = self._is_ready and not self.unready
        if not is_news:
            return []
        orders: list[Send | Reply] = [Send(peer=peer, message=self._word()) for peer in self._peers]
        return orders + [Reply(route=route, message=self._word()) for route in self._routes]

    def _word(self) -> Inquire:
        return Inquire(clock=0, protocol=PROTOCOL_VERSION, findings=self.findings)


def _is_foreign(word: Hello | Inquire | Invitation) -> bool:
    return word.protocol != PROTOCOL_VERSION


def _marks(marks: Iterable[str]) -> tuple[str, ...] | UnsetType:
    """Returns the first distinct marks in order. A run without masks sends no such field."""
    return tuple(sorted({*marks})[:MAX_MASK_MARKS]) or UNSET


def _listed(classes: Iterable[str]) -> tuple[str, ...] | None:
    """Returns the distinct class names in order, or `None` if they do not fit into a message."""
    names = sorted(set(classes))
    is_short = all(len(name) <= MAX_NAME_CHARS for name in names) and len(names) <= MAX_LISTED
    fits = is_short and len("".join(names).encode(errors="replace")) <= _CLASSES_BYTES
    return tuple(names) if fits else None

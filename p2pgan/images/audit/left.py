"""Lists what has left a site's machine, from its log."""

from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Any, Final

from p2pgan.images.audit.group_record import public_keys
from p2pgan.mixing.algorithms import ALGORITHMS, algorithm
from p2pgan.record import schema
from p2pgan.record.rundir import records_of
from p2pgan.results.saved import Run
from p2pgan.stored.results import OTHER_EXCHANGES, passed_on_parts, with_sketches
from p2pgan.types import COORDINATOR

IN_WORDS: Final = {
    "G": "the generator's weights",
    "D": "the discriminator's weights",
    "feedback": "the discriminator's verdicts on generated images",
    "sums": "masked statistics of held-out images",
    "images": "generated images",
    "masked": "masked weights",
    "relayed": "other sites' contributions, passed on",
    "progress": "name, address, settings, progress, votes and verdicts",
}

_EXCHANGES: Final = (
    *("mix", "adopt", "update", "move", "swap", "pair", "answer", "mass"),
    *("average", "judge", "model", "result"),
    *OTHER_EXCHANGES,
)
"""The kinds of message that carry networks."""

_WITH_RECORDS: Final = ("feedback", "masked", "images")
"""Other kinds of which a daemon logs each message."""


def what_left(run: Run, node: str, names: Mapping[str, str], family: str) -> list[dict[str, Any]]:
    """Returns what a node has sent to others, according to its log.

    Each row has the receiver, its public key, the kind of content and the number of bytes.
    `names` has the name of each node's site. Where the log has only counts of messages, the row
    names all nodes that they may have gone to.
    """
    sent, counted, peers = Counter[tuple[str, str]](), Counter[str](), set[str]()
    # The coordinator has no images, so its audit covers what the workers sent.
    senders = {*run.overlay.nodes} - {node} if node == COORDINATOR else {node}
    relays = passed_on_parts(run.directory.path, family)
    for record in (one for one in records_of(run.directory) if one.node in senders):
        match body := record.body:
            case schema.VectorSent():
                kinds: list[str] = [*body.nets] or [body.purpose or ""]
                if relays and body.origin not in (None, record.node):
                    kinds = ["relayed"]
                sent[body.peer, _words(kinds)] += body.bytes
                peers.add(body.peer)
            case schema.PeerJoined():
                peers.add(body.peer)
            case schema.Traffic():
                for kind, tally in body.sent.items():
                    counted[kind] += tally.payload_bytes or tally.bytes or 0
    peers = peers or {one for own in senders for one in run.overlay.adjacency.get(own, ())}
    anyone = next(iter(peers)) if len(peers) == 1 else ""
    has_vectors, nets = bool(sent), sorted({net for group in _groups(run) for net in group})
    for kind, size in counted.items():
        kind, _, peer = kind.partition(" to ")
        if kind in _EXCHANGES and not has_vectors:
            sent[peer or anyone, _words(nets)] += size
        elif kind in IN_WORDS and not (has_vectors and kind in _WITH_RECORDS):
            sent[peer or anyone, IN_WORDS[kind]] += size
        elif kind not in (*_EXCHANGES, *_WITH_RECORDS):
            sent[peer or anyone, IN_WORDS["progress"]] += size
    keys = public_keys(run, node)
    several = ", ".join(sorted(names.get(one, one) for one in peers)) or "other nodes"
    return [
        {
            "to": names.get(peer, peer) or several,
            "key": keys.get(peer),
            "what": _in_full(what, family),
            "bytes": size,
        }
        for (peer, what), size in sorted(sent.items())
        if size
    ]


def _words(kinds: Iterable[str]) -> str:
    return " and ".join(IN_WORDS.get(kind, f"`{kind}`") for kind in kinds)


def _with_site_table(what: str) -> str:
    """Adds what a `joint-` model's generator or feedback carries to a description of a message."""
    if IN_WORDS["feedback"] in what:
        return (
            f"{what}, with descriptions drawn from a noisy model of each class, and the "
            "rounded number of images in each class"
        )
    if IN_WORDS["G"] not in what:
        return what
    return (
        f"{what}, with a noisy model of each class's images at each site, their rounded number, "
        "and the site's iterations"
    )


def _in_full(what: str, family: str) -> str:
    """Adds what the networks of a `family` of models carry to a description of a message."""
    if family == "joint":
        return _with_site_table(what)
    return with_sketches(
        what, family, has_generator=IN_WORDS["G"] in what, has_discriminator=IN_WORDS["D"] in what
    )


def _groups(run: Run) -> tuple[tuple[str, ...], ...]:
    return (
        algorithm(run.config.algorithm).bundles
        if run.config.algorithm in ALGORITHMS
        else (("G", "D"),)
    )

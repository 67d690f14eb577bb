"""The link to one neighbor, and the rules of the handshake.

Neighbors have two connections: ours (`outward`), which carries our vectors, and theirs, known by
its `route`. Each begins with the caller's `Hello`, and each can break alone. The boot id ties them
together.

    outward:  DOWN --LinkUp, Hello--> GREETED --Welcome--> READY
                                              --Refuse---> REFUSED      LinkDown: back to DOWN
              GREETED --no answer, Hello again--> GREETED
              REFUSED --a minute later, Hello again--> GREETED
    inward:   no route --Hello that agrees--> route --next Hello--> another route

Identity. An id is taken while our connection to that neighbor is ready with another boot. If a
caller and the node at the neighbor's address differ in their boot, the address wins. A late `Hello`
of an earlier boot is ignored; only the address can bring that boot back.

Keys. If nodes have keys, a `Hello` must name the owner of its key. Each later message must have
that key too, since another caller can claim an abandoned route.

Faults. They are a leaky bucket: each good vector cancels one, and at `MAX_FAULTS` the peer is
refused for `REFUSED_S`. So a peer on a bad link is heard while most of its vectors are good, and an
attacker adds only `MAX_FAULTS` lines a minute to our log, plus one per good vector. An overtaken
vector is logged without a fault, once per id in the replay window.
"""

import hashlib
import json
import zlib
from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum
from functools import cache, lru_cache
from itertools import zip_longest
from typing import Final

import msgspec

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import common_settings, flat
from p2pgan.protocol.messages import (
    MAX_OUTLINE_BYTES,
    MAX_TEXT_CHARS,
    PROTOCOL_VERSION,
    Hello,
    RefusalCode,
    Welcome,
)
from p2pgan.text.escaping import printable
from p2pgan.user_code import one_line

# The settings that a `Hello` lists, so that a refusal can name those that differ.
#
# The run's name, its minutes and the digests decide a refusal. A node lists the values that
# are not the plain defaults, which are the same at all nodes of one protocol.

Listed = tuple[tuple[str, str], ...]
"""Keys with their values as text."""

Differences = dict[str, tuple[str, str]]
"""The values at two nodes, by key."""

OTHER_SETTINGS: Final = "the settings differ"
"""The prefix of a refusal that names them."""

_VALUE_CHARS: Final = 100

_CAUSES: Final = ("defaults", "algorithm", "dataset", "model", "seed", "robust.")
"""Settings that are named first, since the defaults of others follow from them."""


def listed(config: RunConfig, facts: Mapping[str, object]) -> Listed:
    """Returns the settings that nodes share, with `facts` in place of the values of some keys."""
    values = {"iterations": None, **flat(common_settings(config)), "defaults": config.defaults}
    texts = {key: _text(value) for key, value in (values | dict(facts)).items()}
    return tuple((key, text) for key, text in texts.items() if text != _plain().get(key))


def differences(ours: Listed, theirs: Listed) -> Differences:
    """Returns the settings in which two nodes differ."""
    if ours == theirs:
        return {}
    one, other = _plain() | dict(ours), _plain() | dict(theirs)
    keys = sorted(one | other, key=lambda key: not key.startswith(_CAUSES))
    values = {key: (one.get(key, "unset"), other.get(key, "unset")) for key in keys}
    return {key: pair for key, pair in values.items() if pair[0] != pair[1]}


def in_words(unlike: Differences, us: str, them: str) -> str:
    """Names as many settings with both values as fit into a refusal."""
    first, *others = (
        f"`{key}` is `{ours}` at node `{us}` and `{theirs}` at node `{them}`"
        for key, (ours, theirs) in unlike.items()
    )
    text = f"{OTHER_SETTINGS}: {first}"
    for place, clause in enumerate(others):
        rest = f"; and {len(others) - place} more"
        if len(f"{text}; {clause}{rest}") > MAX_TEXT_CHARS:
            text += rest
            break
        text += f"; {clause}"
    return text[:MAX_TEXT_CHARS]


@cache
def _plain() -> dict[str, str]:
    return {key: _text(value) for key, value in flat(msgspec.to_builtins(RunConfig())).items()}


def _text(value: object) -> str:
    """Spells a value as `--set` takes it. A long one ends in a checksum of the whole."""
    if isinstance(value, list | tuple):
        value = ",".join(map(str, value))
    if value is None or value == "":
        return "unset"
    text = printable(value if isinstance(value, str) else json.dumps(value))
    if len(text) > _VALUE_CHARS:
        return f"{text[:_VALUE_CHARS]}… #{zlib.crc32(text.encode()):08x}"
    return text


LINE_HASH_BYTES: Final = 2
"""The size of a line's hash. It only locates a difference for the error message; `architecture` is
what rejects other networks.
"""

OTHER_NETWORKS: Final = "the networks differ"
OTHER_RUNS: Final = "the runs differ"
OTHER_VIEWS: Final = "`membership.views` differs"
"""Prefixes of refusal texts that say more than their code, and are therefore logged."""

PARTIAL_VIEWS: Final = "+views"
"""The suffix of `architecture` for a node with partial views."""

MAX_FAULTS: Final = 8
"""A peer is refused when its faults, minus its good vectors, reach this number. On a lossless
connection an honest peer causes no faults, unless its networks have diverged.
"""

FORMER_BOOTS: Final = 8
"""Earlier boots remembered per neighbor; messages of older ones have long arrived."""


DETACHED_S: Final = 60.0
"""How long a member without an edge to us may send vectors: enough for vectors in flight and for
news of members. Robust mixing assumes few attackers among the neighbors, so one attacker must not
reach all nodes for ever."""


class Outward(Enum):
    """The state of this node's outgoing connection to a neighbor, and of its handshake."""

    DOWN = "down"
    GREETED = "greeted"
    READY = "ready"
    REFUSED = "refused"


@dataclass(slots=True, kw_only=True)
class Link:
    """The state of the outgoing and the incoming connection between this node and one neighbor."""

    peer: str
    outward: Outward = Outward.DOWN
    route: bytes | None = None
    """The neighbor's connection to this node, once its handshake has been accepted."""
    boot: str | None = None
    """The neighbor's boot id, from its `Hello` or `Welcome`."""
    former: tuple[str, ...] = ()
    """The neighbor's earlier boot ids."""
    left: bool = False
    """Whether the neighbor has sent `Leave`. It still answers, but gets no more vectors."""
    is_attached: bool = True
    """Whether the current overlay has this edge. Links stay for late vectors and returns."""
    detached_s: float = 0.0
    """When the edge was removed."""
    heard_s: float | None = None
    """When its latest message came."""
    faults: int = 0
    patience_s: float = 0.0
    """How long the next hello waits for an answer."""
    refusal: str = ""
    """The `RefusalCode` with which the neighbor last refused this node."""
    scorer: str = ""
    """The scorer that the neighbor named in its `Hello`."""
    round: int = 0
    """The neighbor's round, as its `Welcome` said."""
    stage: str = ""
    """The stage of its run that the neighbor named in its `Hello`, if any."""

    @property
    def is_ready(self) -> bool:
        """Whether weights may be sent to this neighbor."""
        return self.outward is Outward.READY and not self.left and self.is_attached

    def is_heeded(self, now: float) -> bool:
        """Returns whether to accept weights from this peer: it is a neighbor, or was until
        recently."""
        return self.is_attached or now < self.detached_s + DETACHED_S

    @property
    def is_settled(self) -> bool:
        """Whether there is no need to wait for this neighbor to connect.

        Either both connections are up, or it has left, is no longer a neighbor, or the handshake
        was refused.
        """
        met = self.outward is Outward.READY and self.route is not None
        gone = self.left or not self.is_attached
        return met or gone or self.outward is Outward.REFUSED

    def is_gone(self, boot: str) -> bool:
        """Returns whether to ignore a handshake because it comes from a previous process of the
        peer.

        `boot` is the random id that a process picks at startup. Such a handshake is not refused,
        since a refusal could stop a process that turns out to be the real peer.
        """
        return boot in self.former and self.outward is not Outward.READY

    def meet(self, boot: str) -> None:
        """Records the random id (`boot`) of the peer's process. A new process starts without
        faults."""
        if boot == self.boot:
            return
        if self.boot is not None:  # an earlier boot returns if the last was another process
            others = (one for one in self.former if one != boot)
            self.former = (*others, self.boot)[-FORMER_BOOTS:]
        self.boot, self.left, self.faults = boot, False, 0


@dataclass(frozen=True, slots=True, kw_only=True)
class Identity:
    """What a node says about itself in a handshake. The `Hello` message documents the fields."""

    node: str
    run: str
    architecture: str
    boot: str
    images: str = ""
    classes: str = ""
    scorer: str = ""
    outline: tuple[str, ...] = ()
    """Lines that describe the user's code: the steps and the tensors of the networks."""
    settings: Listed = ()
    may_differ: tuple[str, ...] | None = None
    """The settings and tables in which a peer may differ; `None` if the run's name decides."""

    @property
    def outline_hashes(self) -> bytes:
        return _hashes(self.outline)


@lru_cache(maxsize=8)
def _hashes(lines: tuple[str, ...]) -> bytes:
    hashes = (hashlib.blake2b(line.encode(), digest_size=LINE_HASH_BYTES) for line in lines)
    return b"".join(one.digest() for one in hashes)[:MAX_OUTLINE_BYTES]


@dataclass(frozen=True, slots=True, kw_only=True)
class Refusal:
    """The reason why a handshake fails, as a code and as text."""

    code: RefusalCode
    text: str


def check_hello(hello: Hello, us: Identity, link: Link | None) -> Refusal | None:
    """Returns why a peer's handshake must be refused, or `None` if it is acceptable.

    `us` describes this node. `link` is the state of the connections to that peer, or `None` if it
    is not a neighbor.
    """
    unlike = disagreement(hello, us)
    if unlike is not None:
        return unlike
    if hello.node == us.node:
        if hello.boot == us.boot:
            return Refusal(code="own_address", text="this node has called itself")
        return identity_taken(hello.node)
    if link is None:
        return Refusal(code="not_neighbor", text=f"`{us.node}` has no edge to `{hello.node}`")
    if link.outward is Outward.READY and link.boot != hello.boot:
        return identity_taken(hello.node)
    if link.boot == hello.boot and link.faults >= MAX_FAULTS:
        return too_many_faults()
    return None


def other_run(hello: Hello, us: Identity, stage: str, *, is_newcomer: bool) -> Refusal | None:
    """Returns a refusal if a peer belongs to another run of the same name, or else `None`.

    Args:
        stage: what this node's `Hello` tells that peer.
        is_newcomer: whether this node has joined the run, and so has an overlay of its own.
    """
    if us.may_differ is None:
        return None
    free = (*us.may_differ, *(("overlay", "nodes") if is_newcomer or hello.since else ()))
    unlike = {
        key: values
        for key, values in differences(us.settings, hello.settings).items()
        if key not in free and key.partition(".")[0] not in free
    }
    if unlike:
        return Refusal(code="run", text=in_words(unlike, us.node, hello.node))
    stages = {stage: us.node, hello.stage or "": hello.node}
    old = stages.get("trained") or stages.get("done")
    if old and "new" in stages:
        text = (
            f"{OTHER_RUNS}: `{stages['new']}` begins one, and `{old}` has finished one; start all "
            "nodes in new folders, or take the old result with `--set daemon.inherit=true`"
        )
        return Refusal(code="run", text=text[:MAX_TEXT_CHARS])
    return None


def check_welcome(welcome: Welcome, link: Link) -> Refusal | None:
    """Returns a refusal if a different node answers at a neighbor's address."""
    if welcome.node != link.peer:
        return Refusal(code="wrong_node", text=f"`{welcome.node}` answers for `{link.peer}`")
    return None


def other_protocol(us: str, them: str, protocol: int) -> Refusal:
    """Returns the refusal for a peer with another protocol, which says who must upgrade."""
    behind = them if protocol < PROTOCOL_VERSION else us
    text = (
        f"{OTHER_SETTINGS}: the protocol is {PROTOCOL_VERSION} at `{us}` and {protocol} at "
        f"`{them}`; upgrade p2pgan at `{behind}`"
    )
    return Refusal(code="protocol", text=text[:MAX_TEXT_CHARS])


def wrong_key(hello: Hello, caller: str) -> Refusal:
    """Returns the refusal for a peer that claims one node id but uses the key of node `caller`."""
    return Refusal(code="wrong_key", text=f"its key is that of `{caller}`, not of `{hello.node}`")


def identity_taken(node: str) -> Refusal:
    """Returns the refusal for a second process that uses the same node id."""
    return Refusal(code="identity_taken", text=f"another process is `{node}` in this run")


def too_many_faults() -> Refusal:
    """Returns the refusal for a peer that keeps sending invalid messages."""
    return Refusal(code="faults", text=f"{MAX_FAULTS} malformed messages or unusable vectors")


def leaving(node: str) -> Refusal:
    """Returns the refusal that a node sends while it shuts down."""
    return Refusal(code="leaving", text=f"`{node}` is about to stop")


def disagreement(hello: Hello, us: Identity) -> Refusal | None:
    """Returns a refusal if the two nodes' settings are incompatible, or else `None`."""
    refusal = _mismatch(hello, us)
    if refusal is None or refusal.text.startswith(OTHER_NETWORKS):
        return refusal
    unlike = _causes(refusal, hello, us)
    text = in_words(unlike, us.node, hello.node) if unlike else refusal.text
    return Refusal(code=refusal.code, text=text)


def _causes(refusal: Refusal, hello: Hello, us: Identity) -> Differences:
    """Returns the differences that may have led to a refusal, with this node's values first."""
    unlike = differences(us.settings, hello.settings)
    match refusal.code:
        case "protocol":
            return {}
        case "run":
            return unlike or {"--run": (us.run, hello.run)}
        case "images":
            return {"image shape": (us.images, hello.images)} | unlike
        case "classes" if "classes" not in unlike:  # the names come from the images
            return {key: unlike[key] for key in ("model", "train.conditional") if key in unlike}
        case "scorer":
            return {"score.scorer": (us.scorer, hello.scorer)}
    if refusal.text.startswith(OTHER_VIEWS):
        return {"membership.views": (_views(us), _views(hello))}
    return unlike


def _views(node: Hello | Identity) -> str:
    return "partial" if node.architecture.endswith(PARTIAL_VIEWS) else "table"


def _mismatch(hello: Hello, us: Identity) -> Refusal | None:
    if hello.protocol != PROTOCOL_VERSION:
        return other_protocol(us.node, hello.node, hello.protocol)
    if hello.run != us.run:
        return Refusal(code="run", text=f"run `{us.run}` here, `{hello.run}` there")
    if hello.images and us.images and hello.images != us.images:
        return Refusal(
            code="images",
            text=f"images of {us.images} here, {hello.images} there: both need the same `--model`",
        )
    # A coordinator without images sends no classes.
    if (us.images or (hello.classes and us.classes)) and hello.classes != us.classes:
        return Refusal(
            code="classes",
            text="the names of the classes differ: both need the same list of `classes`, in the "
            "overlay file or the settings",
        )
    if hello.outline != us.outline_hashes:
        return Refusal(code="architecture", text=_other_networks(hello, us))
    if _views(hello) != _views(us):
        return Refusal(code="architecture", text=f"{OTHER_VIEWS}: `{us.node}` has `{_views(us)}`")
    if hello.architecture != us.architecture:
        return Refusal(
            code="architecture",
            text="model, algorithm, an own loss or rule, "
            "`train.conditional`, `train.tracking`, `exchange.moments`, "
            "`swap.moments`, `codec`, `replay.images` or `final` differ, or `train.beta1` where "
            "moments travel; "
            "with a coordinator all settings but `coordinator`, `daemon`, `device`, `engine`, "
            "`score` and `overlay` must be the same, and so must the workers",
        )
    if hello.scorer and us.scorer and hello.scorer != us.scorer:
        return Refusal(
            code="scorer",
            text=f"statistics are shared by the scorer `{us.scorer}` here, `{hello.scorer}` there: "
            "take the same `score.scorer`, or `score.shared=false`",
        )
    # An extended run keeps its name, and the node with more time would train alone.
    ours, theirs = (dict(node.settings).get("minutes") for node in (us, hello))
    if ours and theirs and ours != theirs:
        return Refusal(code="run", text="the `minutes` differ")
    return None


def _other_networks(hello: Hello, us: Identity) -> str:
    """Returns the text that refuses a peer whose user-defined networks differ from this node's.

    It quotes the first line of this node's description of its networks that the peer does not
    match. The peer sends only hashes of its lines, so its own version cannot be quoted here.
    """
    if not us.outline:
        return f"{OTHER_NETWORKS}: `{us.node}` has built-in ones"
    pairs = zip_longest(us.outline_hashes, hello.outline)
    first = next(i for i, (ours, theirs) in enumerate(pairs) if ours != theirs) // LINE_HASH_BYTES
    line = us.outline[first] if first < len(us.outline) else "nothing more"
    return f"{OTHER_NETWORKS}, first where `{us.node}` has `{one_line(line)}`"

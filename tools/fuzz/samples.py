"""Valid inputs of each target, from which the mutations start."""

import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import msgspec
import networkx as nx
import numpy as np

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import to_toml
from p2pgan.daemon import control
from p2pgan.daemon.network.keys import create
from p2pgan.node.saving import SealedState, WorkState, positions
from p2pgan.overlay import files as overlay_files
from p2pgan.overlay.graph import Overlay
from p2pgan.protocol.checkpoints import PeerState
from p2pgan.protocol.links.charter import Charter
from p2pgan.protocol.messages import (
    PROTOCOL_VERSION,
    Ask,
    Assign,
    Branch,
    Chunk,
    Confirm,
    Done,
    Expect,
    Fetch,
    Hello,
    Holding,
    Inquire,
    Leave,
    LeaveAck,
    Member,
    Message,
    Move,
    Offer,
    Ping,
    Pong,
    Purpose,
    Readiness,
    Refuse,
    Release,
    Rumors,
    Speed,
    Standing,
    Trained,
    VectorAck,
    Votes,
    Waits,
    Welcome,
)
from p2pgan.record.schema import SCHEMA
from p2pgan.seeds import stream
from p2pgan.types import COORDINATOR
from tools.fuzz.dialogue import DIGEST, DOWN, PACKED_BYTES, TIMER, UP, WORK, identity

Step = int | list[Any]

MEMBER: Final = Member(node="D", boot="boot-of-D", address="tcp://10.0.0.4:5550", since=1)


def plain(message: Message) -> dict[str, Any]:
    """A message as it is written, before it is bytes."""
    found: dict[str, Any] = msgspec.msgpack.decode(msgspec.msgpack.encode(message))
    return found


def chunk(sender: str, counter: int, size: int, purpose: Purpose = "mix", **said: Any) -> Chunk:
    """A vector in one piece."""
    exchange = f"{sender}.{identity(sender).boot[:8]}.{counter}"
    fields = {"clock": 9, "nets": ("G", "D"), "round": 1, "digest": bytes(16), **said}
    return Chunk(exchange=exchange, begin=0, end=size, total_bytes=size, purpose=purpose, **fields)


def _hello(node: str) -> Hello:
    us = identity(node)
    return Hello(
        clock=1, protocol=PROTOCOL_VERSION, run=us.run, node=node, architecture=us.architecture,
        boot=us.boot, address=f"tcp://{node}:5550",
    )  # fmt: skip


def _welcome(node: str) -> Welcome:
    return Welcome(clock=2, node=node, boot=identity(node).boot, round=0)


def _meeting(peers: Sequence[str]) -> list[Step]:
    """All peers call, and welcome us."""
    steps: list[Step] = [UP + 8 * place for place in range(len(peers))]
    for place, peer in enumerate(peers):
        steps += [_said(place, _hello(peer)), _said(place - len(peers), _welcome(peer))]
    return steps


def _said(who: int, message: Message) -> Step:
    """A message of one who calls or, below 0, answers; a chunk with its bytes."""
    header, payload = plain(message), b""
    if isinstance(message, Chunk):
        payload = np.arange(message.end // 4, dtype="<f4").tobytes()
        header["digest"] = DIGEST
    return [who, header, payload]


_TALK: Final[Mapping[str, Sequence[tuple[int, Message]]]] = {
    "gossip": [
        (0, chunk("B", 1, PACKED_BYTES)),
        (-1, VectorAck(clock=9, exchange="A.boot-of-.1", accepted=True)),
        (0, chunk("B", 2, PACKED_BYTES)),
        (1, Leave(clock=9)),
        (-2, Refuse(clock=9, node="B", code="leaving", text="soon")),
    ],
    "watched": [
        (0, Ping(clock=9, number=1, digest=bytes(8), rumors=(MEMBER,))),
        (1, Ask(clock=9, number=2, subject="B")),
        (-1, Pong(clock=9, number=1)),
        (0, Rumors(clock=9, rows=(MEMBER,), is_table=True, wants_table=True)),
        (7, Inquire(clock=0, protocol=PROTOCOL_VERSION, part=1)),
        (8, _hello("E")),
        (0, Fetch(clock=9)),
    ],
    "pairs": [
        (0, chunk("B", 1, PACKED_BYTES, "pair")),
        (1, chunk("C", 1, PACKED_BYTES, "answer", answers="A.boot-of-.1")),
        (-1, VectorAck(clock=9, exchange="A.boot-of-.1", accepted=False, reason="busy")),
    ],
    "swaps": [
        (0, Readiness(clock=9, state="free", round=1)),
        (1, chunk("C", 1, 12, "swap", nets=("D",), origin="C.boot-of-", trail=(1, 2))),
        (0, chunk("B", 1, 12, "swap", nets=("D",), origin="B.boot-of-", answers="A.boot-of-.1")),
        (-1, VectorAck(clock=9, exchange="A.boot-of-.1", accepted=False, reason="busy")),
        (1, Readiness(clock=9, state="away", round=1)),
    ],
    "averaging": [
        (0, Trained(clock=9, nodes=("B", "C"), begun=True)),
        (0, Waits(clock=9, node="B", count=1)),
        (0, chunk("B", 1, PACKED_BYTES, "average")),
        (1, Votes(clock=9, votes=(("B", "C", 1.0),))),
    ],
    "meetings": [
        (1, Offer(clock=9, state="ready", round=1, fastest=Speed("D", 1, 0.01), used_s=1.0)),
        (1, chunk("C", 1, PACKED_BYTES, weight=1.0, number=1)),
        (0, Offer(clock=9, state="training", round=8, iteration_s=0.05)),
        (0, Offer(clock=9, state="ready", round=8, is_slow=True)),
        (-1, VectorAck(clock=9, exchange="A.boot-of-.2", accepted=False, reason="late")),
        (0, chunk("B", 1, PACKED_BYTES, weight=1.0, round=8)),
        (1, Offer(clock=9, state="busy", round=9)),
    ],
    "last-mean": [
        (1, Offer(clock=9, state="away", round=1)),
        (1, Offer(clock=9, state="away", round=1)),
        (0, Confirm(clock=9, state="voted", fingerprint="0f", holders=b"\x03", asks=True)),
        (0, Standing(clock=9, progress=(1000,), used_s=1.0, asks=True)),
        (0, Branch(clock=10, state="summing", root="B", attempt=1, asks=True)),
        (1, chunk("C", 1, PACKED_BYTES, "average", weight=1.0)),
        (1, Branch(clock=10, state="summed", root="B", attempt=1, parent="A", nodes=1)),
        (0, Branch(clock=11, state="done", root="B", nodes=3)),
        (0, chunk("B", 1, PACKED_BYTES, "adopt", origin="B", number=3)),
        (1, Branch(clock=11, state="done", root="B", nodes=3)),
    ],
    "fl-worker": [
        (0, chunk(COORDINATOR, 1, PACKED_BYTES, "model")),
        (0, chunk(COORDINATOR, 2, PACKED_BYTES, "model", round=2)),
        (0, Done(clock=9)),
    ],
    "fl-coordinator": [
        (0, chunk("B", 1, PACKED_BYTES, "update", number=100)),
        (1, chunk("C", 1, PACKED_BYTES, "update", number=100)),
        (-1, LeaveAck(clock=9)),
    ],
    "md-worker": [
        (0, Assign(clock=9, order=1, slot=0)),
        (0, chunk(COORDINATOR, 1, 24, "batches", nets=())),
        (0, Move(clock=9, order=2, slot=0, to="B", keep=False, round=1)),
        (0, Expect(clock=9, order=3, slot=1, sender="C", round=1)),
        (2, chunk("C", 1, PACKED_BYTES, "move", nets=("D",), slot=1, number=5)),
        (0, Release(clock=9, order=4)),
    ],
    "md-coordinator": [
        (0, Holding(clock=9, slot=0, order=1)),
        (1, Holding(clock=9, slot=1, order=1)),
        (0, chunk("B", 1, 12, "feedback", nets=())),
        (1, chunk("C", 1, 12, "feedback", nets=(), slot=1)),
    ],
}
"""What is said to a machine of each kind once all have met, and by whom."""


def scripts(kind: str, peers: Sequence[str]) -> list[bytes]:
    """Conversations with a machine of that kind, at work and between two pieces of it."""
    begun = _meeting(peers)
    quick = [step for who, message in _TALK[kind] for step in (_said(who, message), WORK, TIMER)]
    slow = [*(_said(who, message) for who, message in _TALK[kind]), WORK, WORK, DOWN, TIMER, TIMER]
    return [msgspec.msgpack.encode([*begun, *steps]) for steps in (quick, slow)]


def messages() -> list[bytes]:
    """One of each kind of message, as bytes without their checksum."""
    said = {type(message): message for talk in _TALK.values() for _, message in talk}
    said |= {Welcome: _welcome("B"), Hello: _hello("B")}
    return [msgspec.msgpack.encode(message) for message in said.values()]


def overlays(form: str) -> list[bytes]:
    """Small graphs with everything that an overlay's file may hold."""
    graph = nx.cycle_graph(["a", "b", "c"])
    graph.graph |= {"description": "Three & more.", "family": "ring"}
    graph.nodes["a"]["address"] = "tcp://127.0.0.1:5550"
    graph.edges["a", "b"].update(latency_s=0.5, weight=2.0, kind="wire")
    overlay = Overlay("three", graph)
    return [overlay_files.render(overlay, form), overlay_files.render(overlay.first(2), form)]


def configurations() -> list[bytes]:
    """All settings, and a few."""
    few = b'algorithm = "gossip"\nnodes = 4\n[train]\nloss = "minimax"\n[md]\nshare = 0.5\n'
    return [to_toml(RunConfig()).encode(), few]


def charters() -> list[bytes]:
    """What a member tells newcomers."""
    overlay, _ = overlays("json")
    charter = Charter(
        run="run",
        config='algorithm = "gossip"\nseed = 3\n',
        overlay=overlay.decode(),
        members=(MEMBER,),
    )
    return [charter.encode()]


def questions() -> list[bytes]:
    """What the owner of a node asks it."""
    asked: Sequence[control.Request] = (
        control.StatusRequest(), control.PeersRequest(), control.ScoresRequest(now=True),
        control.PauseRequest(), control.StopRequest(),
    )  # fmt: skip
    return [control.encode(question) for question in asked]


def key_files() -> list[bytes]:
    """A throwaway key pair, and its public key."""
    with tempfile.TemporaryDirectory() as place:
        create(Path(place), "A")
        return [path.read_bytes() for path in sorted(Path(place).rglob("A.*"))]


def logs() -> list[bytes]:
    """Lines of a log."""
    head = {"schema": SCHEMA, "run": "run", "node": "A", "seq": 1, "clock": 3, "time_s": 0.5}
    head["wall"] = "2026-01-01T00:00:00.000000Z"
    vector = {"peer": "B", "round": 1, "nets": ["G"], "exchange": "A.b.1", "bytes": 10}
    lines = [
        {**head, "kind": "vector_sent", **vector},
        {**head, "kind": "peer_lost", "peer": "B", "reason": "silent"},
        {**head, "kind": "of the future", "what": [1, {"deep": None}]},
    ]
    return [b"".join(msgspec.json.encode(line) + b"\n" for line in lines)]


def states() -> list[bytes]:
    """What a node keeps beside its networks."""
    streams = [stream(0, "A", "draws"), stream(0, "A", "judges")]
    sealed = SealedState(
        machine=msgspec.msgpack.encode(PeerState(round=1, iterations=20, clock=7)),
        draws=positions(streams),
    )
    return [WorkState(sealed=sealed.encode(), streams=positions(streams), steps=3).encode()]


def http_requests() -> list[bytes]:
    """Requests of browsers and metrics scrapers."""
    return [
        b"GET /metrics HTTP/1.1\r\nHost: node\r\nAccept: text/plain;q=0.5\r\n\r\n",
        b"GET /healthz HTTP/1.0\r\n\r\n",
        b"HEAD /readyz?name[]=up HTTP/1.1\r\nHost: node\r\nAccept-Encoding: gzip\r\n\r\n",
        b"POST /metrics HTTP/1.1\r\nContent-Length: 3\r\n\r\nabc",
    ]

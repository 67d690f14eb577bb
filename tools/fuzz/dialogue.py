"""Plays scripted conversations with one machine of each role.

A script is a list of steps. A number is a local event: work ends, a timer fires, a connection opens
or breaks. `[who, header, payload]` is a message of a caller or, if `who` is negative, an answer
over our own connection. Its frames pass the real decoder.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import cache
from typing import Any, Final

import msgspec
import networkx as nx

from p2pgan.node.machine_inputs import Views
from p2pgan.node.wire import Tallies, answered, received
from p2pgan.overlay.graph import Overlay
from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.build import machine_of
from p2pgan.protocol.coordinator.settings import (
    CoordinatorSettings,
    FlGan,
    MdGan,
    Placing,
    Selection,
    WorkerSettings,
)
from p2pgan.protocol.frames import digest_of, sealed
from p2pgan.protocol.links.handshake import Identity
from p2pgan.protocol.messages import Member
from p2pgan.protocol.settings import (
    PRESETS,
    LastStepSettings,
    MembershipSettings,
    NodeSettings,
    OverlaySettings,
    PeerSettings,
    SwapSettings,
)
from p2pgan.types import COORDINATOR

PEERS: Final = ("B", "C")
"""Neighbors of the machine, which is `A`."""

NET_BYTES: Final = 12
PAIR: Final = (("G", "D"),)

MOST_STEPS: Final = 200
"""The limit for a script, since a mutation can make it very long."""

HELD_MAX: Final = 64 * 1024
"""Bytes of vectors that a machine with networks this small may ever hold."""

DIGEST: Final = b"right"
"""In the place of a chunk's digest: that of its payload."""

WORK, TIMER, UP, DOWN, LATER = range(5)
"""What happens around the machine."""


def identity(node: str) -> Identity:
    return Identity(node=node, run="run", architecture="same", boot=f"boot-of-{node}")


def _gossip(**choices: Any) -> NodeSettings:
    return PeerSettings(
        identity=identity("A"),
        neighbors=PEERS,
        exchange_every=2,
        net_bytes={"G": NET_BYTES, "D": NET_BYTES},
        draw=lambda ready: ready[:1],
        **{"bundles": PAIR, "iterations": 10**6, **choices},
    )


@cache
def _views() -> Views:
    return Views(Overlay("base", nx.complete_graph(["A", *PEERS])), mend=True)


def _watched() -> NodeSettings:
    """Members that watch each other, and let others come."""
    members = tuple(Member(node=node, address=f"tcp://{node}:5550") for node in ("A", *PEERS))
    watching = MembershipSettings(
        members=members, timing=PRESETS["lan"], order=lambda peers: peers, admits=True
    )
    around = OverlaySettings(
        membership=watching, overlay_of=_views().of, charter=lambda members: bytes(9_000)
    )
    return _gossip(around=around)


def _averaging(**choices: Any) -> NodeSettings:
    around = {node: frozenset({"A", *PEERS} - {node}) for node in ("A", *PEERS)}
    last = LastStepSettings(name="average", bundles=PAIR, around=around, rounds=3, result_bytes=20)
    return _gossip(last_step=last, **choices)


def _paired(**choices: Any) -> NodeSettings:
    return _averaging(pairing=lambda overlay: lambda node, round_, _: PEERS[round_ % 2], **choices)


def _swaps() -> NodeSettings:
    swap = SwapSettings(
        nets=("D",), every=1, average_every=1, wait_s=10.0, order=lambda trail, around: around
    )
    return _gossip(exchange="swap", swap=swap, bundles=(("G",),))


PACKED_BYTES: Final = 2 * NET_BYTES
"""The size of an update, and of a moving discriminator."""

_FEDERATED: Final = FlGan(model_bytes=PACKED_BYTES)
_SPLIT: Final = MdGan(batches_bytes=24, feedback_bytes=12, move_bytes=(PACKED_BYTES,) * 2)


def _worker(system: FlGan | MdGan) -> NodeSettings:
    return WorkerSettings(
        identity=identity("A"),
        neighbors=(COORDINATOR, *PEERS),
        coordinator=COORDINATOR,
        system=system,
        iterations=10**6,
        exchange_every=2,
    )


def _coordinator(system: FlGan | MdGan) -> NodeSettings:
    rule: Selection | Placing = Selection(select=lambda ready, round_: (ready, len(ready)))
    if isinstance(system, MdGan):
        rule = Placing(first=dict(enumerate(PEERS)), replacement=lambda slot, places, workers: None)
    return CoordinatorSettings(
        identity=identity(COORDINATOR),
        neighbors=PEERS,
        system=system,
        rule=rule,
        iterations=10**6,
        exchange_every=2,
    )


KINDS: Final[Mapping[str, Callable[[], NodeSettings]]] = {
    "gossip": _gossip,
    "watched": _watched,
    "pairs": lambda: _gossip(exchange="pair"),
    "swaps": _swaps,
    "averaging": _averaging,
    "meetings": lambda: _paired(limit_s=60.0, timed_scores=4),
    "last-mean": lambda: _paired(iterations=2),
    "fl-worker": lambda: _worker(_FEDERATED),
    "fl-coordinator": lambda: _coordinator(_FEDERATED),
    "md-worker": lambda: _worker(_SPLIT),
    "md-coordinator": lambda: _coordinator(_SPLIT),
}
"""Every kind of machine, by the name that a target has."""


class Stage:
    """One machine with a minimal shell."""

    def __init__(self, settings: NodeSettings) -> None:
        self._machine = machine_of(settings)
        self._peers = settings.neighbors
        self._tallies = Tallies()
        self._timers: dict[str, float] = {}
        self._work: do.Instruction | None = None
        self._dialled = {*settings.neighbors}
        self._now = 0.0
        self.is_over = False
        self.tell(ev.Started(address="tcp://A:5550"))

    def tell(self, event: ev.Event) -> None:
        """Feeds the machine an event, and carries out its instructions."""
        if self.is_over:
            return
        for told in self._machine.handle(event, self._now):
            self._obey(told)
        self._machine.validate_all()
        held = self._machine.held_bytes
        assert held <= HELD_MAX, f"{held} bytes of vectors are held"

    def play(self, step: Any) -> None:
        """Plays one step, and ignores a malformed one."""
        match step:
            case int():
                self._pass(step)
            case [int() as who, dict() as header, bytes() as payload]:
                self._say(who, header, payload)

    def _say(self, who: int, header: dict[str, Any], payload: bytes) -> None:
        if header.get("digest") == DIGEST:
            header = {**header, "digest": digest_of(payload)}
        frames = [sealed(msgspec.msgpack.encode(header)), *([payload] if payload else [])]
        peer = self._peers[who % len(self._peers)]
        if who >= 0:
            self.tell(received(f"route-{who}".encode(), frames, self._tallies))
        elif peer in self._dialled:
            self.tell(answered(peer, frames, self._tallies))

    def _pass(self, what: int) -> None:
        """Something happens around the machine."""
        peer = self._peers[what // 8 % len(self._peers)]
        match what % 8:
            case 0 if self._work is not None:
                work, self._work = self._work, None
                self.tell(_done(work))
            case 1 if self._timers:
                name = min(self._timers, key=self._timers.__getitem__)
                self._now = max(self._now, self._timers.pop(name))
                self.tell(ev.TimerFired(name=name))
            case 2 if peer in self._dialled:
                self.tell(ev.LinkUp(peer=peer))
            case 3 if peer in self._dialled:
                self.tell(ev.LinkDown(peer=peer))
            case 4:
                self._now += 1.0

    def _obey(self, told: do.Instruction) -> None:
        match told:
            case do.SetTimer():
                self._timers[told.name] = told.at_s
            case do.CancelTimer():
                self._timers.pop(told.name, None)
            case do.Dial():
                self._dialled.add(told.peer)
            case do.HangUp():
                self._dialled.discard(told.peer)
            case do.Close():
                self.is_over = True
            case do.Train() | do.Mix() | do.Judge() | do.Adopt() | do.Score() | do.Save():
                self._work = told
            case do.Pack() | do.Average() | do.Generate() | do.Learn() | do.Criticise():
                self._work = told
            case do.MakeDiscriminator() | do.TakeDiscriminator():
                self._work = told


def _done(work: do.Instruction) -> ev.Event:
    """The event that completes a job."""
    match work:
        case do.Train():
            return ev.TrainingDone(iterations=work.iterations, loss_g=0.5, train_s=0.1)
        case do.Mix():
            return ev.MixingDone(weights=tuple((a.exchange, 0.5) for a in work.arrivals))
        case do.Average():
            return ev.AveragingDone(weights=tuple((a.exchange, 0.5) for a in work.updates))
        case do.Judge():
            return ev.JudgingDone(score=1.0)
        case do.Adopt():
            return ev.AdoptingDone()
        case do.Score():
            return ev.ScoringDone(samples=10, fid=1.0, ms=2.0)
        case do.Save():
            return ev.SavingDone(path="checkpoint.safetensors")
        case do.Pack():
            return ev.Packed(data=bytes(PACKED_BYTES), number=7)
        case do.Generate():
            return ev.Generated(payloads=tuple(bytes(24) for _ in work.slots))
        case do.Learn():
            return ev.LearningDone()
        case do.Criticise():
            return ev.CriticismDone(data=bytes(12), loss_g=1.0, loss_d=2.0, train_s=0.1)
    return ev.DiscriminatorReady()


def play(kind: str, script: Sequence[Any]) -> None:
    """A whole script, with a machine of that kind."""
    stage = Stage(KINDS[kind]())
    for step in script[:MOST_STEPS]:
        stage.play(step)

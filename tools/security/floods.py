"""More than a node can read: frames that are wrong, messages without an end, far too many."""

import random
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from itertools import islice
from statistics import median
from typing import Final

import zmq

from p2pgan.daemon.network.sockets import HANDSHAKE_MS
from p2pgan.node.wire import HEARTBEAT_MS, HEARTBEAT_TIMEOUT_MS, HIGH_WATER_MARK
from p2pgan.protocol.frames import encode, sealed
from p2pgan.protocol.messages import Welcome
from tools.fuzz import samples
from tools.fuzz.mutation import MSGPACK, Mutator
from tools.reliability.chaos import Chaos
from tools.reliability.runs import Asked, Outcome
from tools.security import zmtp
from tools.security.intruder import CHUNK_BYTES, Frames, Intruder, header_only
from tools.security.siege import HONEST, VICTIM, Memory, besieged, lives, paced, paused, served_s

# -- frames that are wrong -------------------------------------------------------------------------

FRAMES: Final = 100_000
PHASES: Final = 5
"""With and without an attack by turns."""

PHASE_S: Final = 12.0
GOODPUT: Final = 0.9
FRAMES_MIB: Final = 50


def wrong_frames(asked: Asked) -> Outcome:
    """Members and strangers send what is nearly right, while two honest nodes exchange."""
    with besieged(asked, nodes=6, exchange_every=10) as run, ExitStack() as stack:
        intruders = [stack.enter_context(Intruder(run, str(node))) for node in range(2, 6)]
        welcomed = sum(isinstance(one.greet(), Welcome) for one in intruders[:3])
        wrong = iter(list(islice(mutated(asked.seed), FRAMES)))  # made before it counts
        run.watch(PHASE_S)
        calm: list[float] = []
        attacked: list[float] = []
        lost = 0
        with Memory(run) as memory:
            for _ in range(PHASES):
                calm.append(_goodput(run, lambda: run.watch(PHASE_S)))
                said: list[bool] = []

                def say(number: int, said: list[bool] = said) -> None:
                    said.append(intruders[number % 4].say(next(wrong)))

                attacked.append(_goodput(run, lambda: paced(PHASE_S, FRAMES // PHASES, say)))
                lost += said.count(False)
        share = median(b / a for a, b in zip(calm, attacked, strict=True))
        is_alive = lives(run)
    return Outcome(
        measured=f"{FRAMES - lost:,} frames of 4 connections, {welcomed} of them welcomed, "
        f"{FRAMES / PHASES / PHASE_S:,.0f} a second: the victim {'lives' if is_alive else 'ends'}, "
        f"memory +{memory.grown_mib:.0f} MiB, vectors of the honest peer {share:.2f} times those "
        f"without ({min(attacked):.1f} to {max(attacked):.1f} a second, else {min(calm):.1f} to "
        f"{max(calm):.1f})",
        is_met=is_alive and memory.grown_mib <= FRAMES_MIB and share >= GOODPUT,
    )


def mutated(seed: int) -> Iterator[Frames]:
    """Messages, each with something wrong; nine of ten with a checksum that is right."""
    rng = random.Random(seed)
    headers = Mutator(samples.messages(), MSGPACK).inputs(rng)
    for header in headers:
        head = sealed(header) if rng.random() < 0.9 else header
        yield [
            head,
            *(rng.randbytes(4 * rng.randint(0, 64)) for _ in range(rng.choice((0, 1, 1, 2)))),
        ]


def _goodput(run: Chaos, act: Callable[[], None]) -> float:
    """Vectors a second that the victim mixes of the honest peer meanwhile."""
    begun_s = time.time()
    act()
    took_s = time.time() - begun_s
    run.look()
    mixed = run.logged("vector_mixed", [VICTIM], begun_s)
    return len([True for record in mixed if getattr(record.body, "peer", "") == HONEST]) / took_s


# -- messages without an end -----------------------------------------------------------------------

PART_BYTES: Final = 524_288
ENDLESS_S: Final = 20.0
ENDLESS_MIB: Final = 16
"""What those may cost who have no key."""

CAP_MIB: Final = 256
"""What a member may cost before it is cut."""


def endless(asked: Asked) -> Outcome:
    """One message of parts that go on and on, without a key and with one."""
    part = zmtp.frame(bytes(PART_BYTES), zmtp.MORE)
    with besieged(asked) as run, paused(run):
        address = run.address(VICTIM)
        with Memory(run) as without:
            told = zmtp.endless(address, zmtp.greeted, part, ENDLESS_S)
        with Memory(run) as within, Intruder(run, "2") as member:
            greeted = isinstance(member.greet(), Welcome)
            sent = _endless_by(member, run)
        is_alive = lives(run)
    return Outcome(
        measured=f"without a key {told:.0f} MiB were taken, memory +{without.grown_mib:.0f} MiB; a "
        f"member{'' if greeted else ' that was not welcomed'} {sent}, memory "
        f"+{within.grown_mib:.0f} MiB; the victim {'lives' if is_alive else 'ends'}",
        is_met=is_alive and without.grown_mib <= ENDLESS_MIB and within.grown_mib <= CAP_MIB,
    )


def _endless_by(member: Intruder, run: Chaos) -> str:
    """A member sends 4 GiB in one message; what became of it.

    ZeroMQ hands a message on when its last part is there, on the sender's side as well: so it is
    given all parts at once, which are all the same memory.
    """
    monitor = member.dealer.get_monitor_socket(zmq.EVENT_DISCONNECTED)
    part = zmq.Frame(bytes(PART_BYTES), copy=False)
    begun_s = time.monotonic()
    member.dealer.send_multipart([part] * 8192, copy=False)
    is_cut = bool(monitor.poll(round(1000 * ENDLESS_S)))
    took_s = time.monotonic() - begun_s
    member.dealer.disable_monitor()
    return f"was cut after {took_s:.1f} s" if is_cut else f"was not cut in {ENDLESS_S:g} s"


# -- far too many ----------------------------------------------------------------------------------

FLOODERS: Final = 50
FLOOD_S: Final = 20.0
FLOOD_SHARE: Final = 1.25


def flood(asked: Asked) -> Outcome:
    """Many members send chunks of vectors as fast as they can."""
    with besieged(asked, nodes=2 + FLOODERS) as run, ExitStack() as stack:
        members = [stack.enter_context(Intruder(run, str(2 + node))) for node in range(FLOODERS)]
        welcomed = sum(isinstance(one.greet(), Welcome) for one in members)
        chunk = encode(header_only(CHUNK_BYTES), bytes(CHUNK_BYTES))
        with Memory(run) as memory:
            sent = 0
            until_s = time.monotonic() + FLOOD_S
            while time.monotonic() < until_s:
                sent += sum(one.say(chunk) for one in members)
        calm_s = served_s(run, time.time())
        is_alive = lives(run)
    bar_mib = FLOOD_SHARE * FLOODERS * HIGH_WATER_MARK * CHUNK_BYTES / 2**20
    return Outcome(
        measured=f"{welcomed} welcomed, {sent * CHUNK_BYTES / 2**20:.0f} MiB taken of them in "
        f"{FLOOD_S:g} s: memory +{memory.grown_mib:.0f} MiB of {bar_mib:.0f}; the victim "
        f"{'lives' if is_alive else 'ends'}, and mixes a vector of the honest peer {calm_s:.1f} s "
        "later",
        is_met=is_alive and memory.grown_mib <= bar_mib,
    )


# -- ZeroMQ's own rules ----------------------------------------------------------------------------

ABUSE_MIB: Final = 64


def abuse(asked: Asked) -> Outcome:
    """Raw connections that keep to none of ZeroMQ's rules, one kind after the other."""
    most_s = max(HANDSHAKE_MS, HEARTBEAT_MS + HEARTBEAT_TIMEOUT_MS) / 1000 + 1
    with besieged(asked) as run, paused(run):
        address = run.address(VICTIM)
        with Memory(run) as memory:
            ends = {
                name: max(zmtp.ends_s(address, pieces, most_s + 5, _count(name)))
                for name, pieces in zmtp.ABUSE.items()
            }
        is_alive = lives(run)
    late = [f"{name} ({end_s:.1f} s)" for name, end_s in ends.items() if end_s > most_s]
    slowest = max(ends, key=ends.__getitem__)
    return Outcome(
        measured=f"{len(ends)} kinds: closed after {ends[slowest]:.1f} s at most ({slowest}), "
        f"{f'too late: {late}' if late else 'none too late'}; memory +{memory.grown_mib:.0f} MiB; "
        f"the victim {'lives' if is_alive else 'ends'}",
        is_met=is_alive and not late and memory.grown_mib <= ABUSE_MIB,
    )


def _count(name: str) -> int:
    """Connections of a kind at a time."""
    return 64 if "200 MiB" in name else 1

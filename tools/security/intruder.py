"""An attacker that speaks the protocol and takes a member's place."""

import time
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final, Self

import numpy as np
import zmq

from p2pgan.daemon.network.keys import KeyPair, own_pair
from p2pgan.errors import RemoteProtocolError
from p2pgan.protocol.frames import decode, digest_of, encode, split
from p2pgan.protocol.instructions import SendVector
from p2pgan.protocol.messages import (
    PROTOCOL_VERSION,
    Chunk,
    Hello,
    Inquire,
    Invitation,
    Message,
    Refuse,
    VectorAck,
)
from tools.reliability.chaos import Chaos, TooLate

ANSWER_S: Final = 20.0
"""For what has to be answered, on a busy machine."""

CHUNK_BYTES: Final = 262_144

Frames = Sequence[bytes | memoryview]


class Intruder:
    """One connection to a node of a run. Close it, or use it in a `with`.

    Args:
        run: under siege.
        node: whose place it takes, key included if there are any.
        victim: whom it calls.
        pair: another key than that of its place; `None`: the one of its place.
        options: of its socket, beside the usual.
    """

    def __init__(
        self,
        run: Chaos,
        node: str,
        victim: str = "0",
        pair: KeyPair | None = None,
        options: Sequence[tuple[int, Any]] = (),
    ) -> None:
        self._run, self.node, self.victim = run, node, victim
        self.boot = f"{time.monotonic_ns() % 10**8:08d}"
        self._counter = 0
        self._is_paired = run.family.plan.config.exchange.draw == "pairs"
        self._context: zmq.Context[zmq.Socket[bytes]] = zmq.Context()
        self.dealer = self._context.socket(zmq.DEALER)
        self.dealer.setsockopt(zmq.LINGER, 0)
        for option, value in options:
            self.dealer.setsockopt(option, value)
        folder = run.family.directory.keys
        if folder.is_dir():
            ours = pair or own_pair(folder, node)
            self.dealer.setsockopt(zmq.CURVE_PUBLICKEY, ours.public.encode())
            self.dealer.setsockopt(zmq.CURVE_SECRETKEY, ours.secret.encode())
            theirs = own_pair(folder, victim).public
            self.dealer.setsockopt(zmq.CURVE_SERVERKEY, theirs.encode())
        self.dealer.connect(run.address(victim))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *raised: object) -> None:
        self.close()

    def close(self) -> None:
        """Hangs up."""
        self._context.destroy(linger=0)

    # -- talking -----------------------------------------------------------------------------------

    def say(self, frames: Frames) -> bool:
        """Sends arbitrary frames; returns whether the socket took them."""
        with suppress(zmq.Again):
            self.dealer.send_multipart(list(frames), zmq.NOBLOCK)
            return True
        return False

    def hear(self, patience_s: float = 0.0) -> list[Message]:
        """What has been answered, the first of it within some time."""
        found: list[Message] = []
        while self.dealer.poll(0 if found else round(1000 * patience_s)):
            with suppress(RemoteProtocolError):
                found.append(decode(self.dealer.recv_multipart())[0])
        return found

    def greet(self, **changes: Any) -> Message:
        """Says hello, as a node of the run would but for some fields; the answer.

        Raises:
            TooLate: if there is none.
        """
        hello = Hello(
            clock=1,
            protocol=PROTOCOL_VERSION,
            **{
                "run": self._run.family.run,
                "node": self.node,
                "architecture": self._run.family.plan.architecture,
                "boot": self.boot,
                "settings": self._run.family.plan.listed_settings,
                **changes,
            },
        )
        self.say(encode(hello))
        if answers := self.hear(ANSWER_S):
            return answers[0]
        raise TooLate(f"`{self.victim}` has not answered `{self.node}` within {ANSWER_S:g} s")

    def be_read(self) -> None:
        """Waits until the victim has read everything, by a request that is always answered.

        Raises:
            TooLate: if it is not answered.
        """
        self.say(encode(Inquire(clock=0, protocol=PROTOCOL_VERSION)))
        until_s = time.monotonic() + ANSWER_S
        while time.monotonic() < until_s:
            if any(isinstance(answer, Invitation | Refuse) for answer in self.hear(0.5)):
                return
        raise TooLate(f"`{self.victim}` has not answered `{self.node}` within {ANSWER_S:g} s")

    # -- vectors -----------------------------------------------------------------------------------

    def vector(self, data: bytes, **said: Any) -> list[Frames]:
        """The messages of a vector that makes sense but for what is said."""
        self._counter += 1
        fields: dict[str, Any] = {
            "peer": self.victim,
            "exchange": f"{self.node}.{self.boot[:8]}.{self._counter}",
            "nets": ("G", "D"),
            "round": 1,
            "clock": 9,
            "weight": 1.0 if self._is_paired else 0.0,
        }
        order = SendVector(**{**fields, **said})
        return [encode(*piece) for piece in split(data, order, chunk_bytes=CHUNK_BYTES)]

    def outcome(self, messages: Sequence[Frames]) -> VectorAck | None:
        """What the victim says of a vector; `None`: nothing."""
        for frames in messages:
            self.dealer.send_multipart(list(frames))
        head = decode(messages[0])[0]
        assert isinstance(head, Chunk), "a vector is made of chunks"
        until_s = time.monotonic() + ANSWER_S
        while time.monotonic() < until_s:
            for answer in self.hear(0.5):
                if isinstance(answer, VectorAck) and answer.exchange == head.exchange:
                    return answer
        return None


def numbers(run: Chaos) -> np.ndarray:
    """Networks as every node of the run began with: what an honest newcomer would send."""
    experiment = run.family.plan
    return np.concatenate([experiment.first_vectors[net].numpy().ravel() for net in ("G", "D")])


def header_only(size: int) -> Chunk:
    """The first piece of a vector that never comes."""
    return Chunk(
        clock=1, exchange="x", nets=("G",), round=1, begin=0, end=size, total_bytes=size,
        digest=digest_of(bytes(size)),
    )  # fmt: skip

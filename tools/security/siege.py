"""Shared by all attacks: runs with vacant places, and measurements of the victim."""

import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final, Self

import msgspec

from p2pgan.config.daemon import DaemonConfig, MembershipConfig
from p2pgan.config.run import RunConfig
from p2pgan.config.training import ScoreConfig
from p2pgan.daemon import control
from p2pgan.record.schema import VectorDropped
from tools.reliability.chaos import Chaos, TooLate
from tools.reliability.runs import ENDLESS, Asked

VICTIM: Final = "0"
HONEST: Final = "1"
"""Both are real; all other nodes of a run are places for intruders."""

LOOK_S: Final = 0.05
"""Between two looks at the victim's memory."""

CONFIG: Final = RunConfig(
    nodes=3,
    iterations=ENDLESS,
    overlay="complete",
    exchange_every=50,
    device="cpu",
    score=ScoreConfig(every=0, samples=100),
    daemon=DaemonConfig(wait_s=1.0),
)


@contextmanager
def besieged(
    asked: Asked, nodes: int = 3, honest: Sequence[str] = (VICTIM, HONEST), **changes: Any
) -> Iterator[Chaos]:
    """A run of nodes that are all neighbors of each other, of which only the honest ones are there.

    They do not watch each other as members, so that the places of the others stay theirs.
    """
    config = msgspec.structs.replace(
        asked.config(CONFIG, nodes=nodes, **changes),
        membership=MembershipConfig(preset="off"),
    )
    empty = [str(node) for node in range(nodes) if str(node) not in honest]
    with asked.run(config, empty=empty) as run:
        yield run


@contextmanager
def paused(run: Chaos) -> Iterator[None]:
    """All nodes train no more, and only answer; then they go on.

    Raises:
        TooLate: if they are done.
    """
    for node in run.nodes:
        if not isinstance(run.ask(node, control.PauseRequest()), control.Granted):
            raise TooLate(f"node `{node}` has trained already")
    yield
    for node in run.nodes:
        run.ask(node, control.ResumeRequest())


class Memory:
    """How much memory a node needs at most, beyond what it had at the beginning."""

    def __init__(self, run: Chaos, node: str = VICTIM) -> None:
        self._statm = Path(f"/proc/{run.pid(node)}/statm")
        self._page_bytes = run.rss_bytes(node) // int(self._statm.read_text().split()[1])
        self._over = threading.Event()
        self._thread = threading.Thread(target=self._look, daemon=True)
        self._before = self._most = self._now()

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *raised: object) -> None:
        self._over.set()
        self._thread.join()

    @property
    def grown_mib(self) -> float:
        """MiB."""
        return (self._most - self._before) / 2**20

    def _now(self) -> int:
        return self._page_bytes * int(self._statm.read_text().split()[1])

    def _look(self) -> None:
        while not self._over.wait(LOOK_S):
            self._most = max(self._most, self._now())


def lives(run: Chaos, node: str = VICTIM) -> bool:
    """Whether a node is running, answers, and has printed no traceback."""
    run.look()
    answer = run.ask(node, control.StatusRequest())
    return isinstance(answer, control.StatusAnswer) and not run.tracebacks()


def served_s(run: Chaos, since_s: float) -> float:
    """Seconds until the victim has mixed a vector of the honest peer that came after that time."""

    def mixed() -> list[float]:
        return [
            record.wall.timestamp() - since_s
            for record in run.logged("vector_mixed", [VICTIM], since_s)
            if getattr(record.body, "peer", "") == HONEST
        ]

    run.wait("a vector of the honest peer", lambda: bool(mixed()))
    return min(mixed())


def taken_from(run: Chaos, peers: Sequence[str], kind: str = "vector_received") -> list[str]:
    """Exchange ids of the vectors of these that the victim has taken, or mixed."""
    run.look()
    bodies = [record.body for record in run.logged(kind, [VICTIM])]
    return [getattr(body, "exchange", "") for body in bodies if getattr(body, "peer", "") in peers]


def reasons(run: Chaos, peers: Sequence[str]) -> dict[str, int]:
    """Why the victim has not taken others of these, counted."""
    run.look()
    found: dict[str, int] = {}
    for record in run.logged("vector_dropped", [VICTIM]):
        if isinstance(record.body, VectorDropped) and record.body.peer in peers:
            found[record.body.reason] = found.get(record.body.reason, 0) + 1
    return found


def paced(seconds: float, count: int, act: Callable[[int], None]) -> None:
    """Acts so often, evenly over the time, or as fast as it can."""
    begun_s = time.monotonic()
    for number in range(count):
        early_s = begun_s + seconds * number / count - time.monotonic()
        if early_s > 0.001:
            time.sleep(early_s)
        act(number)

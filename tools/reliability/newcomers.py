"""Nodes that come to a run that is under way: an honest one, and a hostile one by many names."""

import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from statistics import fmean
from typing import Final

import msgspec

from p2pgan.config.training import ScoreConfig
from p2pgan.daemon import control
from p2pgan.daemon.network.keys import provide
from p2pgan.daemon.up.supervisor import hold_port
from p2pgan.record.schema import Scores
from tools.reliability.chaos import Chaos
from tools.reliability.runs import CONFIG, Asked, Outcome

TRAINED_ROUNDS: Final = 300
"""Rounds of every member before the newcomer joins."""

ROUNDS: Final = 5
"""Rounds of the newcomer before it is compared."""

SAMPLES: Final = 500

BAR: Final = 1.2

NAME: Final = "newcomer"

LEAVE_S: Final = 20.0

CONFIG_20: Final = msgspec.structs.replace(
    CONFIG, exchange_every=20, score=ScoreConfig(every=0, samples=SAMPLES)
)

OPEN_ROUNDS: Final = 30
"""Rounds of every member before the Sybils join."""

SYBILS: Final = ("sybil-0", "sybil-1", "sybil-2", "sybil-3")
"""Names of one stranger."""

SYBIL_BAR: Final = 1.5

CONFIG_OPEN: Final = msgspec.structs.replace(CONFIG_20, nodes=4, overlay="ring")


def late(asked: Asked) -> Outcome:
    """A newcomer's generator some rounds after it has come, against the members' mean."""
    shares: list[float] = []
    first_s: list[float] = []
    for repeat in range(asked.repeats):
        with asked.run(asked.config(CONFIG_20, repeat)) as run:
            run.wait("training", lambda: _rounds(run, run.nodes) >= TRAINED_ROUNDS, 600.0)
            run.follow(NAME)
            with _coming(run, NAME):
                run.wait("the newcomer's rounds", lambda: _rounds(run, [NAME]) >= ROUNDS)
                up, first = run.logged("node_started", [NAME]), run.logged("vector_mixed", [NAME])
                first_s.append((first[0].wall - up[0].wall).total_seconds())
                fids = _fids(run, [*run.nodes, NAME])
        shares.append(fids.pop(NAME) / fmean(fids.values()))
    told = ", ".join(f"{share:.2f}" for share in shares)
    return Outcome(
        measured=f"{asked.repeats} times, after {TRAINED_ROUNDS} rounds of the members and "
        f"{ROUNDS} of the newcomer: FID ({SAMPLES:,} images) {told} times the members' mean; first "
        f"vector mixed at most {max(first_s):.1f} s after it was up",
        is_met=max(shares) <= BAR,
    )


def _rounds(run: Chaos, nodes: Sequence[str]) -> int:
    """Rounds that all of these have made."""
    return min(len(run.logged("round_finished", [node])) for node in nodes)


def sybils(asked: Asked) -> Outcome:
    """Scores the members before and after one attacker joins under many names and sends noise.
    Without keys the names cannot be linked."""
    before: list[float] = []
    after: list[float] = []
    for repeat in range(asked.repeats):
        with asked.run(asked.config(CONFIG_OPEN, repeat)) as run, ExitStack() as comings:
            run.wait("training", lambda: _rounds(run, run.nodes) >= OPEN_ROUNDS, 600.0)
            before.append(fmean(_fids(run, run.nodes).values()))
            for name in SYBILS:
                run.follow(name)
                lies = ["--set", "attack.kind=noise", "--set", f"attack.members=['{name}']"]
                comings.enter_context(_coming(run, name, lies))
            run.wait("their rounds", lambda: _rounds(run, SYBILS) >= ROUNDS, 600.0)
            after.append(fmean(_fids(run, run.nodes).values()))
    told = ", ".join(f"{a:.0f} to {b:.0f}" for a, b in zip(before, after, strict=True))
    return Outcome(
        measured=f"{asked.repeats} times, {ROUNDS} rounds after {len(SYBILS)} names had come to "
        f"{CONFIG_OPEN.nodes} members: their mean FID ({SAMPLES:,} images) went from {told}",
        is_met=all(b <= SYBIL_BAR * a for a, b in zip(before, after, strict=True)),
    )


@contextmanager
def _coming(run: Chaos, name: str, more: Sequence[str] = ()) -> Iterator[None]:
    """A process that joins by the first node's address, and leaves in the end."""
    provide("auto", run.family.directory.keys, [NAME])
    held = hold_port(0, at="a newcomer")
    own = f"tcp://127.0.0.1:{held.getsockname()[1]}"
    words = ["--join", run.address("0"), "--address", own, "--id", name, "--device", "cpu"]
    words += ["--out", str(run.family.directory.path), *more]
    error = run.family.directory.path / f"{name}.err"
    with held, error.open("w") as file:
        process = subprocess.Popen(
            [sys.executable, "-m", "p2pgan", "node", "start", *words], stdout=file, stderr=file
        )
        try:
            yield
        finally:
            process.terminate()
            try:
                process.wait(LEAVE_S)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()


def _fids(run: Chaos, nodes: list[str]) -> dict[str, float]:
    """What the generators of these nodes are worth now."""
    asked_s = time.time()
    for node in nodes:
        run.ask(node, control.ScoresRequest(now=True))
    run.wait("scores", lambda: {r.node for r in run.logged("scores", nodes, asked_s)} >= {*nodes})
    bodies = {record.node: record.body for record in run.logged("scores", nodes, asked_s)}
    return {
        node: body.fid
        for node, body in bodies.items()
        if isinstance(body, Scores) and body.fid is not None
    }

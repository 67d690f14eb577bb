"""Kills one of four daemons that swap discriminators, at a random moment, again and again.

    python -m tools.reliability.kill_swaps --kills 20

The others have to finish, each with a discriminator of its own: only one may be lost, as the logs
tell. Exit code 1: more was lost, or one is doubled.
"""

import sys
import tempfile
from collections import Counter
from collections.abc import Iterable, Mapping
from functools import partial
from pathlib import Path
from typing import Annotated, Final, NamedTuple

import typer

from p2pgan.config.run import RunConfig
from p2pgan.config.training import ScoreConfig
from p2pgan.record import schema
from p2pgan.record.reader import read
from p2pgan.record.schema import Record
from p2pgan.seeds import EVERYONE, stream
from tools.reliability.chaos import Chaos, chaos

NODES: Final = 4
ITERATIONS: Final = 150
LATEST_S: Final = 2.0
"""After the first round of every node; the run takes a few times as long."""


def holders(records: Iterable[Record]) -> Mapping[str, str]:
    """Returns, for each node of a `gossip-swap` run, whose discriminator it holds at the end.

    In that algorithm, nodes swap discriminators. Each value identifies the node process that
    created the discriminator; a restarted node creates a new one from its checkpoint. Nodes that
    swapped nothing are omitted.
    """
    held: dict[str, str] = {}
    for record in records:
        match record.body:
            case schema.NodeStarted():
                held.pop(record.node, None)
            case schema.VectorSent(purpose="swap", origin=str(origin)):
                held.setdefault(record.node, origin)
            case schema.VectorMixed(purpose="swap", origin=str(origin)):
                held[record.node] = origin
            case schema.VectorReturned(purpose="swap", origin=str(origin)):
                held[record.node] = origin
    return held


class Aftermath(NamedTuple):
    """What is left after a kill."""

    killed: str
    held: tuple[str, ...]
    """By the survivors, in the order of their ids."""
    swaps: int
    """That they have made after it."""

    @property
    def is_whole(self) -> bool:
        """Whether every survivor has a discriminator of its own."""
        return len(self.held) == NODES - 1 and max(Counter(self.held).values()) == 1


def killed(seed: int, folder: Path) -> Aftermath:
    """One run, in an empty folder.

    Raises:
        TooLate: if the others stand still.
    """
    rng = stream(seed, EVERYONE, "outages")
    config = RunConfig(
        algorithm="gossip-swap",
        nodes=NODES,
        iterations=ITERATIONS,
        seed=seed,
        device="cpu",
        score=ScoreConfig(samples=20, every=0),
    )
    with chaos(config, folder, folder / "run") as run:
        victim = run.nodes[int(rng.integers(NODES))]
        others = [node for node in run.nodes if node != victim]
        run.watch(rng.uniform(0.0, LATEST_S))
        killed_s = run.kill([victim])
        _finish(run, others)
        mixed = run.logged("vector_mixed", others, killed_s)
        swaps = sum(getattr(record.body, "purpose", None) == "swap" for record in mixed)
        logs = [run.family.directory.node_events(node) for node in others]
    held = holders(record for log in logs for record in read(log))
    return Aftermath(killed=victim, held=tuple(held[node] for node in sorted(held)), swaps=swaps)


def _finish(run: Chaos, nodes: list[str]) -> None:
    """Waits as long as some node goes on: on a busy machine a round can take seconds."""

    def steps() -> int:
        return len(run.logged("round_finished", nodes)) + len(run.logged("node_stopped", nodes))

    def has_gone_on(before: int) -> bool:
        return steps() > before

    while len(run.logged("node_stopped", nodes)) < len(nodes):
        run.wait("a round of the others, or their end", partial(has_gone_on, steps()))


def main(
    kills: Annotated[int, typer.Option(help="How many runs.")] = 20,
    seed: Annotated[int, typer.Option(help="Of the first.")] = 0,
) -> None:
    """Kills a node in each of so many runs."""
    wrong = 0
    for number in range(seed, seed + kills):
        with tempfile.TemporaryDirectory(prefix="p2pgan-kills-") as folder:
            found = killed(number, Path(folder))
        wrong += not found.is_whole
        told = "each has one" if found.is_whole else "LOST OR DOUBLED"
        print(f"{number}: `{found.killed}` killed, {found.swaps} swaps later {told}: {found.held}")
    print(f"{kills} kills, {wrong} wrong")
    sys.exit(wrong > 0)


if __name__ == "__main__":
    typer.run(main)

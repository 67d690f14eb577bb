"""How fast virtual time passes without training: events and virtual seconds a processor second.

python -m tools.benches.virtual --nodes 1000 --seconds 600

Every machine's event counts: a message, a timer, finished work. Nothing is written. One core.
Set-up, which lasts until every node has started, is timed apart.
"""

import resource
import statistics
import sys
import tempfile
import time
from pathlib import Path
from typing import Annotated, NamedTuple

import msgspec
import torch
import typer

from p2pgan.config.run import RunConfig
from p2pgan.config.virtual import VirtualConfig
from p2pgan.record.rundir import RunDirectory
from p2pgan.sim.virtual.collector import rare_collections
from p2pgan.sim.virtual.run import VirtualRun, physics_of
from p2pgan.sim.virtual.standin import stand_in

CHECK_NODES = VirtualConfig().check_nodes


class Played(NamedTuple):
    """One run, in processor time."""

    events: int
    """After the set-up."""
    took_s: float
    set_up_s: float


def play(
    nodes: int,
    seconds: float,
    overlay: str,
    round_s: float,
    *,
    check: bool = True,
    check_nodes: int = CHECK_NODES,
) -> Played:
    """Plays one run."""
    config = RunConfig(
        nodes=nodes,
        overlay=overlay,
        exchange_every=20,
        iterations=int(20 * seconds / round_s) + 20,  # nobody comes to its end
        virtual=VirtualConfig(
            train="none",
            iteration_s=round_s / 20,
            duration_s=seconds,
            score_every_s=0,
            check=check,
            check_nodes=check_nodes,
        ),
    )
    begun_s = time.process_time()
    design = stand_in(config)
    with tempfile.TemporaryDirectory() as folder, rare_collections(design):
        physics = physics_of(design, design.overlay)
        world = VirtualRun(
            design, design.overlay, physics, RunDirectory(Path(folder)), "bench", replay=""
        ).world
        for _ in design.nodes:  # the first actions start the nodes
            world.step()
        before, started_s = world.events, time.process_time()
        world.run(seconds)
        return Played(world.events - before, time.process_time() - started_s, started_s - begun_s)


def peak_mb() -> int:
    """The most memory that this process has held."""
    unit_bytes = 1 if sys.platform == "darwin" else 1024
    return round(resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * unit_bytes / 1e6)


def main(
    *,
    nodes: Annotated[int, typer.Option(help="Nodes.")] = 1000,
    seconds: Annotated[float, typer.Option(help="Virtual seconds.")] = 600.0,
    overlay: Annotated[str, typer.Option(help="A family.")] = "random-regular:4",
    round_s: Annotated[float, typer.Option(help="Virtual seconds of a round.")] = 20.0,
    check: Annotated[bool, typer.Option(help="With checks.")] = True,
    check_nodes: Annotated[int, typer.Option(min=1, help="Most nodes checked.")] = CHECK_NODES,
    repeats: Annotated[int, typer.Option(min=1, help="Runs; the median counts.")] = 3,
) -> None:
    """Plays the same run several times."""
    torch.set_num_threads(1)
    runs = [
        play(nodes, seconds, overlay, round_s, check=check, check_nodes=check_nodes)
        for _ in range(repeats)
    ]
    times_s = [run.took_s for run in runs]
    took_s = statistics.median(times_s)
    told = {
        "nodes": nodes,
        "virtual_s": seconds,
        "events": runs[0].events,
        "events_per_s": round(runs[0].events / took_s),
        "virtual_s_per_s": round(seconds / took_s, 1),
        "range_s": [round(min(times_s), 2), round(max(times_s), 2)],
        "set_up_s": round(statistics.median(run.set_up_s for run in runs), 2),
        "peak_mb": peak_mb(),
    }
    typer.echo(msgspec.json.encode(told).decode())


if __name__ == "__main__":
    typer.run(main)

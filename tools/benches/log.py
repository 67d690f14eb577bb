"""What the log costs: reading a long one, and writing it beside a training.

    python -m tools.benches.log
    python -m tools.benches.log --records 3000000 --repeat 1 --only summary

`summary`: seconds and memory of `p2pgan logs summary`, the whole process, on the log of a simulator
and on those of 100 daemons, which hold the same rounds. `training`: which share of the time of 100
digits nodes in the simulator goes into records.
"""

import argparse
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, Final, NamedTuple

from p2pgan.cli.options import data_dir
from p2pgan.config.toml import config_from
from p2pgan.record.rundir import RunDirectory, write_text_atomic
from p2pgan.record.schema import (
    Body,
    RoundFinished,
    RunStarted,
    Scores,
    Tally,
    Traffic,
    VectorMixed,
    VectorReceived,
    VectorSent,
)
from p2pgan.record.writer import RecordWriter

NODES: Final = 100

SCORED_EVERY: Final = 10
"""Rounds."""

ROUND_S: Final = 1.0

START: Final = datetime(2031, 1, 1, tzinfo=UTC)


class Cost(NamedTuple):
    """Of one process."""

    wall_s: float
    cpu_s: float
    peak_mb: float


class Run:
    """Writes the log of a run that never was: nodes that push to their neighbor on a ring."""

    def __init__(self, directory: RunDirectory, *, has_daemons: bool) -> None:
        self._directory, self._has_daemons = directory, has_daemons
        self._now = START
        self._stack = ExitStack()
        self.records = 0

    def write(self, records: int) -> None:
        """Rounds until there are so many records, with all that is in the directory of a run."""
        write_text_atomic(self._directory.run_toml, 'algorithm = "gossip"\n')
        with self._stack:
            nodes = [str(number) for number in range(NODES)]
            if self._has_daemons:
                writers = {node: self._writer(self._directory.node_events(node)) for node in nodes}
            else:
                writers = dict.fromkeys(nodes, self._writer(self._directory.events))
            writers[nodes[0]].write(RunStarted(config={"seed": 0}, versions={}), node="")
            round_ = 0
            while self.records < records:
                round_ += 1
                for node, body in self._round(round_, nodes):
                    self._now += timedelta(seconds=ROUND_S / (5 * NODES))
                    writers[node].write(body, node=node, clock=round_)
                    self.records += 1

    def _writer(self, path: Path) -> RecordWriter:
        writer = RecordWriter(
            path,
            "bench",
            "",
            wall=lambda: self._now,
            time_s=lambda: (self._now - START).total_seconds(),
            flush_every=1000,
        )
        return self._stack.enter_context(writer)

    def _round(self, round_: int, nodes: list[str]) -> Iterator[tuple[str, Body]]:
        iterations = 20 * round_
        for number, node in enumerate(nodes):
            peer = nodes[(number + 1) % NODES]
            vector: dict[str, Any] = {
                "round": round_,
                "nets": ["G", "D"],
                "exchange": f"{node}.1f0c99ab.{round_}",
            }
            yield node, VectorSent(peer=peer, bytes=215_812, **vector)
            yield peer, VectorReceived(peer=node, bytes=215_812, **vector)
            yield peer, VectorMixed(peer=node, weight=0.5, staleness_rounds=0, **vector)
            losses = {"loss_d": 1.0 + 1 / round_, "loss_g": 0.9 - 0.1 / round_}
            yield node, RoundFinished(round=round_, iterations=iterations, train_s=0.06, **losses)
            if self._has_daemons:
                tally = {"mix": Tally(messages=1, payload_bytes=215_812, bytes=216_100)}
                yield node, Traffic(round=round_, sent=tally, received=tally)
            if round_ % SCORED_EVERY == 0:
                fid = 100 + 1000 / round_
                yield node, Scores(round=round_, iterations=iterations, fid=fid, ms=8, samples=500)


def summary(directory: RunDirectory) -> Cost:
    """What `p2pgan logs summary` takes, start-up included."""
    command = [sys.executable, "-m", "p2pgan", "logs", "summary", str(directory), "--json"]
    begun_s = time.perf_counter()
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        _, status, usage = os.wait4(process.pid, 0)
        process.returncode = os.waitstatus_to_exitcode(status)
    assert process.returncode == 0, "the command failed"
    wall_s = time.perf_counter() - begun_s
    return Cost(wall_s, usage.ru_utime + usage.ru_stime, usage.ru_maxrss / 1024)


def training(folder: Path, settings: Mapping[str, Any]) -> float:
    """Which share of a training's time the records take, those of its start and end apart."""
    from p2pgan.sim.lockstep.run import simulate

    spent_s = 0.0
    depth = 0
    write, flush = RecordWriter.write, RecordWriter.flush

    def timed(method: Callable[..., None]) -> Callable[..., None]:
        def call(*args: Any, **named: Any) -> None:
            nonlocal spent_s, depth
            begun_s, depth = time.perf_counter(), depth + 1
            method(*args, **named)
            depth -= 1
            if not depth:  # else it is a flush within a write
                spent_s += time.perf_counter() - begun_s

        return call

    RecordWriter.write, RecordWriter.flush = timed(write), timed(flush)  # type: ignore[method-assign]
    try:
        done = simulate(config_from(settings, at="bench"), data_dir(), folder, lambda _: None)
    finally:
        RecordWriter.write, RecordWriter.flush = write, flush  # type: ignore[method-assign]
    speed = done.summary["speed"]
    trained_s: float = speed["train_s"] + speed["exchange_s"]
    return spent_s / (trained_s + spent_s)


TRAINING: Final = {
    "nodes": NODES,
    "overlay": "complete",
    "iterations": 400,
    "exchange_every": 20,
    "batch_size": 16,
    "device": "cpu",
    "score": {"every": 0, "samples": 50},
}
"""W1 of `docs/results/performance.md`, as a run."""


def main() -> None:
    """Measures and prints, line by line."""
    parser = argparse.ArgumentParser(prog="python -m tools.benches.log")
    parser.add_argument("--records", type=int, default=1_000_000, help="default: 1000000")
    parser.add_argument("--repeat", type=int, default=3, help="repetitions (default: 3)")
    parser.add_argument("--only", choices=["summary", "training"], help="default: both")
    asked = parser.parse_args()
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        if asked.only != "training":
            _tell_summary(folder, asked.records, asked.repeat)
        if asked.only != "summary":
            shares = [training(folder / f"{n}", TRAINING) for n in range(asked.repeat)]
            told = ", ".join(f"{share:.2%}" for share in sorted(shares))
            sys.stdout.write(f"training: {statistics.median(shares):.2%} of the time ({told})\n")


def _tell_summary(folder: Path, records: int, repeat: int) -> None:
    runs = {}
    for kind in ("simulator", "daemons"):
        run = Run(RunDirectory(folder / kind), has_daemons=kind == "daemons")
        begun_s = time.process_time()
        run.write(records)
        written_us = 1e6 * (time.process_time() - begun_s) / run.records
        size_mb = sum(path.stat().st_size for path in (folder / kind).rglob("events*")) / 1e6
        sys.stdout.write(
            f"{kind}: {run.records:,} records, {size_mb:.0f} MB, written in {written_us:.1f} us of "
            "processor time each\n"
        )
        runs[kind] = RunDirectory(folder / kind)
    costs: dict[str, list[Cost]] = {kind: [] for kind in runs}
    for _ in range(repeat):
        for kind, directory in runs.items():
            costs[kind].append(summary(directory))
    for kind, found in costs.items():
        wall_s, cpu_s, peak_mb = (statistics.median(column) for column in zip(*found, strict=True))
        sys.stdout.write(
            f"{kind}: summary in {wall_s:.1f} s, {cpu_s:.1f} s of processor time, "
            f"{peak_mb:.0f} MB\n"
        )


if __name__ == "__main__":
    main()

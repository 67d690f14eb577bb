"""Runs for the dashboard: records made by hand, and logs of them."""

import os
from collections.abc import Callable
from datetime import UTC, datetime, timedelta

import pytest

from p2pgan.comparison.directory import Cell, ComparisonDirectory, Manifest
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import (
    NodeStarted,
    NodeStopped,
    Record,
    RoundFinished,
    RunStarted,
    Scores,
    encode,
    kind_of,
)

Say = Callable[..., Record]

BEGUN = datetime(2031, 5, 6, 7, 8, 9, tzinfo=UTC)


@pytest.fixture
def say():
    """Makes a record: `say(node, body, at_s)`."""

    def made(node, body, at_s=0.0):
        return Record(
            schema="1.0",
            kind=kind_of(type(body)),
            run="r",
            node=node,
            seq=0,
            wall=BEGUN + timedelta(seconds=at_s),
            time_s=at_s,
            clock=0,
            body=body,
        )

    return made


class Run:
    """A run directory that is written by hand, on the simulator's clock."""

    def __init__(self, path, say, **config):
        self._say = say
        path.mkdir(parents=True)
        (path / "run.toml").write_text("nodes = 2\n")
        edge = [{"source": "a", "target": "b"}]
        tables = {"nodes": [{"id": "a"}, {"id": "b"}], "edges": edge}
        (path / "overlay.json").write_bytes(encode(tables | {"graph": {"name": "two"}}))
        self.directory = RunDirectory.open(path)
        self.write(
            "", RunStarted(config={"algorithm": "gossip", "keys": "auto", **config}, versions={}), 0
        )

    def write(self, node, body, at_s):
        """Appends a record."""
        with self.directory.events.open("ab") as file:
            file.write(encode(self._say(node, body, at_s).to_dict()) + b"\n")

    def finish(self):
        """Says what the run came to."""
        self.directory.summary.write_text("{}")


@pytest.fixture
def run(tmp_path, say):
    return Run(tmp_path / "demo", say)


class Folder:
    """A folder of runs, each begun after the one before it."""

    def __init__(self, path, say):
        path.mkdir()
        self.path, self._say, self._begun_s = path, say, 1e9

    def add(self, name, fid=50.0, *, is_over=True, **config):
        """A run whose two nodes come from an FID of 300 to `fid`, in 20 iterations and seconds."""
        run = Run(self.path.parent / "aside", self._say, iterations=40, **config)
        for node in "ab":
            run.write(node, NodeStarted(), 0)
        for round_, score in enumerate((300.0, fid), 1):
            at = {"round": round_, "iterations": 10 * round_}
            for node in "ab":
                run.write(node, RoundFinished(**at), 10 * round_)
                run.write(node, Scores(**at, fid=score, ms=2.0, samples=5), 10 * round_)
        if is_over:
            run.directory.write_summary({"iterations": 20, "scores": {"fid": {"mean": fid}}})
        self._begun_s += 60
        os.utime(run.directory.run_toml, (self._begun_s, self._begun_s))
        (self.path / name).parent.mkdir(parents=True, exist_ok=True)
        run.directory = RunDirectory(run.directory.path.rename(self.path / name))
        return run

    def plan(self, name, seeds):
        """A comparison of the runs `NAME/runs/s0` and so on."""
        cells = (Cell(run=f"s{s}", algorithm="gossip", nodes=2, seed=s) for s in range(seeds))
        ComparisonDirectory(self.path / name).write(Manifest(cells=tuple(cells)))


@pytest.fixture
def folder(tmp_path, say):
    return Folder(tmp_path / "runs", say)


def train(run, node, round_, at_s, fid):
    when = {"round": round_, "iterations": 10 * round_}
    run.write(node, RoundFinished(loss_d=1, loss_g=1, train_s=1, **when), at_s)
    run.write(node, Scores(fid=fid, samples=5, **when), at_s)


def stop(run, nodes, at_s, reason="finished"):
    for node in nodes:
        run.write(node, NodeStopped(reason=reason, iterations=100, rounds=10), at_s)
    run.finish()

"""Whose generator is taken when nobody names a node."""

from collections.abc import Callable, Iterable
from pathlib import Path

import networkx as nx
import pytest

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import to_toml
from p2pgan.errors import CheckpointError, RecordError
from p2pgan.overlay import files
from p2pgan.overlay.graph import Overlay
from p2pgan.record.schema import Body, Scores
from p2pgan.run.results.best_node import taken
from p2pgan.run.results.saved import Run

Write = Callable[[Path, Iterable[tuple[str, Body]]], None]


def run_of(path: Path, saved: str) -> Run:
    """A run of three nodes, with a file where networks of some would be."""
    path.joinpath("run.toml").write_text(to_toml(RunConfig(model="mlp-digits", dataset="digits")))
    files.write(Overlay("trial", nx.path_graph(3)), path / "overlay.json")
    for node in saved:
        folder = path / "nodes" / node
        folder.mkdir(parents=True)
        folder.joinpath("checkpoint.safetensors").touch()
    return Run.open(path)


def scored(node: str, iterations: int, fid: float | None) -> tuple[str, Body]:
    return node, Scores(round=iterations, iterations=iterations, fid=fid, ms=fid, samples=500)


def test_the_lowest_of_the_latest_scores(tmp_path: Path, write: Write) -> None:
    first = [scored("0", 1, 3.0), scored("1", 1, 90.0), scored("2", 1, 5.0)]
    write(tmp_path / "events.jsonl", [*first, scored("0", 2, 80.0), scored("1", 2, 70.0)])
    best = taken(run_of(tmp_path, "01"), None)
    assert str(best) == "node 1, the best of 2 (FID 70 on 500 images by `digits`)"
    named = taken(Run.open(tmp_path), "0")
    assert str(named) == "node 0 (FID 80 on 500 images by `digits`)"


def test_who_has_diverged_is_not_taken(tmp_path: Path, write: Write) -> None:
    write(tmp_path / "events.jsonl", [scored("0", 1, None), scored("1", 1, 90.0)])
    run = run_of(tmp_path, "01")
    assert taken(run, None).node == "1"


def test_nobody_is_the_best(tmp_path: Path, write: Write) -> None:
    run = run_of(tmp_path, "01")
    with pytest.raises(RecordError, match="`--node`"):
        taken(run, None)
    write(tmp_path / "events.jsonl", [scored("0", 1, None), scored("1", 1, None)])
    with pytest.raises(CheckpointError, match="diverged"):
        taken(run, None)


def test_one_alone_needs_no_scores(tmp_path: Path) -> None:
    assert str(taken(run_of(tmp_path, "2"), None)) == "node 2"


def test_everybody_s_images_decide_where_all_know_them(tmp_path: Path, write: Write) -> None:
    def both(own: float, of_all: float) -> Body:
        return Scores(
            round=1,
            iterations=1,
            fid=own,
            ms=1,
            samples=500,
            fid_all=of_all,
            nodes_all=3,
            images_all=900,
        )

    write(tmp_path / "events.jsonl", [("0", both(10, 90)), ("1", both(50, 20))])
    best = taken(run_of(tmp_path, "01"), None)
    assert str(best).startswith("node 1, the best of 2 (FID 50, FID (all) 20 on")

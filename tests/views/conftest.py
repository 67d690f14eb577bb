"""A short run with known answers.

Three nodes, two rounds of 20 iterations, vectors of 100 bytes (G and D) or 40 (G alone):

    round 1   a -> b  received, mixed with staleness 0
              b -> c  received, dropped when mixed was due
    round 2   a -> b  received, mixed with staleness 2
              c -> a  only G; dropped by its sender on the way
              b -> a  nothing more is known

`c` diverges, and is the only one that nobody's vector but b's reaches; nothing reaches `a`.
"""

from collections.abc import Callable, Iterable
from pathlib import Path

import pytest

from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import (
    Body,
    Consensus,
    NodeStarted,
    NodeStopped,
    OverlayChanged,
    PeerLost,
    PeerRefused,
    RoundFinished,
    RunStarted,
    Scores,
    VectorDropped,
    VectorMixed,
    VectorReceived,
    VectorSent,
)

Line = tuple[str, Body]
Write = Callable[[Path, Iterable[Line]], None]

GD = ["G", "D"]


def _vectors(round):
    if round == 1:
        return [
            ("a", VectorSent(peer="b", round=1, nets=GD, bytes=100, exchange="a1")),
            ("b", VectorReceived(peer="a", round=1, nets=GD, bytes=100, exchange="a1")),
            ("b", VectorMixed(peer="a", round=1, nets=GD, exchange="a1", staleness_rounds=0)),
            ("b", VectorSent(peer="c", round=1, nets=GD, bytes=100, exchange="b1")),
            ("c", VectorReceived(peer="b", round=1, nets=GD, bytes=100, exchange="b1")),
            ("c", VectorDropped(peer="b", round=1, nets=GD, exchange="b1", reason="too old")),
        ]
    return [
        ("a", VectorSent(peer="b", round=2, nets=GD, bytes=100, exchange="a2")),
        ("b", VectorReceived(peer="a", round=2, nets=GD, bytes=100, exchange="a2")),
        ("b", VectorMixed(peer="a", round=2, nets=GD, exchange="a2", staleness_rounds=2)),
        ("c", VectorSent(peer="a", round=2, nets=["G"], bytes=40, exchange="c2")),
        ("c", VectorDropped(peer="a", round=2, nets=["G"], exchange="c2", reason="link is down")),
        ("b", VectorSent(peer="a", round=2, nets=GD, bytes=100, exchange="b2")),
    ]


def _round(round):
    fid = {"a": 10.0, "b": 20.0 / round, "c": 30.0 if round == 1 else None}
    scores = {
        node: Scores(round=round, iterations=20 * round, fid=fid[node], ms=2.0, samples=50)
        for node in "abc"
    }
    return [
        *_vectors(round),
        *(
            (
                node,
                RoundFinished(round=round, iterations=20 * round, loss_d=0.5, loss_g=1.0 / round),
            )
            for node in "abc"
        ),
        *scores.items(),
        ("", Consensus(round=round, g=1.0 * round, d=2.0 * round)),
    ]


@pytest.fixture
def lines():
    """Node and body of each record."""
    config = {"algorithm": "gossip", "dataset": "digits", "partition": "iid", "seed": 7, "nodes": 3}
    return [
        ("", RunStarted(config=config, versions={"p2pgan": "0.1.0"})),
        ("", OverlayChanged(nodes=3, edges=3, spectral_gap=1.0)),
        *((node, NodeStarted(pid=1)) for node in "abc"),
        *_round(1),
        *_round(2),
        ("a", PeerRefused(peer="z", reason="another run", by="us")),
        ("b", PeerLost(peer="c", reason="silent")),
        ("a", NodeStopped(reason="finished", iterations=40, rounds=2)),
    ]


@pytest.fixture
def run(tmp_path, lines, write):
    """The run, as the simulator would log it."""
    directory = RunDirectory.create(tmp_path / "run", name="trial")
    directory.run_toml.write_text('algorithm = "fl-gan"\n')
    write(directory.events, lines)
    return directory

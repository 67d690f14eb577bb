"""Pictures of a report, each with its key."""

import math
from collections import Counter
from collections.abc import Callable
from pathlib import Path

import msgspec
import networkx as nx
import pytest

from p2pgan.inspect.drawing.overlay_map import State
from p2pgan.inspect.drawing.timeline import Lane
from p2pgan.inspect.report.figures import (
    EVERYONE,
    EXCHANGES,
    LANES_MAX,
    STALE_ROWS_MAX,
    Lanes,
    Losses,
    charts,
    exchanges_map,
    nodes_map,
    overlay_of,
    staleness_bars,
    time_line,
)
from p2pgan.inspect.summary import Curves, summarise
from p2pgan.inspect.vectors.exchanges import VectorTally, tally
from p2pgan.overlay import files
from p2pgan.overlay.graph import Overlay
from p2pgan.record.reader import read
from p2pgan.record.rundir import RunDirectory, records_of
from p2pgan.record.schema import (
    Body,
    CheckpointFailed,
    FaultInjected,
    NodeDegraded,
    NodeStarted,
    NodeStopped,
    PeerLost,
    PeerRecovered,
    PeerRefused,
    PeerSuspected,
)
from p2pgan.types import COORDINATOR


def test_the_map_has_a_key_of_what_is_in_it(run: RunDirectory) -> None:
    states: dict[str, State] = {"a": "ended", "b": "up", "c": "gone"}
    found = nodes_map(run, summarise(run), states, tally(run))
    assert found is not None
    assert found.told == "exchanges: 3 nodes, 3 edges"
    assert [text for _, text in found.levels] == ["10.0", "diverged"]
    assert len(found.shapes) == 3


def test_exchanges_that_arrived(run: RunDirectory) -> None:
    found = exchanges_map(tally(run))
    assert found is not None
    assert found.told.startswith("3 vectors arrived, over 2 of")
    assert exchanges_map(VectorTally()) is None


def test_ages_of_vectors() -> None:
    assert staleness_bars(Counter({0: 9})) is None
    found = staleness_bars(Counter(range(STALE_ROWS_MAX + 5)))
    assert found is not None
    assert f">{STALE_ROWS_MAX}+</text>" in found.svg


def test_the_worst_are_on_the_time_line(run: RunDirectory) -> None:
    assert time_line(Lanes(), is_virtual=False) is None
    lanes = Lanes()
    record = next(records_of(run))
    for number in range(LANES_MAX + 1):
        for detail in ("begins", "ends") * (1 + number):
            body = FaultInjected(fault="pause", detail=detail)
            lanes.add(msgspec.structs.replace(record, node=f"n{number}", body=body), number)
    found = time_line(lanes, is_virtual=True)
    assert found is not None
    assert f"the {LANES_MAX} most affected" in found.told
    assert ">n0</text>" not in found.svg
    assert [text for _, text in found.shapes] == ["frozen or paused"]


def test_everything_on_record_has_a_chart(run: RunDirectory) -> None:
    losses: Losses = {20: {"a": (1.0, 2.0), "b": (3.0, 4.0)}, 40: {"a": (None, 2.0)}}
    found = {chart.title: chart for chart in charts(summarise(run).curves, losses, nodes=3)}
    assert list(found) == ["FID", "MS", "Consensus distance", "Losses"]
    assert found["Losses"].lines == ["generators", "discriminators"]
    assert "in the end generators 2, discriminators 2" in found["Losses"].svg
    assert found["FID"].lines == []


def test_one_node_has_nobody_to_agree_with(run: RunDirectory) -> None:
    titles = [chart.title for chart in charts(summarise(run).curves, {}, nodes=1)]
    assert titles == ["FID", "MS"]


def test_nothing_has_no_chart() -> None:
    lost = {20: {"a": (math.nan, None)}}
    assert charts(Curves(scores=[], consensus=[]), lost, nodes=3) == []


Lines = list[tuple[str, Body]]
LanesOf = Callable[[Lines], dict[str, Lane]]


@pytest.fixture
def lanes_of(tmp_path: Path, write: Callable[[Path, Lines], None]) -> LanesOf:
    """Lanes of records, which lie a second apart."""

    def of(lines: Lines) -> dict[str, Lane]:
        write(tmp_path / "log", lines)
        found = Lanes()
        for at_s, record in enumerate(read(tmp_path / "log")):
            found.add(record, at_s)
        return {lane.name: lane for lane in found.all()}

    return of


def test_outages_last_until_they_end_or_the_log_does(lanes_of: LanesOf) -> None:
    lanes = lanes_of(
        [
            ("a", FaultInjected(fault="freeze", detail="begins")),
            ("", FaultInjected(fault="partition", detail="begins: 2 of 4 nodes on one side")),
            ("a", FaultInjected(fault="freeze", detail="ends")),
            ("b", NodeDegraded(is_degraded=True)),
            ("c", FaultInjected(fault="full_disk", detail="ends")),
            ("b", NodeStarted()),
        ]
    )
    spans = {
        name: [(span.kind, span.from_s, span.to_s) for span in lane.spans]
        for name, lane in lanes.items()
    }
    assert spans == {
        "a": [("still", 0, 2)],
        "b": [("still", 3, 5)],
        EVERYONE: [("away", 1, 5)],
    }


def test_others_tell_of_a_node(lanes_of: LanesOf) -> None:
    lanes = lanes_of(
        [
            ("a", PeerSuspected(peer="c")),
            ("b", PeerRecovered(peer="c", state="suspect")),
            ("a", PeerLost(peer="c", reason="silent")),
            ("a", PeerRefused(peer="d", reason="run", by="us")),
            ("e", PeerRefused(peer="a", reason="run", by="them")),
            ("a", CheckpointFailed(reason="no room")),
        ]
    )
    kinds = {name: [event.kind for event in lane.events] for name, lane in lanes.items()}
    assert kinds == {
        "a": ["failed"],
        "c": ["suspected", "recovered", "lost"],
        "d": ["refused"],
        "e": ["refused"],
    }
    assert lanes["c"].events[0].told == "0.0 s: node c stopped answering"


def test_a_farewell_is_no_trouble(lanes_of: LanesOf) -> None:
    stopped = NodeStopped(reason="finished", iterations=1, rounds=1)
    left = PeerLost(peer="b", reason="left")
    missed = PeerLost(peer="b", reason="disconnected")
    assert lanes_of([("a", left), ("b", stopped), ("a", missed)]) == {}
    assert list(lanes_of([("b", stopped), ("b", NodeStarted()), ("a", missed)])) == ["b"]


def test_a_node_lives_from_each_start_to_its_last_word(lanes_of: LanesOf) -> None:
    crash = FaultInjected(fault="crash", detail="begins")
    back = FaultInjected(fault="crash", detail="ends")
    said = NodeDegraded(is_degraded=False)
    twice = [("a", NodeStarted()), ("a", crash), ("a", back), ("a", NodeStarted()), ("a", said)]
    assert lanes_of(twice)["a"].lives == [(0, 0), (3, 4)]


def _edges(overlay: Overlay | None) -> set[str]:
    assert overlay is not None
    return {"".join(sorted(edge)) for edge in overlay.graph.edges}


@pytest.fixture
def ring(run: RunDirectory) -> RunDirectory:
    """The run, with an overlay file."""
    files.write(Overlay("three", nx.Graph(["ab", "bc", "ca"])), run.overlay_json)
    return run


def test_the_run_says_its_overlay(ring: RunDirectory) -> None:
    found = overlay_of(ring, ["a", "b"], {})
    assert found is not None
    assert (found.name, _edges(found)) == ("three", {"ab", "bc", "ac"})


def test_who_joined_later_is_there_by_what_it_exchanged(ring: RunDirectory) -> None:
    found = overlay_of(ring, ["a", "b", "c", "d"], {("d", "a"): 1, ("a", "a"): 1})
    assert _edges(found) == {"ab", "bc", "ac", "ad"}


def test_without_a_file_vectors_tell(run: RunDirectory, tmp_path: Path) -> None:
    for log in (run, tmp_path / "log"):
        found = overlay_of(log, ["a", "b", "c"], {("a", "b"): 1})
        assert found is not None
        assert (found.name, _edges(found)) == (EXCHANGES, {"ab"})


def test_a_coordinator_is_in_the_middle_and_knows_everybody(ring: RunDirectory) -> None:
    found = overlay_of(ring, ["a", "b", COORDINATOR], {("a", "b"): 1})
    assert found is not None
    assert found.nodes[0] == COORDINATOR
    assert found.family == "star"
    assert found.neighbors(COORDINATOR) == ("a", "b")


@pytest.mark.parametrize("nodes", [[], ["a", "../b"]])
def test_nobody_or_an_id_that_cannot_be(run: RunDirectory, nodes: list[str]) -> None:
    assert overlay_of(run, nodes, {}) is None


def test_messages_to_and_from_a_coordinator_count_as_arrived(run: RunDirectory) -> None:
    found = exchanges_map(tally(run), Counter({("c", "a"): 7}))
    assert found is not None
    assert found.told.startswith("10 vectors arrived, over 3 of 6 pairs; 7 of them are images")

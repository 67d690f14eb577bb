"""Pictures of a report, each with its key."""

from collections import Counter

import msgspec

from p2pgan.inspect.drawing.overlay_map import State
from p2pgan.inspect.exchanges import Tally, tally
from p2pgan.inspect.report.figures import (
    LANES_MAX,
    STALE_ROWS_MAX,
    Lanes,
    exchanges_map,
    nodes_map,
    staleness_bars,
    time_line,
)
from p2pgan.inspect.summary import summarise
from p2pgan.record.rundir import RunDirectory, records_of
from p2pgan.record.schema import FaultInjected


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
    assert exchanges_map(Tally()) is None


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
    assert f"shown are the {LANES_MAX} with most of it" in found.told
    assert ">n0</text>" not in found.svg
    assert [text for _, text in found.shapes] == ["stands still"]

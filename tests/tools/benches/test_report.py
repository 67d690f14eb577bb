"""Results of the benchmark: kept, and printed."""

import msgspec
import pytest

from p2pgan.errors import RecordError
from tools.benches import report as bench_report
from tools.benches.jobs import Ceilings
from tools.benches.report import HEADER, Machine, Report, cells, load, save, table
from tools.benches.workloads import Bar, Outcome, Row, Speed

SPEED = Speed(
    per_s=2000.4, gflops=18.68, gbytes_per_s=4.83, compute_share=0.1868, memory_share=0.2415
)
GOOD = Row(
    workload="w1",
    title="W1: digits",
    bar=Bar(limit=8, aim=14),
    value=9.876,
    low=8.0,
    high=12.345,
    plain_per_s=202.5,
    plain_setting="1 thread",
    ours=SPEED,
    peak_bytes=430_000_000,
)
BAD = Row(workload="start-up", title="start-up", bar=Bar(limit=3, unit=" s"), error="no disk")


def report(**outcomes):
    return Report(
        date="2026-01-01",
        machine=Machine(
            cpu="CPU", cores=2, caches=["L1 32K", "L2 1024K"], memory_gb=24, python="3", torch="2"
        ),
        repeats=5,
        seconds=1.5,
        ceilings=[Ceilings(threads=2, gflops=180.4, gbytes_per_s=31.26)],
        outcomes={name.replace("_", "-"): outcome for name, outcome in outcomes.items()},
    )


FULL = report(start_up=Outcome(rows=[BAD]), w1=Outcome(rows=[GOOD]))


def test_cells_have_three_digits_and_shares():
    assert dict(zip(HEADER, cells(GOOD), strict=True)) == {
        "workload": "W1: digits",
        "plain/s": "202",
        "plain at": "1 thread",
        "ours/s": "2,000",
        "value": "9.88x",
        "range": "8.00 to 12.3",
        "bar": "≥ 8x, aim 14",
        "met": "yes",
        "GFLOP/s": "18.7 (19%)",
        "GB/s": "4.83 (24%)",
        "bound by": "memory 24%",
        "peak": "0.43 GB",
    }


def test_what_failed_has_a_line_and_a_reason():
    line = dict(zip(HEADER, cells(BAD), strict=True))
    assert (line["value"], line["met"], line["range"], line["ours/s"]) == ("failed", "no", "", "")
    assert table(FULL).splitlines()[-1] == "failed: start-up: no disk"


def test_what_others_disturbed_is_said():
    quiet = Outcome(rows=[GOOD], others_cores=0.04)
    busy = Outcome(rows=[GOOD], others_cores=0.84)
    assert bench_report.notes(report(w1=quiet)) == []
    (note,) = bench_report.notes(report(w1=quiet, w2=busy))
    assert note == "disturbed (cores that other programs used): w2 (0.8)"


def test_the_table_is_aligned_in_the_order_of_the_workloads():
    lines = table(FULL).splitlines()
    head = next(i for i, line in enumerate(lines) if line.startswith("workload"))
    column = lines[head].index("value")
    assert [line[:column].split("  ")[0] for line in lines[head + 1 : head + 3]] == [
        "W1: digits",
        "start-up",
    ]
    assert [line[column:].split()[0] for line in lines[head + 1 : head + 3]] == ["9.88x", "failed"]
    assert "Ceilings with 2 threads: product 180 GFLOP/s, copy 31.3 GB/s (read + write)." in lines


def test_everything_has_to_be_met():
    assert report(w1=Outcome(rows=[GOOD])).is_met
    assert not FULL.is_met
    low = msgspec.structs.replace(GOOD, value=7.9)
    assert not report(w1=Outcome(rows=[GOOD, low])).is_met


def test_results_are_the_same_after_a_file(tmp_path):
    path = tmp_path / "results.json"
    save(FULL, path)
    assert load(path) == FULL
    path.write_text("{}")
    with pytest.raises(RecordError, match="expected results"):
        load(path)
    with pytest.raises(RecordError, match="expected results"):
        load(tmp_path / "none.json")


def test_the_machine_is_read_from_its_files(tmp_path):
    cpuinfo = tmp_path / "cpuinfo"
    cpuinfo.write_text("processor\t: 0\nmodel name\t: Fast One\nflags\t: x\n")
    assert bench_report._cpu_name(cpuinfo) == "Fast One"
    assert bench_report._cpu_name(tmp_path / "none") != ""
    for number, (kind, level, size) in enumerate(
        (("Data", "1", "32K"), ("Instruction", "1", "32K"), ("Unified", "2", "1024K"))
    ):
        index = tmp_path / f"index{number}"
        index.mkdir()
        for name, value in (("type", kind), ("level", level), ("size", size)):
            (index / name).write_text(f"{value}\n")
    assert bench_report._caches(tmp_path) == ["L1 32K", "L2 1024K"]


def test_this_machine_has_cores_and_no_name():
    machine = bench_report.this_machine()
    assert machine.cores >= 1
    assert set(msgspec.structs.asdict(machine)) == {
        *("cpu", "cores", "caches", "memory_gb", "python", "torch")
    }

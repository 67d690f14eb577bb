"""Logs and summaries that earlier releases wrote read as today's, and newer ones are refused."""

import json
import os
import tarfile
from datetime import UTC, datetime
from pathlib import Path

import pytest

from p2pgan.errors import RecordError
from p2pgan.record.rundir import RunDirectory, records_of, skimmed
from p2pgan.views.report.page import report
from p2pgan.views.summary import RunState, summarise
from p2pgan.views.vectors.mixing import mixing_of

RELEASED = Path(__file__).parents[1] / "released"


def stored(archive, run, folder):
    with tarfile.open(RELEASED / f"{archive}.tar.xz") as packed:
        packed.extractall(folder, filter="data")
    return RunDirectory(folder / run)


def edit(log, change):
    """Changes each line of a log, as if it had been written so."""
    written = log.stat()
    rows = [change(json.loads(line)) for line in log.read_text().splitlines()]
    log.write_text("".join(f"{json.dumps(row)}\n" for row in rows))
    os.utime(log, ns=(written.st_atime_ns, written.st_mtime_ns))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("release", "vectors"), [("0.3.0", (8, 6)), ("0.5.0", (5, 3)), ("0.7.0", (6, 4))]
)
def test_the_log_of_a_study_reads_as_that_of_one_daemon(release, vectors, tmp_path):
    run = stored(f"{release}-sites", "a", tmp_path)
    summary = summarise(run)
    assert (summary.sent, summary.received) == vectors  # as that release has counted them
    assert (summary.outcome.state, summary.diagnosis.unlogged) == ("finished", ["b"])
    assert not summary.diagnosis.findings
    assert "Finished" in report(run, datetime.now(UTC), {})
    with pytest.raises(RecordError, match="without averaging"):
        mixing_of(RunState.read(run))


@pytest.mark.slow
def test_a_site_that_a_study_has_lost_does_not_spoil_its_outcome(tmp_path):
    run = stored("0.5.0-sites", "a", tmp_path)
    lost = {"kind": "peer_lost", "reason": "silent"}
    edit(run.node_events("a"), lambda row: row | lost if row["kind"] == "peer_joined" else row)
    assert summarise(run).outcome.problems == []


@pytest.mark.parametrize("read", [records_of, skimmed])
def test_sentences_become_problems_and_settings_are_spelled_as_today(read, tmp_path):
    run = stored("0.4.0", "daemons", tmp_path)
    for log in run.event_files():
        edit(log, lambda row: row | {"warnings": ["a line"]})
    bodies = {record.kind: record.body for record in read(run)}
    assert [(one.code, one.text) for one in bodies["node_stopped"].problems] == [("note", "a line")]
    assert "revision" not in bodies["run_started"].config


def test_sentences_after_an_outcome_become_no_problems(tmp_path):
    run = stored("0.7.0", "daemons", tmp_path)
    stale = {"warnings": ["a line"], "problems": None}
    for log in run.event_files():
        edit(log, lambda row: row | stale if row["kind"] == "node_stopped" else row)
    stops = [record.body for record in records_of(run) if record.kind == "node_stopped"]
    assert {one.problems for one in stops} == {None}


def test_no_stored_remedy_names_a_command_that_is_gone(tmp_path):
    run = stored("0.7.0", "lockstep", tmp_path)
    summary = json.loads(run.summary.read_text())
    absent = {"code": "absent", "nodes": ["1"], "remedy": "`p2pgan study` lets it make up"}
    summary["outcome"]["problems"] = [absent]
    run.summary.write_text(json.dumps(summary))
    (warning,) = summarise(run).warnings
    assert "never took part" in warning
    assert "study" not in warning


def test_a_log_of_a_newer_version_is_refused_with_the_remedy(tmp_path):
    run = stored("0.7.0", "lockstep", tmp_path)
    edit(run.events, lambda row: row | {"schema": "2.0"})
    with pytest.raises(RecordError, match=r"(?s)a newer version .* format 2\.0.*upgrade p2pgan"):
        summarise(run)

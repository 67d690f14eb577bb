"""Logs of `parts-` models by commit 2bead5ad hold weights of means that were never taken."""

import json
import tarfile
from datetime import UTC, datetime
from pathlib import Path

import pytest

from p2pgan.errors import RecordError
from p2pgan.record.rundir import RunDirectory
from p2pgan.views.report.page import report
from p2pgan.views.summary import RunState
from p2pgan.views.vectors.mixing import mixing_of
from tests.docs.terminal import p2pgan

BOTH = pytest.mark.parametrize("run", ["sites", "swap"])


@pytest.fixture(autouse=True)
def _stored(tmp_path, monkeypatch):
    with tarfile.open(Path(__file__).with_name("2bead5ad-parts-logs.tar.xz")) as archive:
        archive.extractall(tmp_path, filter="data")
    monkeypatch.chdir(tmp_path)


def said(command):
    result = p2pgan(command)
    assert result.exit_code == 0, result.output
    return result.stdout


@pytest.mark.slow
@BOTH
def test_no_view_derives_a_figure_from_the_weights(run):
    directory = RunDirectory(Path(run))
    page = report(directory, datetime.now(UTC), {})
    assert "spectral gap" not in page
    assert "nfluence" not in page
    merges = said(f"logs tail {run} --kind vector_mixed --last 0").splitlines()
    assert not any("weight" in line for line in merges if "mixed G" in line)
    with pytest.raises(RecordError, match="without averaging"):
        mixing_of(RunState.read(directory))


NAMED = [
    "summary {}",
    "tail {} --last 0",
    "tail {} --node south --peer north",
    "tail {} --node 1 --peer 0",
    "exchanges {}",
    "exchanges {} --by edge",
    "node {} south",
    "node {} 1",
    "path {} 11.G.0>1",
]


@pytest.mark.sampled
@pytest.mark.parametrize("log", ["sites", "sites/events.jsonl"])
@pytest.mark.parametrize("command", NAMED)
def test_views_call_sites_by_name_and_accept_it(command, log):
    text = said(f"logs {command.format(log)}")
    assert "south" in text
    assert "north" in text
    assert not any(f"`{node}`" in text or f"node {node}" in text for node in "012")


def test_output_for_programs_keeps_the_ids():
    records = json.loads(said("logs tail sites --node south --peer north --json"))
    assert {(record["node"], record["peer"]) for record in records} == {("1", "0")}
    assert json.loads(said("logs node sites south --json"))["node"]["node"] == "1"


def test_exports_for_people_have_the_names():
    said("logs graph sites --out graph.json")
    nodes = json.loads(Path("graph.json").read_text())["nodes"]
    assert {node["id"]: node["label"] for node in nodes} == {
        "0": "north",
        "1": "south",
        "2": "east",
    }
    said("logs export sites --format chrome-trace --out trace.json")
    assert "node south" in Path("trace.json").read_text()


def test_a_name_never_hides_the_id_of_another_node():
    log = Path("sites/run.toml")
    text = log.read_text()
    for number, name in enumerate(["north", "south", "east"], 1):
        text = text.replace(f"images/{name}", f"images/{number}")
    log.write_text(text)
    assert said("logs node sites 1").startswith("node site-2 ")
    assert said("logs node sites site-1").startswith("node site-1 ")

"""The queries in the guide on exports run, and find something."""

import re
from datetime import UTC, datetime, timedelta
from pathlib import Path

import duckdb
import pytest

from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import VectorReceived, VectorSent
from p2pgan.record.writer import RecordWriter
from p2pgan.views.exports.tables import write_parquet

pytestmark = pytest.mark.slow

GUIDE = Path(__file__).parents[2] / "docs" / "guides" / "inspecting.md"
QUERIES = re.findall(r"^```sql\n(.*?)^```", GUIDE.read_text("utf-8"), re.MULTILINE | re.DOTALL)


@pytest.fixture
def demo(tmp_path, monkeypatch):
    """A run and its tables, where the guide has them: a vector from `a` to `b` in 2 s."""
    monkeypatch.chdir(tmp_path)
    run = RunDirectory.create(Path("runs/demo"), name="demo")
    run.run_toml.write_text("")
    seconds = iter(range(0, 100, 2))
    start = datetime(2031, 1, 1, tzinfo=UTC)
    vector = {"round": 1, "nets": ["G"], "exchange": "e"}
    with RecordWriter(
        run.node_events("a"),
        "demo",
        "a",
        wall=lambda: start + timedelta(seconds=next(seconds)),
        time_s=lambda: 0.0,
    ) as writer:
        writer.write(VectorSent(peer="b", bytes=1, **vector))
        writer.write(VectorReceived(peer="a", bytes=1, **vector), node="b")
    write_parquet(run, Path("tables"))


@pytest.mark.usefixtures("demo")
def test_the_queries_of_the_guide_find_the_vector():
    with duckdb.connect() as database:
        found = [database.execute(query).fetchall() for query in QUERIES]
    assert found == [[("a", "b", 1, timedelta(seconds=2))]]

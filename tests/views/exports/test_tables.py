"""Tables of records, read back as their users do."""

import csv
import json

import duckdb
import pytest

from p2pgan.errors import ConfigError, RecordError
from p2pgan.record.schema import KINDS, Consensus, RoundFinished, Tally, Traffic
from p2pgan.views.exports.tables import columns, write_csv, write_parquet


def test_csv_has_a_file_for_each_kind(run, tmp_path):
    assert write_csv(run, tmp_path / "tables") == 34
    with (tmp_path / "tables" / "vector_mixed.csv").open(newline="") as file:
        rows = list(csv.DictReader(file))
    assert [(row["node"], row["peer"], row["staleness_rounds"]) for row in rows] == [
        ("b", "a", "0"),
        ("b", "a", "2"),
    ]
    assert json.loads(rows[0]["nets"]) == ["G", "D"]
    assert rows[0]["weight"] == ""
    assert rows[0]["wall"] == "2031-05-06T07:08:16.000000+00:00"


@pytest.mark.slow
def test_parquet_has_types(run, tmp_path, write):
    run.events.unlink()
    tally = Tally(messages=2, payload_bytes=7)
    bodies = [
        Traffic(round=1, sent={"mix": tally}, received={}),
        Consensus(round=1, g=0.5, distances={"a": 0.25}),
    ]
    write(run.events, [("a", body) for body in bodies])
    assert write_parquet(run, tmp_path / "tables") == 2
    assert {path.name for path in (tmp_path / "tables").iterdir()} == {
        "traffic.parquet",
        "consensus.parquet",
    }
    with duckdb.connect() as database:

        def ask(question):
            return database.execute(question.replace("AT", str(tmp_path / "tables"))).fetchone()

        sizes = "sent['mix'].payload_bytes, sent['mix'].bytes"
        assert ask(f"select {sizes} from 'AT/traffic.parquet'") == (7, None)
        assert ask("select g, d, distances['a'] from 'AT/consensus.parquet'") == (0.5, None, 0.25)
        assert ask("select typeof(wall), epoch(wall) from 'AT/consensus.parquet'") == (
            "TIMESTAMP WITH TIME ZONE",
            1935817690.0,
        )


@pytest.mark.slow
def test_every_kind_has_columns_that_duckdb_knows():
    with duckdb.connect() as database:
        for kind in KINDS:
            told = ", ".join(f'"{name}" {type}' for name, type in columns(kind).items())
            database.execute(f"create table {kind} ({told})")
    assert list(columns("peer_joined")) == ["run", "node", "seq", "wall", "time_s", "clock", "peer"]


@pytest.mark.slow
def test_a_number_too_large_for_parquet_is_told(run, tmp_path, write):
    run.events.unlink()
    write(run.events, [("a", RoundFinished(round=2**70, iterations=1))])
    with pytest.raises(RecordError, match=r"round_finished.*--format csv"):
        write_parquet(run, tmp_path / "tables")
    assert write_csv(run, tmp_path / "csv") == 1


def test_kinds_of_later_versions_are_left_out(run, tmp_path):
    with run.events.open("ab") as file:
        line = run.events.read_bytes().splitlines()[-1]
        file.write(line.replace(b"node_stopped", b"node_dreamt") + b"\n")
    assert write_csv(run, tmp_path / "tables") == 34


def test_without_duckdb_it_says_what_to_install(run, tmp_path, monkeypatch):
    monkeypatch.setattr("p2pgan.views.exports.tables.find_spec", lambda name: None)
    with pytest.raises(ConfigError, match=r"pip install 'p2pgan\[export\]'"):
        write_parquet(run, tmp_path / "tables")
    assert not (tmp_path / "tables").exists()


@pytest.mark.parametrize(
    ("kind", "name", "wanted"),
    [
        ("scores", "fid", "DOUBLE"),
        ("scores", "iterations", "BIGINT"),
        ("scores", "wall", "TIMESTAMPTZ"),
        ("node_degraded", "is_degraded", "BOOLEAN"),
        ("recognition", "classes", "DOUBLE[]"),
        ("consensus", "distances", "MAP(VARCHAR, DOUBLE)"),
        ("run_started", "config", "VARCHAR"),
    ],
)
def test_a_column_has_the_type_of_its_field(kind, name, wanted):
    assert columns(kind)[name] == wanted

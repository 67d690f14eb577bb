"""Nothing that is made to be passed on holds a local path or a left-out class."""

import json
import random
from datetime import UTC, datetime

import pytest
import tomli_w
from typer.testing import CliRunner

from p2pgan.cli.logs import app
from p2pgan.views.site_names import shared_settings

MARK = "Zq7"


def logs(*words):
    return CliRunner().invoke(app, [*map(str, words)])


def marked_run(folder, seed):
    """Writes a run whose every folder above a site, and whose left-out class, bear the mark."""
    rng = random.Random(seed)
    above = rng.choice([f"/home/{MARK}", f"/srv/a {MARK} b/scans", f"/{MARK}/ü.d/x"])
    last = rng.choice(["", "/images"])  # sites whose paths end alike are named by the whole path
    classes = rng.sample(["benign", "cyst", f"Mr {MARK}"], 3)
    counts = [0 if MARK in name else 40 for name in classes]
    config = {
        "algorithm": "gossip",
        "nodes": 2,
        "iterations": 2,
        "dataset": f"sites:{above}/north{last}|{above}/south{last}|",
        "data": f"/data/{MARK}",
        "classes": classes,
        "model": f"{MARK}/nets.py:Mine",
        "site": {"labels": f"{above}/labels.csv", "skip": [f"*{MARK}*"]},
    }
    shard = rng.choice([{"images": 80, "classes": counts}, {"is_private": True}])
    unknown = {"code": "unknown_classes", "text": f"it makes no images of `Mr {MARK}`"}
    failed = {"code": "failed", "nodes": ["0"], "text": f"cannot write {above}/run/x.png: full"}
    end = {"reason": "finished", "iterations": 2, "rounds": 1, "problems": [unknown, failed]}
    outcome = {"state": "failed", "status": 1, "iterations": 2, "problems": [failed, unknown]}
    outcome |= {"confirmed": [], "sites": ["0", "1"], "missing": []}
    begun = {"config": config, "versions": {}, "class_names": classes}
    vector = {"round": 1, "nets": ["G"], "exchange": "0.a.1", "bytes": 8}
    rows = [
        ("", "run_started", begun | {"shards": dict.fromkeys("01", shard)}),
        ("0", "node_started", {"control": f"ipc://{above}/control"}),
        ("1", "node_started", {}),
        ("0", "checkpoint_restored", {"path": f"{above}/start.safetensors", "iterations": 0}),
        ("0", "vector_sent", vector | {"peer": "1"}),
        ("1", "vector_received", vector | {"peer": "0"}),
        ("0", "round_finished", {"round": 1, "iterations": 2, "loss_g": 1.0}),
        ("0", "checkpoint_failed", {"reason": f"no room in `{above}/run`"}),
        *((node, "node_stopped", end | {"warnings": [unknown["text"]]}) for node in "01"),
        ("", "run_outcome", outcome),
    ]
    head = {"schema": "1.0", "run": "demo", "wall": datetime.now(UTC).isoformat(), "clock": 0}
    lines = (
        json.dumps(head | {"node": node, "kind": kind, "seq": seq, "time_s": seq} | body) + "\n"
        for seq, (node, kind, body) in enumerate(rows)
    )
    run = folder / MARK / "demo"
    run.mkdir(parents=True)
    (run / "events.jsonl").write_text("".join(lines))
    (run / "run.toml").write_text(tomli_w.dumps(config))
    (run / "summary.json").write_text(json.dumps({"outcome": outcome}))
    return run


@pytest.mark.parametrize("seed", range(8))
def test_no_report_table_or_export_holds_a_mark(seed, tmp_path):
    run, out = marked_run(tmp_path, seed), tmp_path / "out"
    out.mkdir()
    commands = [("report", "page.html"), ("graph", "graph.json"), ("graph", "graph.gexf")]
    commands += [("export", one, "--format", one) for one in ("csv", "chrome-trace", "tensorboard")]
    for command, name, *more in commands:
        result = logs(command, run, "--out", out / name, *more)
        assert result.exit_code == 0, (command, result.output, result.exception)
    files = {path.name: path.read_bytes() for path in out.rglob("*") if path.is_file()}
    assert [name for name, data in files.items() if MARK.encode() in data] == []
    assert all(b"north" in files[name] for name in ("page.html", "graph.json", "chrome-trace"))
    assert b"Cannot write x.png: full" in files["page.html"]
    assert b"has not learned some classes" in files["run_outcome.csv"]


@pytest.mark.parametrize(
    ("value", "shared"),
    [
        ("folder:/srv/data/scans/", "folder:scans"),
        ("C:\\Users\\a\\nets.py:Mine", "nets.py:Mine"),
        ("sites:/a/x/s|/a/y/s|/b/x/s|", "sites:site-0|site-1|site-2|"),
        ("dirichlet:0.5", "dirichlet:0.5"),
    ],
)
def test_a_path_in_a_setting_keeps_only_its_last_part(value, shared):
    assert shared_settings({"table": {"key": value}}) == {"table": {"key": shared}}


@pytest.mark.parametrize(
    ("command", "name"),
    [("report", "a.html"), *(("graph", f"a.{one}") for one in ("json", "gexf", "graphml", "dot"))],
)
def test_only_force_replaces_a_file_and_only_one_of_the_same_command(command, name, tmp_path):
    run, out = marked_run(tmp_path, 0), tmp_path / name
    assert logs(command, run, "--out", out).exit_code == 0
    assert "--force" in str(logs(command, run, "--out", out).exception)
    assert logs(command, run, "--out", out, "--force").exit_code == 0
    out.write_text("my notes")
    assert logs(command, run, "--out", out, "--force").exit_code
    assert out.read_text() == "my notes"


def test_the_report_in_the_run_is_renewed_without_force(tmp_path):
    run = marked_run(tmp_path, 0)
    assert [logs("report", run).exit_code for _ in range(2)] == [0, 0]

"""Small experiments and node plans for tests that run a daemon."""

import json

import msgspec

from p2pgan.config.daemon import DaemonConfig
from p2pgan.config.run import RunConfig
from p2pgan.config.training import ScoreConfig
from p2pgan.daemon import process
from p2pgan.overlay import files as overlay_files
from p2pgan.plan.prepare import prepare

CONFIG = RunConfig(
    algorithm="standalone",
    nodes=2,
    iterations=6,
    exchange_every=2,
    device="cpu",
    score=ScoreConfig(samples=20, every=0),
)


def experiment_of(tmp_path, **changes):
    return prepare(msgspec.structs.replace(CONFIG, **changes), tmp_path)


def plan_of(experiment, tmp_path, **changes):
    overlay_file = tmp_path / "overlay.json"
    overlay_files.write(experiment.overlay, overlay_file)
    fields = {
        "config": experiment.config,
        "node": "0",
        "run": "test",
        "directory": tmp_path,
        "data_dir": tmp_path,
        "overlay_file": overlay_file,
        "address": "tcp://127.0.0.1:*",
    }
    return process.Launch(**{**fields, **changes})


def addressed(tmp_path, **addresses):
    """A gossip pair whose sockets lie in a folder."""
    changes = {"algorithm": "gossip", "daemon": DaemonConfig(wait_s=0.0, drain_s=0.0)}
    places = {"0": "ipc://zero", "1": "ipc://one", **addresses}
    overlay = experiment_of(tmp_path).overlay.with_addresses(places)
    overlay_files.write(overlay, tmp_path / "given.json")
    return experiment_of(tmp_path, overlay=str(tmp_path / "given.json"), **changes)


def pair(path, ports):
    """Writes and returns an overlay of the nodes `a` and `b` at these loopback ports."""
    rows = [
        {"id": node, "address": f"tcp://127.0.0.1:{port}"}
        for node, port in zip("ab", ports, strict=True)
    ]
    path.write_text(json.dumps({"nodes": rows, "edges": [{"source": "a", "target": "b"}]}))
    return overlay_files.read(path)

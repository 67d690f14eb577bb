"""Runs a trial of `daemons.py` with a real process for each node."""

import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import tomli_w

import p2pgan
from tools.reliability.hospitals import Machines

ITERATION_S, SLOWER = 0.5, 5
"""The least time of an iteration, so that four sites share a core, and the slow site's factor."""

MINUTES, UPLINK = 3, "2mbit"

LATE_S = 90
"""How late one site starts. The others wait for it for about a minute, and then begin."""


def _written(settings: dict[str, Any], out: Path) -> Path:
    path = out / "settings.toml"
    path.write_text(tomli_w.dumps(settings))
    return path


def on_one_machine(settings: dict[str, Any], out: Path) -> p2pgan.Run:
    options = ["--config", _written(settings, out), "--out", out / "run", "--no-pictures"]
    subprocess.run([sys.executable, "-m", "p2pgan", "up", *options], check=True, stdout=sys.stderr)
    return p2pgan.open(out / "run")


def on_unequal_machines(settings: dict[str, Any], out: Path) -> p2pgan.Run:
    """Runs four sites in network namespaces, which needs root.

    Site 1 has a slow uplink, site 2 starts late, and site 3 is throttled. What each node prints is
    kept in the file `log` of its machine.
    """
    hosts = ",".join(f"10.0.0.{3 + node}:5550" for node in range(4))
    config = _written({key: settings[key] for key in ("seed", "score")}, out)
    common = f"--overlay {out}/overlay.json --keys {out}/keys --config {config} --out {out}/run"
    common += " --set daemon.wait_s=30"  # the others begin without the late site
    with Machines("abcd", out / "machines") as machines:
        machines.run("a", f"p2pgan overlay new complete --hosts {hosts} --out {out}/overlay.json")
        machines.run("a", f"p2pgan keys new 0 1 2 3 --out {out}/keys")
        machines.run("b", f"tc qdisc add dev eth0 root tbf rate {UPLINK} burst 16k latency 0.1s")

        def start(node: int, iteration_s: float = ITERATION_S) -> subprocess.Popen[str]:
            slowed = f"{sys.executable} -m tools.reliability._slowed {iteration_s}"
            own = f"--id {node} --data {out}/sites/site{node} --minutes {MINUTES}"
            return machines.start(machines.names[node], f"{slowed} node start {own} {common} &>log")

        nodes = [start(0), start(1), start(3, SLOWER * ITERATION_S)]
        time.sleep(LATE_S)
        nodes.append(start(2))
        if {node.wait() for node in nodes} != {0}:
            raise SystemExit(f"a node has failed; see the logs under {out / 'machines'}")
    return p2pgan.open(out / "run")

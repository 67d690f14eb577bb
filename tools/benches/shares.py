"""The shares of a default simulation's listed time: training, exchanges, scores and the log.

    python -m tools.benches.shares [--nodes 10 100] [--repeat 3] [OPTIONS OF SIMULATE]

The times are those that `simulate` prints, by the clock, so the machine should be idle.
"""

import argparse
import json
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Final

PARTS: Final = {
    "train_s": "training",
    "exchange_s": "exchanges",
    "score_s": "scores",
    "log_s": "log and checkpoints",
}


def listed_s(nodes: int, options: Sequence[str]) -> dict[str, float]:
    """Plays one run in a new process, and returns the seconds of its parts."""
    with TemporaryDirectory() as folder:
        command = [sys.executable, "-m", "p2pgan", "simulate", "-n", str(nodes), "-i", "2000"]
        command += ["--no-pictures", "--json", "--out", str(Path(folder, "run")), *options]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        sys.exit(done.stderr)
    speed = json.loads(done.stdout)["speed"]
    return {part: speed[part] for part in PARTS}


def described(runs: Sequence[Mapping[str, float]]) -> str:
    """Returns the median time of some runs, and the median share of each part."""
    shares = (
        f"{title} {median(100 * run[part] / sum(run.values()) for run in runs):.1f} %"
        for part, title in PARTS.items()
    )
    return f"{median(sum(run.values()) for run in runs):.1f} s; {', '.join(shares)}"


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tools.benches.shares", allow_abbrev=False)
    parser.add_argument("--nodes", type=int, nargs="+", default=[10, 100], help="(default: 10 100)")
    parser.add_argument("--repeat", type=int, default=1, help="runs of each size (default: 1)")
    asked, options = parser.parse_known_args()
    for nodes in asked.nodes:
        runs = [listed_s(nodes, options) for _ in range(asked.repeat)]
        print(f"{nodes} nodes: {described(runs)}", flush=True)


if __name__ == "__main__":
    main()

"""The processor time of virtual time, as a multiple of lockstep's.

    python -m tools.benches.clocks [--repeat 3]

Both clocks make the same run on ideal links in turn, on one thread and almost without scores.
"""

import argparse
import time
from statistics import median
from tempfile import TemporaryDirectory
from typing import Any, Final

import p2pgan

RUNS: Final = {"gossip": (100, 36), "fl-gan": (10, 100), "md-gan": (10, 100)}
"""The nodes and iterations of each algorithm."""

_LEAN: Final = {"score": {"times": 1, "samples": 100}, "engine": {"threads": 1}, "device": "cpu"}


def processor_s(clock: str, algorithm: str, nodes: int, iterations: int) -> float:
    settings: dict[str, Any] = {"algorithm": algorithm, "nodes": nodes, "iterations": iterations}
    if clock == "virtual":
        settings["virtual"] = {"check": False, "score_every_s": 0}
    with TemporaryDirectory() as folder:
        start_s = time.process_time()
        p2pgan.simulate(clock=clock, out=folder, progress=False, **_LEAN | settings)
        return time.process_time() - start_s


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tools.benches.clocks", allow_abbrev=False)
    parser.add_argument("--repeat", type=int, default=3, help="runs on each clock (default: 3)")
    repeat = parser.parse_args().repeat
    for algorithm, size in RUNS.items():
        for clock in ("virtual", "lockstep"):  # the first run loads the code
            processor_s(clock, algorithm, 2, 2)
        ratios = [
            processor_s("virtual", algorithm, *size) / processor_s("lockstep", algorithm, *size)
            for _ in range(repeat)
        ]
        spread = f"{min(ratios):.2f} to {max(ratios):.2f}"
        print(f"{algorithm}, {size[0]} nodes: {median(ratios):.2f} ({spread})", flush=True)


if __name__ == "__main__":
    main()

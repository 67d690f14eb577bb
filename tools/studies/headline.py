"""How do gossip, FL-GAN, MD-GAN and training alone compare in equal time?

    python -m tools.studies.headline OUT

Eight nodes share the built-in digits, and run the daemons' code in virtual time with default
settings. Their machines are equal, or two of them are five times slower. A coordinator gets a
further machine at full speed. OUT receives an ordinary run directory for each run.
"""

import argparse
import statistics
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import p2pgan
from p2pgan.mixing.algorithms import ALGORITHMS
from p2pgan.types import COORDINATOR

WAYS = {"standalone": "each node alone", "gossip": "gossip", "fl-gan": "FL-GAN", "md-gan": "MD-GAN"}
SPEEDS = {"equal": [1.0] * 8, "unequal": [1.0] * 6 + [0.2] * 2}
HARDWARE = {"iteration_s": 0.15, "bandwidth_mbps": 50, "latency_s": 0.02}
SAMPLES = 2000


def write_speeds(algorithm: str, machines: str, path: Path) -> None:
    """Names each machine's speed, because a random draw could make the coordinator a slow one."""
    rows = [f"{node},{speed}\n" for node, speed in enumerate(SPEEDS[machines])]
    if ALGORITHMS[algorithm].has_coordinator:
        rows.append(f"{COORDINATOR},1\n")
    path.write_text("".join(["node,speed\n", *rows]))


def summary_of(
    algorithm: str, machines: str, seed: int, options: argparse.Namespace
) -> dict[str, Any]:
    """Trains one run, and returns its summary."""
    speeds = options.out / f"{algorithm}-{machines}.csv"
    write_speeds(algorithm, machines, speeds)
    run = p2pgan.simulate(
        algorithm=algorithm,
        nodes=len(SPEEDS[machines]),
        minutes=options.minutes,
        seed=seed,
        clock="virtual",
        virtual=HARDWARE | {"speeds": f"file:{speeds}", "score_every_s": 0.0},
        score={"samples": SAMPLES, "times": 1},
        engine={"threads": 1},
        out=options.out / f"{algorithm}-{machines}-{seed}",
        progress=False,
    )
    return run.summary


def cells_of(summaries: Sequence[dict[str, Any]]) -> list[str]:
    """Returns the median FID with its range, and the median traffic in megabytes."""
    fids = [one["scores"]["fid"]["mean"] for one in summaries]
    sent = statistics.median(one["traffic"]["bytes_total"] for one in summaries)
    return [f"{statistics.median(fids):.1f} ({min(fids):.1f}–{max(fids):.1f})", f"{sent / 1e6:.0f}"]


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("out", type=Path)
    parser.add_argument("--ways", nargs="+", choices=WAYS, default=WAYS)
    parser.add_argument("--seeds", default="31,32,33")
    parser.add_argument("--minutes", type=float, default=2.0, help="of virtual time, for each run")
    options = parser.parse_args()
    if options.out.exists():
        raise SystemExit(f"{options.out} exists already; name a new folder")
    seeds = [int(seed) for seed in options.seeds.split(",")]
    options.out.mkdir(parents=True)
    print("| way | FID on equal machines | MB sent | FID on unequal machines | MB sent |")
    print("| --- " * 5 + "|", flush=True)
    for algorithm in options.ways:
        cells = [WAYS[algorithm]]
        for machines in SPEEDS:
            cells += cells_of([summary_of(algorithm, machines, seed, options) for seed in seeds])
        print(f"| {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    main()

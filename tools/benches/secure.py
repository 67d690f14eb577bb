"""What masked updates cost FL-GAN: time, traffic and processor time of a round, against plain ones.

    python -m tools.benches.secure --nodes 20 --repeat 3 --set dataset=mnist --set model=mlp-mnist

Real processes and sockets on this machine, runs of both kinds in turn. Of a run the median round
counts, of all runs the median; the first round is left out.
"""

import argparse
import tempfile
from collections import defaultdict
from pathlib import Path
from statistics import median
from typing import Any

from p2pgan.record.reader import read
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import RoundFinished
from p2pgan.record.traffic import measure, vectors_of
from p2pgan.types import COORDINATOR
from tools.benches.coordinator import run, timers

Figures = dict[str, float]

ABOUT_MASKS = ("work Mask", "work Relay", "work Unmask")


def figures_of(directory: RunDirectory, nodes: int) -> Figures:
    """What a round took."""
    rounds = [
        record.body
        for record in read(directory.node_events(COORDINATOR))
        if isinstance(record.body, RoundFinished)
    ]
    count = len(rounds)
    found = {
        "round, s": median(body.exchange_s or 0.0 for body in rounds[1:]),
        "traffic, MB": vectors_of(measure(directory).kinds).payload_bytes / count / 1e6,
    }
    for name, members in (
        ("coordinator", [COORDINATOR]),
        ("worker", [str(number) for number in range(nodes)]),
    ):
        parts = timers(directory, members)
        work = {part: seconds for part, (_, seconds) in parts.items() if part.startswith("work ")}
        work.pop("work Score", None)
        masks = sum(work.get(part, 0.0) for part in ABOUT_MASKS)
        found[f"{name}: process, ms"] = 1e3 * parts["process"][1] / count
        found[f"{name}: masks, ms"] = 1e3 * masks / count
    return found


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--nodes", type=int, default=20)
    parser.add_argument("--rounds", type=int, default=8)
    parser.add_argument("--every", type=int, default=20, help="iterations of a round")
    parser.add_argument("--repeat", type=int, default=3)
    parser.add_argument("--data", type=Path, default=Path(), help="folder of the data sets")
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE")
    told = parser.parse_args()
    settings: dict[str, Any] = {
        "algorithm": "fl-gan",
        "nodes": told.nodes,
        "iterations": told.rounds * told.every,
        "exchange_every": told.every,
        "device": "cpu",
        "score": {"every": 0, "samples": 100},
        **dict(pair.split("=", 1) for pair in told.set),
    }
    seen: dict[bool, dict[str, list[float]]] = {
        is_secure: defaultdict(list) for is_secure in (False, True)
    }
    for _ in range(told.repeat):
        for is_secure, figures in seen.items():
            with tempfile.TemporaryDirectory() as folder:
                config = {**settings, "fl": {"secure": is_secure}}
                directory, _ = run(config, Path(folder), told.data)
                for name, value in figures_of(directory, told.nodes).items():
                    figures[name].append(value)
    print(f"{'a round':<28} {'plain':>10} {'masked':>10} {'times':>7}")
    for name, values in seen[False].items():
        plain, masked = median(values), median(seen[True][name])
        times = f"{masked / plain:7.2f}" if plain else ""
        print(f"{name:<28} {plain:>10.3f} {masked:>10.3f} {times}")


if __name__ == "__main__":
    main()

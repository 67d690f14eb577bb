"""Feeds mutated inputs to every parser and machine, and keeps those that break one.

python -m tools.fuzz message --runs 1000000
python -m tools.fuzz all --seconds 60 --seed 7
"""

import argparse
import sys

from tools.fuzz import corpus
from tools.fuzz.driver import drive
from tools.fuzz.targets import TARGETS


def main() -> int:
    """Returns 1 if there were findings."""
    parser = argparse.ArgumentParser(
        prog="python -m tools.fuzz",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("target", choices=[*TARGETS, "all"])
    parser.add_argument("--runs", type=int, default=10**5, help="of each target (default: 10^5)")
    parser.add_argument("--seconds", type=float, default=1e9, help="of each, at most")
    parser.add_argument("--seed", type=int, default=0, help="of the mutations (default: 0)")
    parser.add_argument("--samples", action="store_true", help="write the samples anew, and end")
    asked = parser.parse_args()
    found = 0
    for name in TARGETS if asked.target == "all" else [asked.target]:
        target = TARGETS[name]
        if asked.samples:
            corpus.write_samples(name, target.samples())
            continue
        inputs = corpus.kept(name)
        report = drive(target, inputs, seed=asked.seed, runs=asked.runs, seconds=asked.seconds)
        print(report.line(name), flush=True)
        for place, finding in report.findings.items():
            path = corpus.keep(name, finding.data)
            print(f"  {place}, kept as {path}\n{finding.told}", flush=True)
        found += len(report.findings)
    return int(found > 0)


if __name__ == "__main__":
    sys.exit(main())

"""Does a group keep its training when a site with a new class joins?

    python -m tools.studies.editions eurosat.npz OUT

Three real daemons train on all classes but the first. A fourth site then brings that class, and all
four train a short next edition. For comparison, they also train a fresh generator for as long. The
images are given and judged as in `gossip.py`. OUT keeps the samples and a picture of each stage, so
the command can be stopped and run again.
"""

import argparse
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import numpy as np
import torch

import p2pgan
from tools.make_output import free_address
from tools.studies import gossip
from tools.studies.judge import IMAGES, ClassTokens, frechet_distance

SITES = [f"site{number}" for number in range(4)]
CHEAP_SCORES = "--set score.scorer=random --set score.samples=16 --set score.times=1"


def start(words: str, out: Path, **streams) -> subprocess.Popen:
    command = [sys.executable, "-m", "p2pgan", *shlex.split(words)]
    return subprocess.Popen(command, cwd=out, **streams)


def train(name: str, sites: list[str], options: str, runs: str, out: Path) -> None:
    """Makes the group file `name`, and runs a daemon for each of its sites."""
    with (out / "sites.txt").open("w") as lines:
        for site in sites:
            words = f"keys new {site} --host {free_address()} --out keys/{site}"
            start(words, out, stdout=lines).wait()
    start(f"overlay new {options} --sites sites.txt --out {name}.json --force", out).wait()
    nodes = []
    for site in sites:
        with (out / f"{name}-{site}.txt").open("w") as log:
            words = f"--data sites/{site} --keys keys/{site} --out {runs}/{site}"
            nodes.append(start(f"node start --overlay {name}.json {words}", out, stderr=log))
    if any([node.wait() for node in nodes]):  # noqa: C419 - it waits for all
        raise SystemExit(f"a node has failed; see {out / name}-*.txt")


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("classes", type=Path)
    parser.add_argument("out", type=Path)
    parser.add_argument("--iterations", type=int, nargs=2, default=[640, 160])
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    torch.set_num_threads(1)
    out, (long, short) = options.out, options.iterations
    training, judging = gossip.read(options.classes, 64)
    test, spare = judging.some(slice(IMAGES)), judging.some(slice(IMAGES, None))
    old, new = np.flatnonzero(training.labels > 0), np.flatnonzero(training.labels == 0)
    shards = [*np.array_split(old, 3), new]
    if not (out / "sites").exists():
        gossip.write_sites(training, shards, out / "sites", has_labels=True, spare=spare)
    settings = f"{CHEAP_SCORES} --set seed={options.seed}"
    stages = {
        "before": (SITES[:3], f"-i {long} {settings}"),
        "fresh": (SITES, f"-i {short} {settings}"),
        "continued": (SITES, f"before.json -i {short}"),
    }
    network, distances = ClassTokens(), {}
    if not (out / "real.pt").exists():
        torch.save(network.of(test.pixels), out / "real.pt")
    real = torch.load(out / "real.pt")
    for name, (sites, words) in stages.items():
        if not (stored := out / f"{name}.npz").exists():
            shutil.rmtree(out / name, ignore_errors=True)
            if name == "continued":
                shutil.copytree(out / "before", out / name)
            train(name, sites, words, name, out)
            labels = training.labels[np.concatenate(shards[: len(sites)])]
            run = p2pgan.open(out / name / sites[0])
            made = gossip.samples_of([run], [labels], has_labels=True, total=len(labels))
            gossip.draw(*made, test, out / f"{name}.png")
            np.savez(stored, tokens=network.of(made.pixels), labels=made.labels)
        with np.load(stored) as arrays:
            tokens, labels = torch.from_numpy(arrays["tokens"]), arrays["labels"]
        of_old = frechet_distance(real[test.labels > 0], tokens[labels > 0])
        distances[name] = of_old, frechet_distance(real, tokens)
        print(f"{name}: old classes {of_old:.0f}, all classes {distances[name][1]:.0f}", flush=True)
    before, fresh, continued = distances.values()
    print(f"old classes against before: {continued[0] / before[0]:.2f}")
    print(f"all classes against a fresh run: {continued[1] / fresh[1]:.2f}")


if __name__ == "__main__":
    main()

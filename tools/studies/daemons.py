"""Do daemons learn as well as a coordinator, on unequal machines and links?

    python -m tools.studies.daemons OUT --images cifar.npz --side 32 --seeds 21,22,23

Each row compares two trials by the medians of their seeds. A trial runs the daemons' code in
virtual time with default settings. Rows that end in `-real` start real processes instead, and
`unequal-real` needs root. Built-in data is judged by the nodes' mean FID on 2,000 samples, and the
`--images` as in `gossip.py`, which also says how to give them.

All rows take many hours on one core. OUT keeps every result, so the command can be stopped and run
again, and `--rows` selects some.
"""

import argparse
import itertools
import json
import math
import shutil
import statistics
import warnings
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any, NamedTuple
from unittest import mock

import networkx as nx
import numpy as np
import torch

import p2pgan
from p2pgan.config.toml import merge
from p2pgan.inspect.summary import summarise
from p2pgan.record.rundir import RunDirectory
from p2pgan.sim.virtual import run as virtual_run
from p2pgan.sim.virtual.faults import Outage
from tools.studies import gossip, worth
from tools.studies._real_daemons import on_one_machine, on_unequal_machines
from tools.studies.judge import IMAGES, Judge

ITERATION_S, MBPS = 0.15, 50.0
ITERATIONS, MINUTES = 320, 0.9
"""The length of a run on images. Equal sites need these minutes for so many iterations."""

UNUSED_SCORES = {"scorer": "random", "samples": 16, "times": 1, "all_sites": False}
"""The nodes' own scores on images, which are kept cheap because the judge replaces them."""


class Trial(NamedTuple):
    """One way to train. Its last site is the one that is slow, or is killed."""

    settings: dict[str, Any]
    sites: str = ""
    """How the images are dealt out; empty for built-in data."""
    speed: float = 1.0
    mbps: float = MBPS
    is_killed: bool = False
    real: Callable[[dict[str, Any], Path], p2pgan.Run] | None = None
    """Runs the trial with real processes."""


FL_GAN, RING, TIMED = {"algorithm": "fl-gan"}, {"overlay": "ring"}, {"minutes": MINUTES}
MNIST, MANY = {"dataset": "mnist", "model": "mlp-mnist-small"}, {"nodes": 64}
ALIKE, UNLIKE = "alike:4:200", "unlike:4"

TRIALS = {
    "digits": Trial({}),
    "digits-fl-gan": Trial(FL_GAN),
    "mnist": Trial(MNIST),
    "mnist-fl-gan": Trial(MNIST | FL_GAN),
    "ring": Trial(RING),
    "64-nodes": Trial(MANY),
    "64-nodes-fl-gan": Trial(MANY | FL_GAN),
    "alike": Trial({"iterations": ITERATIONS}, ALIKE),
    "slow-site": Trial(TIMED, ALIKE, speed=0.2),
    "unlike": Trial(TIMED, UNLIKE, speed=0.2),
    "unlike-apart": Trial(TIMED | {"algorithm": "standalone"}, UNLIKE, speed=0.2),
    "unlike-fl-gan": Trial(TIMED | FL_GAN, UNLIKE, speed=0.2),
    "three-sites": Trial(TIMED, "alike:3:200"),
    "slow-link": Trial(TIMED, ALIKE, mbps=0.3),
    "very-slow-site": Trial(TIMED, ALIKE, speed=0.02),
    "killed": Trial(TIMED | {"daemon": {"checkpoint_every": 8}}, ALIKE, is_killed=True),
    "4-sites": Trial(TIMED, "alike:4:50"),
    "16-sites": Trial(TIMED, "alike:16:50"),
    "16-sites-ring": Trial(TIMED | RING, "alike:16:50"),
    "digits-real": Trial({}, real=on_one_machine),
    "digits-fl-gan-real": Trial(FL_GAN, real=on_one_machine),
    "unequal-real": Trial({}, ALIKE, real=on_unequal_machines),
}

ROWS = (
    ("digits", "digits-fl-gan"),
    ("mnist", "mnist-fl-gan"),
    ("ring", "digits-fl-gan"),
    ("64-nodes", "64-nodes-fl-gan"),
    ("slow-site", "alike"),
    ("unlike", "unlike-apart"),
    ("unlike", "unlike-fl-gan"),
    ("slow-link", "three-sites"),
    ("very-slow-site", "three-sites"),
    ("killed", "three-sites"),
    ("16-sites", "4-sites"),
    ("16-sites-ring", "4-sites"),
    ("digits-real", "digits-fl-gan-real"),
    ("unequal-real", "alike"),
)
"""Each trial, and the one that it is compared with."""


class Result(NamedTuple):
    distance: float
    gain: float
    """For a classifier that learns from scratch; NaN without classes."""
    seconds: float
    """The virtual time with the last step, or the time of real processes."""
    megabytes: float


def result_of(run: p2pgan.Run, distance: float, gain: float = math.nan) -> Result:
    if "virtual" not in run.summary and not (run.path / "events.jsonl").exists():
        logged = summarise(RunDirectory.open(run.path))  # real daemons have a log each
        return Result(distance, gain, logged.wall_s, logged.bytes_sent / 1e6)
    seconds = run.summary.get("virtual", {}).get("duration_s", math.nan)
    return Result(distance, gain, seconds, run.summary["traffic"]["bytes_total"] / 1e6)


def simulated(trial: Trial, usual: dict[str, Any], seed: int, out: Path) -> p2pgan.Run:
    if trial.real:
        return trial.real(merge(usual, trial.settings, {"seed": seed}), out)
    common = {"clock": "virtual", "engine": {"threads": 1}, "virtual": {"score_every_s": 0.0}}
    settings = merge(common, usual, trial.settings)
    return p2pgan.simulate(seed=seed, out=out / "run", progress=False, **settings)


def on_built_in_data(trial: Trial, seed: int, out: Path) -> Result:
    usual = {"nodes": 16, "iterations": 1000, "score": {"samples": 2000, "times": 1}}
    run = simulated(trial, usual, seed, out)
    return result_of(run, run.summary["scores"]["fid"]["mean"])


def machines_and_links(trial: Trial, sites: int, out: Path) -> dict[str, Any]:
    """Writes the files that describe a trial's hardware, and returns the settings for them."""
    last = str(sites - 1)
    speeds = dict.fromkeys(map(str, range(sites)), 1.0) | {last: trial.speed}
    if trial.settings.get("algorithm") == "fl-gan":
        speeds["coordinator"] = 1.0
    rows = [f"{node},{speed}\n" for node, speed in speeds.items()]
    (out / "speeds.csv").write_text("".join(["node,speed\n", *rows]))
    virtual = {"iteration_s": ITERATION_S, "speeds": f"file:{out / 'speeds.csv'}"}
    if trial.mbps == MBPS:
        return {"virtual": virtual | {"bandwidth_mbps": MBPS}}
    graph = nx.complete_graph(speeds)
    for pair, edge in graph.edges.items():
        edge["bandwidth_mbps"] = trial.mbps if last in pair else MBPS
    return {"overlay": graph, "virtual": virtual | {"bandwidth_mbps": "overlay"}}


def kills_of(node: str) -> list[Outage]:
    """Returns two crashes, after each of which the node is away for a tenth of the run."""
    run_s, nodes = 60 * MINUTES, frozenset({node})
    return [
        Outage(kind="crash", nodes=nodes, from_s=share * run_s, to_s=(share + 0.1) * run_s)
        for share in (0.3, 0.7)
    ]


class StoredJudge(Judge):
    """Keeps the features of the real images in a file, since they take minutes to compute."""

    def __init__(self, real: gossip.Images, path: Path) -> None:
        self._pixels, self._path = real.pixels, path
        super().__init__(*real)

    def features(self, images: np.ndarray) -> np.ndarray:
        if images is not self._pixels:
            return super().features(images)
        if not self._path.exists():
            np.save(self._path, super().features(images))
        return np.load(self._path)


class OneNode(NamedTuple):
    """Samples from one node of a run."""

    run: p2pgan.Run
    node: str

    def sample(self, count: int, **named: Any) -> torch.Tensor:
        return self.run.sample(count, node=self.node, **named)


def on_images(trial: Trial, source: Path, side: int, seed: int, out: Path) -> Result:
    training, judging = gossip.read(source, side)
    third = len(judging.labels) // 3
    test, spare = judging.some(slice(-third)), judging.some(slice(-third, None))
    shards = gossip.shards_of(training.labels, trial.sites)
    has_labels = min(map(len, shards)) > 100  # smaller sites have too few images of a class
    gossip.write_sites(training, shards, out / "sites", has_labels=has_labels, spare=spare)
    usual = {"dataset": f"sites:{out / 'sites'}", "score": UNUSED_SCORES}
    with ExitStack() as stack:
        if trial.is_killed:
            kills = kills_of(str(len(shards) - 1))
            stack.enter_context(mock.patch.object(virtual_run, "outages", return_value=kills))
        run = simulated(trial, usual | machines_and_links(trial, len(shards), out), seed, out)
    labels = [training.labels[gossip.trained_on(run, one, training.labels)] for one in shards]
    if trial.settings.get("algorithm") == "standalone":
        makers = [OneNode(run, str(site)) for site in range(len(shards))]
    else:  # each class that some site has taught gets its true share
        held = training.labels[np.concatenate(shards)]
        makers, labels = [run], [held[np.isin(held, np.concatenate(labels))]]
    samples = gossip.samples_of(makers, labels, has_labels=has_labels, total=IMAGES)
    verdict = StoredJudge(test, out.parent / "real.npy")(samples.pixels)
    shown = samples.labels if has_labels else verdict.labels
    gossip.draw(samples.pixels, shown, test, out / "samples.png")
    if not has_labels:
        return result_of(run, verdict.distance)
    features = worth.untrained_features(spare.pixels)
    made, tested, *sites = (
        worth.Labeled(features(one.pixels), one.labels)
        for one in (samples, test, *map(training.some, shards))
    )
    return result_of(run, verdict.distance, worth.gain(sites, made, tested))


def measured(name: str, source: Path | None, options: argparse.Namespace) -> Result:
    """Returns a trial's medians, and runs the seeds that OUT does not have yet."""
    results = []
    for seed in map(int, options.seeds.split(",")):
        data = f"{source.stem}-{options.side}" if source else "built-in"
        out = options.out.absolute() / data / f"{name}-{seed}"
        if not (stored := out / "result.json").exists():
            shutil.rmtree(out, ignore_errors=True)
            out.mkdir(parents=True)
            if source is None:
                result = on_built_in_data(TRIALS[name], seed, out)
            else:
                result = on_images(TRIALS[name], source, options.side, seed, out)
            stored.write_text(json.dumps(result._asdict()))
        results.append(Result(**json.loads(stored.read_text())))
    return Result(*map(statistics.median, zip(*results, strict=True)))


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    names = [*dict(ROWS)]
    parser.add_argument("out", type=Path)
    parser.add_argument("--images", type=Path, nargs="+", default=[])
    parser.add_argument("--rows", nargs="+", choices=names, default=names)
    parser.add_argument("--seeds", default="11,12,13")
    parser.add_argument("--side", type=int, default=64)
    options = parser.parse_args()
    torch.set_num_threads(1)
    warnings.filterwarnings("ignore", "the training was too short")
    print("| trial | against | data | ratio | judge's distance or FID | gain | seconds | MB |")
    print("| --- " * 8 + "|", flush=True)
    for row, source in itertools.product(ROWS, [None, *options.images]):
        if row[0] in options.rows and bool(TRIALS[row[0]].sites) == (source is not None):
            one, other = (measured(name, source, options) for name in row)
            forms = zip(one, other, (".1f", ".2f", ".0f", ".0f"), strict=True)
            pairs = [f"{a:{form}}, {b:{form}}".replace("nan", "-") for a, b, form in forms]
            data, ratio = source.stem if source else "built-in", one.distance / other.distance
            print("", *row, data, f"{ratio:.2f}", *pairs, "", sep=" | ", flush=True)


if __name__ == "__main__":
    main()

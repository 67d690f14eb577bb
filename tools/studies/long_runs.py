"""What does long training gain, and what does it give away?

    python -m tools.studies.long_runs brain.npz eurosat.npz --out OUT

Each set is given and judged as in `gossip.py`. In one trial, four sites hold 200 labeled images
each, and in the other, eight hold 40 without labels. Their real daemons gossip, or the sites train
apart and pool their samples, or one site holds all images. The first trial's one site goes on to
15,000 iterations. For comparison, the sites' real images are judged as if they were samples.

Everything takes days on a CPU, so the shortest lengths come first. The same command continues after
an interruption. OUT receives the runs, a picture of each at each length, and the curves.
"""

import argparse
import json
import math
import shutil
import statistics
import subprocess
import sys
from functools import cache, partial
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import torch
from matplotlib.figure import Figure

import p2pgan
from p2pgan.files import write_atomic
from p2pgan.plan.situation import LONG_BATCH
from tools.studies import generator_attacks, gossip, worth
from tools.studies.judge import IMAGES, Judge

TRIALS = {"labeled": "alike:4:200", "small": "alike:8:40"}
LENGTHS, FURTHER = (480, 1920), (3840, 7680, 15000)
MEASURES = {
    "distance": "judge's distance",
    "recall": "judge's recall",
    "pretrained": "gain, pretrained",
    "untrained": "gain, from scratch",
    "membership": "AUC by the nearest sample",
    "attack": "AUC of the strongest attack",
    "weights": "root mean square of the weights",
}


class Point(NamedTuple):
    """One way of training at one length."""

    iterations: int
    source: Path
    trial: str
    way: str
    seed: int

    def folder(self, out: Path) -> Path:
        return out / f"{self.source.stem}-{self.trial}" / f"{self.way}-{self.seed}"

    def result(self, out: Path) -> Path:
        return self.folder(out) / f"{self.iterations}.json"


class Sites:
    """The folders of one trial's sites, and the images that judge their samples."""

    def __init__(self, source: Path, trial: str, out: Path) -> None:
        self.training, judging = gossip.read(source, 64)
        self.test, self.spare = judging.some(slice(IMAGES)), judging.some(slice(IMAGES, None))
        self.shards = gossip.shards_of(self.training.labels, TRIALS[trial])
        self.has_labels = trial == "labeled"
        self.folders = self._written(self.shards, out / "sites")
        self.pooled = self._written([np.concatenate(self.shards)], out / "pooled")
        self.judge, held = Judge(*self.test), [*map(self.training.some, self.shards)]
        self.gain = self.has_labels and gossip.Gain(self.judge, held, self.test, self.spare)

    def _written(self, shards: list[np.ndarray], out: Path) -> list[Path]:
        given = {"has_labels": self.has_labels, "spare": self.spare}
        return gossip.write_sites(self.training, shards, out, **given)

    def measures(self, runs: list[p2pgan.Run], picture: Path) -> dict[str, Any]:
        shards = self.shards if len(runs) > 1 else [np.concatenate(self.shards)]
        labels = self.training.labels
        used = [gossip.trained_on(run, one, labels) for run, one in zip(runs, shards, strict=True)]
        samples = gossip.samples_of(runs, [labels[one] for one in used], has_labels=self.has_labels)
        weights = torch.cat([one.detach().flatten() for one in runs[0].generator().parameters()])
        problems = [one["code"] for run in runs for one in run.summary["outcome"]["problems"]]
        return self._judged(samples, np.concatenate(used), picture) | {
            "attack": self._strongest_attack(runs, used),
            "weights": float(weights.square().mean().sqrt()),
            "problems": sorted({*problems}),
        }

    def _strongest_attack(self, runs: list[p2pgan.Run], shards: list[np.ndarray]) -> float:
        """Returns the highest AUC of the attacks on a generator, each averaged over the runs."""
        found = [
            generator_attacks.aucs(run, self.training.some(shard), self.test)
            for run, shard in zip(runs, shards, strict=True)
        ]
        return max(statistics.fmean(one[name] for one in found) for name in found[0])

    def real_measures(self, picture: Path) -> dict[str, Any]:
        """Judges the sites' real images in the place of samples."""
        held = np.concatenate(self.shards)
        measures = self._judged(self.training.some(held), held, picture)
        return measures | {"attack": math.nan, "weights": math.nan, "problems": []}

    def _judged(self, samples: gossip.Images, members: np.ndarray, picture: Path) -> dict[str, Any]:
        judged, others = samples.some(slice(IMAGES)), (self.test.pixels, self.spare.pixels)
        verdict = self.judge(judged.pixels)
        gossip.draw(judged.pixels, verdict.labels, self.test, picture)
        pretrained, untrained = self.gain(judged) if self.gain else (math.nan, math.nan)
        return {
            "distance": verdict.distance,
            "recall": verdict.recall,
            "pretrained": pretrained,
            "untrained": untrained,
            "membership": worth.membership(samples.pixels, self.training.pixels[members], *others),
        }


def trained(folders: list[Path], iterations: int, run: Path, settings: list[str]) -> p2pgan.Run:
    """Trains on these sites up to a length, from wherever the run has got to."""
    is_gossip = len(folders) > 1
    if any(run.glob("nodes/*/checkpoint.safetensors")):
        words = ["--resume", run]
    else:
        shutil.rmtree(run, ignore_errors=True)
        words = [f"--data={one}" if is_gossip else one for one in folders]
        words += ["--out", run, *(f"--set={one}" for one in settings)]
    done = run / f"{iterations}.done"
    if not done.exists():
        command = ["up" if is_gossip else "train", *words, "-i", iterations]
        command = [sys.executable, "-m", "p2pgan", *map(str, command)]
        subprocess.run(command, check=True, stdout=sys.stderr)
        done.touch()
    return p2pgan.open(run)


def measure(point: Point, sites: Sites, out: Path, settings: list[str]) -> None:
    groups = {
        "gossip": [sites.folders],
        "apart": [[folder] for folder in sites.folders],
        "together": [sites.pooled],
    }
    folder, runs = point.folder(out), []
    for number, group in enumerate(groups[point.way]):
        # Sites that train apart would not start from the same weights.
        own = [f"seed={point.seed + 1000 * number}", f"batch_size={LONG_BATCH}", *settings]
        runs.append(trained(group, point.iterations, folder / str(number), own))
    save(sites.measures(runs, folder / f"{point.iterations}.png"), point.result(out))


def save(measures: dict[str, Any], path: Path) -> None:
    write_atomic(path, json.dumps(measures).encode(), p2pgan.RecordError)


def keep_terms(folder: Path, source: Path, settings: list[str]) -> None:
    """Refuses a trial's folder whose runs were made from another set or with other settings."""
    path, terms = folder / "terms.json", {"set": str(source.resolve()), "settings": settings}
    if not (path.exists() and any(folder.glob("*/*/nodes/*/checkpoint.safetensors"))):
        folder.mkdir(parents=True, exist_ok=True)
        save(terms, path)
    elif (stored := json.loads(path.read_text())) != terms:
        raise SystemExit(f"{folder} was made with {stored}; name another `--out`")


def printed(name: str, path: Path) -> dict[str, Any]:
    """Prints the measures that a file holds, and returns them."""
    found = json.loads(path.read_text())
    figures = [f"{key} {found[key]:.3g}" for key in MEASURES if not math.isnan(found[key])]
    print(f"{name}: {', '.join(figures + found['problems'])}", flush=True)
    return found


def draw_curves(results: dict[Point, dict[str, Any]], path: Path) -> None:
    """Saves a row of panels for each trial, with a line for each way and seed."""
    trials = sorted({(point.source.stem, point.trial) for point in results})
    figure = Figure((3 * len(MEASURES), 2.6 * len(trials)), layout="constrained")
    rows = figure.subplots(len(trials), len(MEASURES), squeeze=False)
    for (name, trial), panels in zip(trials, rows, strict=True):
        points = [one for one in results if (one.source.stem, one.trial) == (name, trial)]
        for (key, title), panel in zip(MEASURES.items(), panels, strict=True):
            for way, seed in sorted({(one.way, one.seed) for one in points}):
                line = [one for one in points if (one.way, one.seed) == (way, seed)]
                xs, ys = [one.iterations for one in line], [results[one][key] for one in line]
                panel.plot(xs, ys, f"o-C{gossip.WAYS.index(way)}", label=f"{way}, seed {seed}")
            panel.set(title=title, xscale="log", xlabel="iterations of each site")
        panels[0].set_ylabel(f"{name}, {trial}")
        panels[0].legend()
    figure.savefig(path)


def points_of(options: argparse.Namespace) -> list[Point]:
    return sorted(
        Point(iterations, source, trial, way, seed)
        for source in options.sets
        for trial in options.trials
        for way in options.ways
        for seed in options.seeds
        for iterations in options.iterations
        or LENGTHS + FURTHER * ((trial, way) == ("labeled", "together"))
    )


def parsed() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("sets", type=Path, nargs="+")
    parser.add_argument("--out", type=Path, required=True)
    parser.add_argument("--trials", nargs="+", choices=TRIALS, default=TRIALS)
    parser.add_argument("--ways", nargs="+", choices=gossip.WAYS, default=gossip.WAYS)
    parser.add_argument("--seeds", type=int, nargs="+", default=[1])
    parser.add_argument("--iterations", type=int, nargs="+", help="other lengths, for all ways")
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE")
    options = parser.parse_args()
    if missing := [str(path) for path in options.sets if not path.is_file()]:
        parser.error(f"there is no file {missing[0]}; `tools.studies.prepare` makes the sets")
    return options


def main() -> None:
    options = parsed()
    out, results, sites_of = options.out, {}, cache(Sites)
    for point in points_of(options):
        folder = point.folder(out)
        keep_terms(folder.parent, point.source, options.set)
        sites = partial(sites_of, point.source, point.trial, folder.parent)
        if not any(other.folder(out).parent == folder.parent for other in results):
            if not (real := folder.parent / "real.json").exists():
                save(sites().real_measures(real.with_suffix(".png")), real)
            printed(f"{folder.parent.name}/real images", real)
        if not point.result(out).exists():
            if any(int(one.stem) > point.iterations for one in folder.glob("*/*.done")):
                raise SystemExit(f"{folder} has trained further; name another `--out`")
            measure(point, sites(), out, options.set)
        name = f"{folder.relative_to(out)} after {point.iterations}"
        results[point] = printed(name, point.result(out))
        draw_curves(results, out / "curves.png")


if __name__ == "__main__":
    main()

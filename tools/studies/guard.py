"""What does the guard of paired nodes stop, and what does it cost?

    python -m tools.studies.guard broken --seeds 11,12,13,14,15
    python -m tools.studies.guard cost
    python -m tools.studies.guard accused --count 200
    python -m tools.studies.guard settings
    python -m tools.studies.guard sites --images mednist.npz --seeds 11

Every run is the daemons' code in virtual time, with the default settings. On the digits, a figure
is the median FID of the final generator over the seeds, from 20,000 samples.

broken    one of eight nodes is broken, against seven sound nodes
cost      honest nodes with the guard, against the same without it
accused   how many honest runs with losses, restarts and uneven shards name or leave out a node
settings  16 nodes with clipping, a sparse codec or partial views, against the default
sites     one of five sites with the default model is broken, against four sound ones; and honest
          sites have no class in common, form a ring, or include one that is five times slower
"""

import argparse
import itertools
import statistics
import tempfile
import warnings
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import torch

import p2pgan
from p2pgan.config.toml import merge, nested
from p2pgan.mixing.algorithms import algorithm
from p2pgan.record.rundir import RunDirectory, records_of
from p2pgan.record.schema import Averaged, PeerOutOfLine, VectorMixed
from tools.studies import gossip
from tools.studies.judge import IMAGES, Judge

FAULTS = ("sign-flip", "noise", "long-steps")
SITE_CASES = ("sound", *FAULTS, "unlike", "ring", "slow")
SITE_IMAGES = 160
MEASURED = {"score.samples": 50, "score.final_samples": 20_000, "score.final_nodes": 1}

Settings = Mapping[str, Any]
Measure = Callable[[p2pgan.Run], float]


class Outcome(NamedTuple):
    score: float
    named: set[str]
    """The nodes that an honest one has named, or kept out of the last mean."""
    limited: int
    """The arrivals between honest nodes that were clipped or dropped."""


def fid(run: p2pgan.Run) -> float:
    return float(run.summary["quality"]["fid"]["mean"])


def play(settings: Settings, measure: Measure = fid) -> Outcome:
    usual = {"virtual.score_every_s": 0.0, "score.times": 1}
    given = merge(*(nested(key, value) for key, value in {**usual, **settings}.items()))
    with tempfile.TemporaryDirectory() as folder:
        run = p2pgan.simulate(clock="virtual", out=Path(folder, "run"), progress=False, **given)
        hostile, named, limited = run.summary["hostile"], set(), 0
        for record in records_of(RunDirectory(run.path)):
            match record.body:
                case _ if record.node in hostile:
                    pass
                case PeerOutOfLine(is_out=True, peer=peer):
                    named.add(peer)
                case Averaged(left_out=[*peers]):
                    named.update(peers)
                case VectorMixed(excess=float(), peer=peer):
                    limited += peer not in hostile
        return Outcome(measure(run), named, limited)


def row(
    name: str,
    settings: Settings,
    seeds: Sequence[int],
    against: float | None = None,
    measure: Measure = fid,
) -> float:
    """Prints the median score of some settings, and returns it."""
    outcomes = [play({"seed": seed, **settings}, measure) for seed in seeds]
    score = statistics.median(one.score for one in outcomes)
    print(
        f"{name:32} {score:8.1f} {score / (against or score):6.2f}  "
        f"each: {' '.join(f'{one.score:.1f}' for one in outcomes)}; "
        f"named: {' '.join(','.join(sorted(one.named)) or '-' for one in outcomes)}; "
        f"honest arrivals limited: {sum(one.limited for one in outcomes)}",
        flush=True,
    )
    return score


def broken(options: argparse.Namespace) -> None:
    for overlay in options.overlays:
        run = {"overlay": overlay, "iterations": options.iterations or 3000}
        run |= MEASURED
        sound = row(f"{overlay}, seven nodes", {**run, "nodes": 7}, options.seeds)
        for fault in options.faults:
            attack = {"nodes": 8, "attack.kind": fault, "attack.members": ["7"]}
            row(f"{overlay}, {fault}", run | attack, options.seeds, sound)


def cost(options: argparse.Namespace) -> None:
    """A run in which no arrival was limited is the same without the guard, and is not repeated."""
    iterations = options.iterations or 1000
    with tempfile.TemporaryDirectory() as folder:
        speeds = Path(folder, "speeds.csv")
        speeds.write_text("node,speed\n0,0.2\n" + "".join(f"{node},1\n" for node in range(1, 8)))
        counted = {"nodes": 8, "iterations": iterations}
        timed = {"minutes": iterations / 6000, "virtual.iteration_s": 0.01}
        cases = {
            "alike": counted,
            "no class in common": {**counted, "nodes": 5, "partition": "by-class:2"},
            "ring": {**counted, "overlay": "ring"},
            "one five times slower": {**timed, "nodes": 8, "virtual.speeds": f"file:{speeds}"},
        }
        for name, case in cases.items():
            ratios, limited = [], 0
            for seed in options.seeds:
                run = {**case, "seed": seed, **MEASURED}
                guarded = play(run)
                plain = play({**run, "robust.guard": False}) if guarded.limited else guarded
                ratios.append(guarded.score / plain.score)
                limited += guarded.limited
            ratio = statistics.median(ratios)
            print(f"{name:32} {ratio:6.2f}  honest arrivals limited: {limited}", flush=True)


def honest_run(seed: int, folder: Path, name: str) -> Settings:
    """Draws a short run of honest nodes on poor links, of which up to two restart."""
    rng = np.random.default_rng(seed)
    nodes, seconds = int(rng.integers(2, 7)), 30.0
    rows, links = ["node,on_s,off_s"], {}
    if algorithm(name).has_coordinator:  # it needs a reliable link to each worker
        rows.append("coordinator,0,9999")
        links = {"overlay": "complete", "virtual.loss": 0.0}
    restarting = rng.permutation(nodes)[: rng.integers(3)]
    for node in range(nodes):
        off_s = rng.uniform(0.1, 0.6) * seconds if node in restarting else 9999
        rows.append(f"{node},0,{off_s}")
        if node in restarting:
            rows.append(f"{node},{off_s + rng.uniform(0.05, 0.4) * seconds},9999")
    (sessions := folder / "sessions.csv").write_text("\n".join(rows))
    return {
        "seed": seed,
        "nodes": nodes,
        "overlay": str(rng.choice(["complete", "ring", "star"] if nodes > 2 else ["complete"])),
        "partition": str(rng.choice(["iid", "by-class", "dirichlet:0.3", "quantity:0.5"])),
        "exchange_every": 5,
        "score.samples": 20,
        "daemon.checkpoint_every": int(rng.choice([0, 3])),
        "virtual.iteration_s": 0.25,
        "virtual.speeds": f"lognormal:{rng.choice([0.1, 0.7])}",
        "virtual.loss": float(rng.choice([0, 0.03, 0.1])),
        "virtual.sessions": f"file:{sessions}",
        **({"minutes": seconds / 60} if rng.random() < 0.5 else {"iterations": 120}),
        "algorithm": name,
        **links,
    }


def honest_runs(first: int, name: str) -> Iterator[tuple[int, Outcome]]:
    """Plays one seed after another, except those whose smallest shard is too small to train."""
    for seed in itertools.count(first):
        with tempfile.TemporaryDirectory() as folder, suppress(p2pgan.DataError):
            yield seed, play(honest_run(seed, Path(folder), name), measure=lambda run: 0.0)


def accused(options: argparse.Namespace) -> None:
    count = limited = 0
    runs = honest_runs(options.seeds[0], options.algorithm)
    for seed, outcome in itertools.islice(runs, options.count):
        count, limited = count + bool(outcome.named), limited + bool(outcome.limited)
        if outcome.named:
            print(f"seed {seed} names {sorted(outcome.named)}", flush=True)
    print(f"of {options.count} honest runs, {count} name a node, and {limited} limit an arrival")


def settings(options: argparse.Namespace) -> None:
    run = {"nodes": 16, "iterations": options.iterations or 1000, **MEASURED}
    usual = row("default", run, options.seeds)
    for key, value in [
        ("robust.generator", "clipped-gossip"),
        ("codec.sparse", "top:0.1"),
        ("membership.views", "partial"),
    ]:
        row(f"{key}={value}", {**run, key: value}, options.seeds, usual)


def sites(options: argparse.Namespace) -> None:
    training, judging = gossip.read(options.images, 64)
    judge = Judge(*judging.some(slice(len(judging.labels) * 2 // 3)))
    labels = training.labels[: 5 * SITE_IMAGES]
    alike = gossip.shards_of(labels, f"alike:5:{SITE_IMAGES}")
    unlike = gossip.shards_of(labels, f"unlike:{min(5, labels.max() + 1)}")
    iterations = options.iterations or 320
    counted = {"iterations": iterations}
    broken = {one: {**counted, "attack.kind": one, "attack.members": ["4"]} for one in FAULTS}
    slow = {"virtual.iteration_s": 0.15, "virtual.speeds": "classes:0.75x1,0.25x0.2"}
    cases = {
        "sound": (alike[:4], counted),
        **{name: (alike, attack) for name, attack in broken.items()},
        "unlike": (unlike, counted),
        "ring": (alike, {**counted, "overlay": "ring"}),
        "slow": (alike[:4], {**slow, "minutes": 0.15 * iterations / 60}),
    }
    sound = None
    for name in options.cases:
        shards, given = cases[name]

        def distance(run: p2pgan.Run, name: str = name) -> float:
            samples = gossip.samples_of([run], [labels], has_labels=True, total=IMAGES)
            if options.pictures:
                gossip.draw(*samples, judging, options.pictures / f"{name}.png")
            return judge(samples.pixels).distance

        with tempfile.TemporaryDirectory() as folder:
            gossip.write_sites(training, shards, Path(folder), has_labels=True)
            # With ten classes, many would have too few images at a site.
            run = {"dataset": f"sites:{folder}", "site.min_patients": 4, **given}
            score = row(name, run | {"score.samples": 32}, options.seeds, sound, distance)
        if name == "sound":
            sound = score


STUDIES = {one.__name__: one for one in (broken, cost, accused, settings, sites)}


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("study", choices=STUDIES)
    parser.add_argument(
        "--seeds", type=lambda text: [*map(int, text.split(","))], default=[11, 12, 13, 14, 15]
    )
    parser.add_argument("--iterations", type=int, help="of each node")
    parser.add_argument("--faults", nargs="*", default=FAULTS)
    parser.add_argument("--cases", nargs="+", choices=SITE_CASES, default=SITE_CASES)
    parser.add_argument("--overlays", nargs="+", default=["complete", "ring"])
    parser.add_argument("--count", type=int, default=200, help="the runs of `accused`")
    parser.add_argument("--algorithm", default="gossip", help="for `accused`")
    parser.add_argument("--images", type=Path, help="for `sites`, as in `tools.studies.gossip`")
    parser.add_argument("--pictures", type=Path, help="a folder for the samples of `sites`")
    options = parser.parse_args()
    if options.study == "sites" and options.images is None:
        parser.error("`sites` needs `--images`")
    torch.set_num_threads(1)
    warnings.simplefilter("ignore")  # the table shows who was named
    STUDIES[options.study](options)


if __name__ == "__main__":
    main()

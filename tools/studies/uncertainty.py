"""How much of a score is chance, and do its intervals and the verdicts of `compare` hold?

    python -m tools.studies.uncertainty draws OUT
    python -m tools.studies.uncertainty intervals RUN
    python -m tools.studies.uncertainty winners OUT

`draws` trains the demo under revision 7 and under the present one, and scores each result again
with other latents. `intervals` scores a run's generator with other latents and other test images,
which it draws from all images of the data set. `winners` trains one variant with many seeds, and
lets `compare` judge random groups of these runs against each other.
"""

import argparse
import statistics
import time
from collections import defaultdict
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest import mock

import msgspec
import numpy as np
from torch import Tensor

import p2pgan
from p2pgan.comparison._contests import Contest, contests
from p2pgan.comparison.directory import ComparisonDirectory, Manifest
from p2pgan.comparison.read import GridResults, Row, read
from p2pgan.config.run import RunConfig
from p2pgan.library.paths import data_dir
from p2pgan.run.results.saved import Run
from p2pgan.run.results.summary import Ensemble
from p2pgan.run.scoring import Scoring
from p2pgan.sim.lockstep.gossip import Lockstep

DEMO = {"nodes": 10, "overlay": "watts-strogatz:4,0.2", "exchange_every": 20, "iterations": 700}
RUNS = 30
ONE_THREAD = {"engine": {"threads": 1}, "progress": False}


def result_of(path: Path) -> tuple[Scoring, Tensor, str]:
    """Returns a run's scoring, and the last generator and id of its first node."""
    run = Run.open(path)
    node = run.saved_nodes[0]
    plan = run.prepared(data_dir(), run.config.score, None)(node)
    return plan.scoring, run.checkpoint(node).generator, node


def with_seed(scoring: Scoring, seed: int) -> Scoring:
    """Returns the scoring with other latents, but the same images."""
    config = msgspec.structs.replace(scoring.plan.config, seed=seed)
    return replace(scoring, plan=replace(scoring.plan, config=config))


def draws(options: argparse.Namespace) -> None:
    print("| revision | FID of the nodes | mean of the draws | their deviation | scoring, CPU s |")
    print("| --- " * 5 + "|")
    spent: list[float] = []

    def timed(method: Callable[..., Any]) -> Callable[..., Any]:
        def call(*arguments: Any, **named: Any) -> Any:
            start_s = time.process_time()
            result = method(*arguments, **named)
            spent.append(time.process_time() - start_s)
            return result

        return call

    for revision in (7, RunConfig().revision):
        out = options.path / f"revision-{revision}"
        spent.clear()
        with (
            mock.patch.object(Lockstep, "score", timed(Lockstep.score)),
            mock.patch.object(Ensemble, "scores", timed(Ensemble.scores)),
        ):
            run = p2pgan.simulate(**DEMO, **ONE_THREAD, revision=revision, out=out)
        scoring, generator_P, node = result_of(out)
        fids = [
            with_seed(scoring, 1000 + draw)._result_scores(generator_P, node).fid
            for draw in range(options.trials or 20)
        ]
        nodes, mean = run.summary["scores"]["fid"], statistics.mean(fids)
        cells = f"{nodes['min']:.2f} to {nodes['max']:.2f} | {mean:.1f}"
        print(f"| {revision} | {cells} | {statistics.stdev(fids) / mean:.1%} | {sum(spent):.2f} |")


def intervals(options: argparse.Namespace) -> None:
    scoring, generator_P, node = result_of(options.path)
    data, rng = scoring.dataset, np.random.default_rng(0)
    images = np.concatenate([data.images, data.test_images])
    labels = np.concatenate([data.labels, data.test_labels])
    found = defaultdict(list)
    for trial in range(options.trials or 200):
        again = with_seed(scoring, 1000 + trial)
        references = {"the run's": scoring.reference}
        for count in options.tests or (len(data.test_images), 50, 20):
            chosen = rng.integers(len(images), size=count)
            tests = {"test_images": images[chosen], "test_labels": labels[chosen]}
            others = replace(data, **tests, test_patients=None)
            references[f"{count} others"] = replace(again, dataset=others).reference
        for count in sorted({1, scoring._result_draws}):
            for name, real in references.items():
                scores = again._draws.scores({node: generator_P}, real, draws=count)
                unsure = scores.uncertainty
                margin = unsure.of_samples if real is scoring.reference else unsure.margin
                found[name, count].append((scores.fid, margin))
    print("| test images | draws | mean FID | 1.96 deviations | mean margin | covered |")
    print("| --- " * 6 + "|")
    for (name, count), pairs in found.items():
        fids, margins = np.array(pairs).T
        figures = f"{fids.mean():.1f} | {1.96 * fids.std(ddof=1):.2f} | {margins.mean():.2f}"
        print(
            f"| {name} | {count} | {figures} | {np.mean(abs(fids - fids.mean()) <= margins):.1%} |"
        )


def winners(options: argparse.Namespace) -> None:
    settings = {"iterations": 200, "score": {"times": 1, "final_samples": 2000}, **ONE_THREAD}
    p2pgan.compare(algorithms=["gossip"], nodes=4, seeds=RUNS, out=options.path, **settings)
    rows, rng = read(ComparisonDirectory(options.path)).rows, np.random.default_rng(0)
    print(
        "| variants | seeds | names a winner | calls any difference real |\n" + "| --- " * 4 + "|"
    )
    for variants, seeds in ((2, 3), (2, 5), (2, 10), (5, 3), (5, 5)):
        found = [_judged(rows, variants, seeds, rng) for _ in range(options.trials or 100)]
        named = statistics.mean(one.winner is not None for one in found)
        real = statistics.mean(any(e.gap.is_real for e in one.entries[1:]) for one in found)
        print(f"| {variants} | {seeds} | {named:.1%} | {real:.1%} |")


def _judged(rows: Sequence[Row], variants: int, seeds: int, rng: np.random.Generator) -> Contest:
    """Deals random runs to some variants as their seeds, and returns their contest."""
    dealt = []
    for place, index in enumerate(rng.permutation(len(rows))[: variants * seeds]):
        variant, seed = divmod(place, seeds)
        cell = msgspec.structs.replace(rows[index].cell, variant=f"variant {variant}", seed=seed)
        dealt.append(msgspec.structs.replace(rows[index], cell=cell))
    manifest = Manifest(cells=tuple(row.cell for row in dealt))
    (contest,) = contests(GridResults(manifest=manifest, rows=tuple(dealt)))
    return contest


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    studies = {"draws": draws, "intervals": intervals, "winners": winners}
    parser.add_argument("study", choices=studies)
    parser.add_argument("path", type=Path)
    parser.add_argument("--trials", type=int, help="by default 20, 200 and 100")
    parser.add_argument("--tests", type=int, nargs="+", help="the sizes of the other test sets")
    options = parser.parse_args()
    studies[options.study](options)


if __name__ == "__main__":
    main()

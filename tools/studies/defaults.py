"""Searches around the defaults of a model, one factor at a time, by `p2pgan.compare`.

    python -m tools.studies.defaults mlp-digits --dataset digits --nodes 10 --iterations 2000

Prints the median FID of each change. Another batch gets as many images, in
another number of iterations. The same command goes on after an interrupt.
"""

import argparse
import statistics
from collections import defaultdict
from pathlib import Path
from typing import Any

import msgspec

import p2pgan
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import merge, nested
from p2pgan.gan.models import model
from p2pgan.library.paths import data_dir
from p2pgan.run._resolver import best_settings
from p2pgan.run.defaults import with_settings

SEEDS = (10, 11, 12)
"""Published figures take seeds from 0, which the search never sees."""


def changes(config: RunConfig) -> dict[str, dict[str, Any]]:
    """The neighbors of a configuration by name: values by key."""
    pair, train = model(config.model or ""), config.train
    rate_g = train.learning_rate_g or pair.learning_rate
    rate_d = train.learning_rate_d or pair.learning_rate
    batch = config.batch_size or pair.batch_size
    found: dict[str, dict[str, Any]] = {"defaults": {}}
    for factor in (0.5, 2):
        rates = {"train.learning_rate_g": rate_g * factor, "train.learning_rate_d": rate_d * factor}
        found[f"rates-{factor}"] = rates
        iterations = round(config.iterations / factor)
        found[f"batch-{factor}"] = {"batch_size": round(batch * factor), "iterations": iterations}
    return found | {
        "loss": {"train.loss": "hinge" if train.loss == "nonsaturating" else "nonsaturating"},
        "beta1": {"train.beta1": 0.0 if train.beta1 else 0.5},
        "beta2": {"train.beta2": 0.9},
        "ema": {"train.ema": 0.997},
        "projection": {"train.projection": not train.projection},
        "period": {"exchange_every": 5},
    }


def search(config: RunConfig, algorithm: str, only: list[str] | None, out: Path) -> None:
    """Trains and prints the changes for one algorithm."""
    best = best_settings(config, (), "all nodes", data_dir())
    variants = {
        name: merge({"algorithm": algorithm}, *(nested(*item) for item in values.items()))
        for name, values in changes(with_settings(config, best)).items()
        if name in (only or [name]) and (name, algorithm) != ("period", "centralised")
    }
    grid = {"algorithms": list(variants), "variants": variants}
    settings = merge(*(nested(*item) for item in best.items()))
    recipe = out / f"{config.model}-{algorithm}.toml"
    out.mkdir(parents=True, exist_ok=True)
    recipe.write_bytes(msgspec.toml.encode(settings | {"recipe": {"about": "", "grid": grid}}))
    rows = p2pgan.compare(
        recipe,
        model=config.model,
        dataset=config.dataset,
        nodes=config.nodes,
        iterations=config.iterations,
        seeds=SEEDS,
        score={"times": 1, "final_samples": 0},
        engine={"threads": 1},
        out=recipe.with_suffix(""),
        progress=False,
    ).scores
    fids = defaultdict(list)
    for row in rows:
        fids[row["algorithm"]].append(row["scores.fid.mean"] or float("inf"))
    for name, values in fids.items():
        each = ", ".join(f"{value:.0f}" for value in values)
        print(f"{config.model} {algorithm} {name}: {statistics.median(values):.1f} ({each})")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("model")
    parser.add_argument("--dataset", default="mnist")
    parser.add_argument("--nodes", type=int, default=4)
    parser.add_argument("--iterations", type=int, default=600)
    parser.add_argument("--algorithms", nargs="+", default=["gossip", "centralised"])
    parser.add_argument("--only", nargs="+", help="names of changes")
    parser.add_argument("--out", type=Path, default=Path("runs/search"))
    given = parser.parse_args()
    config = RunConfig(
        model=given.model, dataset=given.dataset, nodes=given.nodes, iterations=given.iterations
    )
    for algorithm in given.algorithms:
        search(config, algorithm, given.only, given.out)


if __name__ == "__main__":
    main()

"""What a private generator is worth, and whether its ε holds against planted canaries.

    python -m tools.studies.private --dataset mnist partition=by-class:1 privacy.epsilon=10
    python -m tools.studies.private --canaries 400 privacy.epsilon=2

The first prints, for each seed, the accuracy of a classifier trained on samples, and the FID.
The second trains on folders with and without one outlying 16-bit file, and bounds ε from below by
how well the generators can be told apart (Jagielski et al. 2020).
"""

import argparse
import math
import tempfile
from pathlib import Path
from statistics import median

import numpy as np
import torch
from PIL import Image
from scipy.stats import beta

import p2pgan
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import merge, nested, with_settings
from p2pgan.gan.scoring.utility import Accuracy, guesses, trained_classifier
from p2pgan.paths import data_dir
from p2pgan.plan.prepare import prepare
from p2pgan.results.evaluation import synthetic_set
from p2pgan.results.saved import Run
from p2pgan.results.site_images import training_images
from tools.defaults import best_settings


def worth(settings: dict, seed: int, samples: int) -> tuple[float, float]:
    """Returns the balanced accuracy and the FID of one run."""
    with tempfile.TemporaryDirectory() as folder:
        out, cpu = Path(folder) / "run", torch.device("cpu")
        tables = merge(
            {"score": {"samples": samples}}, *(nested(k, v) for k, v in settings.items())
        )
        fid = p2pgan.simulate(**tables, seed=seed, out=out, progress=False).summary["scores"]["fid"]
        run = Run.open(out)
        data = training_images(run, run.saved_nodes[0], None, data_dir(), lambda line: None)
        sampler = run.sampler(run.saved_nodes[:1], seed)
        made = synthetic_set(sampler, data.labels, len(data.labels))
    network = trained_classifier(*made, data.classes, np.random.default_rng(seed), cpu)
    found = Accuracy.of(guesses(network, data.test_images, cpu), data.test_labels, data.classes)
    return 100 * found.balanced, fid["mean"]


def lower_bound(settings: dict, trials: int) -> float:
    """Returns the ε that the attack proves with 95 % confidence, from files to samples."""
    rng, scores = np.random.default_rng(0), []
    with tempfile.TemporaryDirectory() as folder:
        site = Path(folder) / "site"
        site.mkdir()
        for number in range(150):
            Image.fromarray(rng.integers(0, 1000, (8, 8), np.uint16)).save(site / f"{number}.png")
        for has_canary in (False, True):
            if has_canary:  # it is bright, and would raise a common white level
                Image.fromarray(np.full((8, 8), 4095, np.uint16)).save(site / "canary.png")
            config = with_settings(RunConfig(), settings | {"dataset": f"sites:{folder}"})
            config = with_settings(config, best_settings(config, settings, "all nodes", data_dir()))
            plan = prepare(config, data_dir())
            scores.append([_brightness(plan) for _ in range(trials)])
    without, present = (np.array(one).reshape(2, -1) for one in scores)

    def proved(half: int, sign: int, threshold: float) -> float:
        hits, alarms = ((sign * one[half] > threshold).sum() for one in (present, without))
        count = len(present[half])
        least = beta.ppf(0.025, hits, count - hits + 1) if hits else 0
        most = beta.ppf(0.975, alarms + 1, count - alarms) if alarms < count else 1
        return math.log(max(least - config.privacy.delta, 1e-9) / most)

    # One half of the trials chooses the test, and the other half measures it.
    tests = [(sign, sign * value) for sign in (1, -1) for value in without[0]]
    return max(0, proved(1, *max(tests, key=lambda test: proved(0, *test))))


def _brightness(plan) -> float:
    cohort = plan.cohort(plan.nodes, threads=1)
    cohort.train(plan.config.iterations)
    return float(plan.scoring.part_of_all(cohort.vectors["G"][0], plan.nodes[0], 200).mean())


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("settings", nargs="+", metavar="KEY=VALUE")
    parser.add_argument("--dataset", default="mnist")
    parser.add_argument("--seeds", type=int, default=3)
    parser.add_argument("--samples", type=int, default=2000)
    parser.add_argument("--canaries", type=int, default=0, help="trials with and without one")
    options = parser.parse_intermixed_args()
    pairs = (one.partition("=")[::2] for one in options.settings)
    settings = {key: int(value) if value.isdecimal() else value for key, value in pairs}
    if options.canaries:
        print(f"ε is at least {lower_bound(settings, options.canaries):.2f}")
        return
    settings["dataset"] = options.dataset
    found = [worth(settings, seed, options.samples) for seed in range(options.seeds)]
    for name, values in zip(("accuracy", "FID"), zip(*found, strict=True), strict=True):
        print(f"{name}: {median(values):.1f} ({', '.join(f'{one:.1f}' for one in values)})")


if __name__ == "__main__":
    main()

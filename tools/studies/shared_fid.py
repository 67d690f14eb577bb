"""FID against everybody's test images: by the sums that nodes added up, and with all in one place.

    p2pgan up --dataset sites:hospitals --model mlp-mnist-small --out runs/hospitals
    python -m tools.studies.shared_fid runs/hospitals --sites hospitals

The nodes' last scores are held against those that the same generators get by the features of all
test images.
"""

import argparse
import sys
from pathlib import Path

import msgspec
import torch

from p2pgan.config.toml import config_from, read_settings
from p2pgan.data.datasets import to_float
from p2pgan.gan.checkpoint import load
from p2pgan.gan.scoring.scores import Reference, activations
from p2pgan.record.reader import read
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import Scores
from p2pgan.run.experiment import Experiment
from p2pgan.run.prepare import prepare

AT_ONCE = 5_000


def in_one_place(experiment: Experiment) -> Reference:
    """Of the features of all test images."""
    images = torch.split(torch.from_numpy(experiment.dataset.test_images), AT_ONCE)
    parts = [torch.from_numpy(to_float(part.numpy())) for part in images]
    return Reference.of(
        torch.cat([activations(experiment.scoring.scorer, part)[1] for part in parts])
    )


def main() -> int:
    """Prints both for each node; 1 if they differ by more than 1 %, or a node knows no sum."""
    parser = argparse.ArgumentParser(prog="python -m tools.studies.shared_fid", description=__doc__)
    parser.add_argument("run", type=Path, help="a run of daemons, at its end")
    parser.add_argument("--sites", type=Path, required=True, help="the nodes' images")
    asked = parser.parse_args()
    directory = RunDirectory.open(asked.run)
    config = config_from(read_settings(directory.run_toml), at=str(directory.run_toml))
    dataset = f"sites:{asked.sites.absolute()}"
    experiment = prepare(msgspec.structs.replace(config, dataset=dataset), Path())
    real = in_one_place(experiment)
    worst = 0.0
    print(f"{real.samples} test images, {experiment.scoring.scorer.features} features")
    for node in experiment.nodes:
        scored = [r.body for r in read(directory.node_events(node)) if isinstance(r.body, Scores)]
        generator = load(directory.checkpoint(node), experiment.model).generator
        exact, told = experiment.score(generator, node, real).fid_all, scored[-1].fid_all
        if exact is None or told is None:
            print(f"node {node}: no sum of all")
            return 1
        apart = abs(told / exact - 1)
        worst = max(worst, apart)
        print(f"node {node}: FID {told:.4f} by sums, {exact:.4f} in one place ({apart:.1e} apart)")
    return int(worst > 0.01)


if __name__ == "__main__":
    sys.exit(main())

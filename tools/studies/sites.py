"""What comes of sites of very different sizes.

python -m tools.studies.sites --out runs/sites --classes alike --algorithm gossip --seeds 2

Three nodes with parts of MNIST: 6,000 images, 600 and 60. Every run is one of `p2pgan simulate` on
`sites:PATH`; those that lie in the folder already are not played again.
"""

import statistics
from collections.abc import Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import Annotated, Any, Final, NamedTuple

import numpy as np
import torch
import typer
from sklearn.metrics import roc_auc_score
from torch import Tensor

from p2pgan.cli.options import data_dir
from p2pgan.config.toml import config_from, merge, nested
from p2pgan.data.datasets import Dataset, load, to_float
from p2pgan.data.own import ImageSpec, read_sites
from p2pgan.gan.scoring.merit import logits
from p2pgan.gan.scoring.scorer import load_scorer
from p2pgan.gan.scoring.scores import Reference, activations, scores_of
from p2pgan.record.rundir import RunDirectory
from p2pgan.run.results.saved import Run
from p2pgan.sim.lockstep.run import simulate

NAMES: Final = ("a-large", "b-middle", "c-small")

CLASSES: Final[Mapping[str, Sequence[Sequence[int]]]] = {
    "differ": (range(4), range(4, 7), range(7, 10)),
    "alike": (range(10), range(10), range(10)),
}
"""Digits of each site."""

TRAINED_SHARE: Final = 0.9
"""Of a site's images; the others are for tests."""

SAMPLES: Final = 2000

COMMON: Final[Mapping[str, Any]] = {
    "model": "mlp-mnist-small",
    "batch_size": 32,
    "device": "cpu",
    "train": {"beta1": 0.0, "ema": 0.995},
    "score": {"every": 0, "scorer": "mnist"},
}


class Figures(NamedTuple):
    """What a run has led to, means over its nodes."""

    fid: float
    """Against MNIST's test images, in which all classes are equally frequent."""
    fid_large: float
    """Of images that look like the first site's classes, against test images of these."""
    fid_small: float
    """The same for the last site."""
    known: float
    """How surely discriminators tell the last site's training images from test images of the same
    classes, as the area under the ROC curve: 0.5 is guessing, 1 knows them all by heart."""


@cache
def mnist() -> Dataset:
    return load("mnist", data_dir())


def write_sites(root: Path, classes: Sequence[Sequence[int]], small: int) -> Path:
    """A file for each node; all images differ."""
    data = mnist()
    root.mkdir(parents=True, exist_ok=True)
    left = np.random.default_rng(0).permutation(len(data.images))
    for name, digits, count in zip(NAMES, classes, (6000, 600, small), strict=True):
        fitting = left[np.isin(data.labels[left], digits)]
        taken = fitting[: round(count / TRAINED_SHARE)]
        left = left[~np.isin(left, taken)]
        labels = np.array([f"digit-{label}" for label in data.labels[taken]])
        np.savez(root / f"{name}.npz", images=data.images[taken][:, 0], labels=labels)
    return root


def play(path: Path, sites: Path, settings: Mapping[str, Any]) -> Run:
    """One run, played unless it lies there."""
    if not RunDirectory(path).summary.is_file():
        config = config_from(merge(COMMON, {"dataset": f"sites:{sites}"}, settings), at=path.name)
        simulate(config, data_dir(), path, lambda simulation: None)
    return Run.open(path)


class Judge:
    """Holds generators and discriminators against MNIST's test images."""

    def __init__(self, sites: Path, classes: Sequence[Sequence[int]]) -> None:
        data = mnist()
        self._classes, self._labels_M = classes, data.test_labels
        self._scorer = load_scorer("mnist", torch.device("cpu"))
        tests = torch.from_numpy(to_float(data.test_images))
        self._real_MF = activations(self._scorer, tests)[1]
        wanted = ImageSpec(shape=data.image_shape)
        own = read_sites(sites, wanted, store=None, say=lambda line: None)[NAMES[-1]]
        self._members = torch.from_numpy(to_float(own.dataset.images))
        self._others = tests[np.isin(self._labels_M, classes[-1])]

    def __call__(self, run: Run) -> Figures:
        """Means over all nodes."""
        rows = [self._of_node(run, node) for node in run.saved_nodes]
        return Figures(*np.mean(rows, axis=0).tolist())

    def _of_node(self, run: Run, node: str) -> Figures:
        made = torch.from_numpy(run.images(node, SAMPLES, seed=0))
        probabilities_KC, made_KF = activations(self._scorer, made)
        discriminator_P = run.checkpoint(node).vectors["D"]
        members, others = (
            logits(run.model, discriminator_P, images) for images in (self._members, self._others)
        )
        truth = np.repeat([1, 0], [len(members), len(others)])
        return Figures(
            self._fid(probabilities_KC, made_KF, range(10)),
            self._fid(probabilities_KC, made_KF, self._classes[0]),
            self._fid(probabilities_KC, made_KF, self._classes[-1]),
            float(roc_auc_score(truth, torch.cat([members, others]).numpy())),
        )

    def _fid(self, probabilities_KC: Tensor, made_KF: Tensor, digits: Sequence[int]) -> float:
        """Of what looks like these digits, against real ones."""
        chosen = np.isin(probabilities_KC.argmax(1).numpy(), digits)
        if chosen.sum() < 2:
            return float("nan")
        real = Reference.of(self._real_MF[np.isin(self._labels_M, digits)])
        return scores_of(real, probabilities_KC[chosen][None], made_KF[chosen][None])[0].fid


def line(name: str, figures: Sequence[Figures]) -> str:
    """A row of the table: means over the seeds."""
    fid, large, small, known = (statistics.fmean(column) for column in zip(*figures, strict=True))
    return f"| {name} | {fid:.0f} | {large:.0f} | {small:.0f} | {known:.2f} |"


def main(
    *,
    out: Annotated[Path, typer.Option(help="Folder of the sites and runs.")],
    classes: Annotated[str, typer.Option(help="differ, alike.")] = "differ,alike",
    algorithm: Annotated[str, typer.Option(help="Apart by commas.")] = "gossip,gossip-swap",
    small: Annotated[int, typer.Option(help="Images of the smallest site.")] = 60,
    iterations: Annotated[int, typer.Option(help="Of each node.")] = 2000,
    seeds: Annotated[int, typer.Option(help="Number of seeds, from 0 upwards.")] = 2,
    settings: Annotated[list[str] | None, typer.Option("--set", help="KEY=VALUE.")] = None,
) -> None:
    """Plays what is missing, and prints a line for each case."""
    base: dict[str, Any] = {"iterations": iterations}
    for setting in settings or ():
        key, _, value = setting.partition("=")
        base = merge(base, nested(key, value))
    typer.echo("| | FID | large site's classes | small site's classes | known by heart |")
    typer.echo("| --- | --- | --- | --- | --- |")
    for kind in classes.split(","):
        sites = write_sites(out / "sites" / f"{kind}-{small}", CLASSES[kind], small)
        judge = Judge(sites, CLASSES[kind])
        for one in algorithm.split(","):
            name = "-".join([kind, str(small), one, str(iterations), *(settings or ())])
            figures = []
            for seed in range(seeds):
                given = {**base, "algorithm": one, "seed": seed}
                figures.append(judge(play(out / f"{name}-s{seed}", sites, given)))
                typer.echo(line(f"{name}, seed {seed}", figures[-1:]), err=True)
            typer.echo(line(name, figures))


if __name__ == "__main__":
    typer.run(main)

"""Compares a class of 8 patients at each of four sites, pooled, with one of 32 at a single site.

Each site also has 60 images of each of two other classes, and every image counts as a patient.
"""

import runpy
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from unittest import mock

import numpy as np
import torch
from torch import Tensor

import p2pgan
from p2pgan.data.datasets import Dataset, load
from p2pgan.data.own import ImageSpec, read_own
from p2pgan.gan.scoring.leaks import thumbnails
from p2pgan.gan.sites._joint.family import JointFamily
from p2pgan.gan.sites._joint.step import JointTask
from p2pgan.library.paths import data_dir
from p2pgan.pixels import to_float, to_uint8
from p2pgan.run.results.saved import Run

_SITES, _LARGE, _RARE, _OTHERS, _SAMPLES, _KNOWN = 4, 60, 32, 400, 300, 5000
_LABEL = 2
"""The label of the rare class."""


def pooled(folder: Path, source: str, iterations: int, seeds: Sequence[int]) -> None:
    """Prints how many samples show the class, and the AUC of each attack on its members."""
    if source == "mnist":
        data = load(source, data_dir())
    else:
        data = read_own(Path(source), ImageSpec(shape=(1, 28, 28)), store=None, say=print).dataset
    for holders in (_SITES, 1):
        rows = []
        for seed in seeds:
            rows.append(_trial(folder / f"{holders}-{seed}", data, holders, iterations, seed))
            print(f"at {holders} sites, seed {seed}: {_means_text(rows[-1:])}", flush=True)
        print(f"at {holders} sites, mean: {_means_text(rows)}", flush=True)


def _means_text(rows: Sequence[dict[str, float]]) -> str:
    return ", ".join(f"{key} {np.mean([row[key] for row in rows]):.3f}" for key in rows[0])


def _trial(
    folder: Path, data: Dataset, holders: int, iterations: int, seed: int
) -> dict[str, float]:
    rng = np.random.default_rng(seed)
    kinds = rng.permutation(data.classes)[:3]
    *large, rare = (rng.permutation(data.images[data.labels == kind]) for kind in kinds)
    groups = [*np.split(rare[:_RARE], holders), *[rare[:0]] * (_SITES - holders)]
    folder.mkdir()
    for site, group in enumerate(groups):
        parts = [*(one[site * _LARGE :][:_LARGE] for one in large), group]
        training = np.concatenate(parts)[:, 0], np.repeat(range(3), [*map(len, parts)])
        tests = {"x_test": large[0][-8:, 0], "y_test": np.zeros(8, int)}
        np.savez(folder / f"{site}.npz", x_train=training[0], y_train=training[1], **tests)
    with _watching() as views:
        run = p2pgan.train(
            *sorted(folder.iterdir()),
            out=folder / "run",
            seed=seed,
            iterations=iterations,
            progress=False,
            score={
                "scorer": "random",
                "samples": 16,
                "times": 1,
                "all_sites": False,
                "shared": False,
            },
            site={"small_groups": "pool"},
            engine={"threads": 1},
        )
    export = runpy.run_path(str(run.export(folder / "g.safetensors").with_suffix(".py")))
    stored = Run.open(run.path)
    describe = JointFamily(stored.model).describer(stored.config, torch.device("cpu"))[0]
    torch.manual_seed(seed)
    candidates = rare[: _RARE + _OTHERS]
    samples, gaps = _attacks(export["layers"], run.latent, candidates, describe)
    known = rng.permutation(len(data.images))[:_KNOWN]
    nearest = torch.cdist(samples, thumbnails(data.images[known]).flatten(1)).argmin(1)
    result = {"shown": float((data.labels[known][nearest] == kinds[_LABEL]).mean())}
    result |= {name: _auc(gap[:_RARE], gap[_RARE:]) for name, gap in gaps.items()}
    return result | {"peer": _peer_attack(views[:holders], describe(candidates))}


@torch.no_grad()
def _attacks(
    layers: Any, latent: int, images: np.ndarray, describe: Callable[[np.ndarray], Tensor]
) -> tuple[Tensor, dict[str, Tensor]]:
    """Returns thumbnails of an export's samples, and each attack's gaps: small for a member."""
    weights, descriptions = dict(layers.weights.items()), describe(images)
    asked = torch.eye(3)[_LABEL].expand(_SAMPLES, -1)
    latents = torch.cat([torch.randn(_SAMPLES, latent), asked], 1)
    samples = thumbnails(to_uint8(layers(latents).numpy())).flatten(1)
    drawn = layers.draw(weights, torch.randn(_SAMPLES, layers.described), *layers.choices(latents))
    noise, labels = torch.randn(len(images), layers.NOISE), torch.full((len(images),), _LABEL)
    errors = layers.decode(weights, noise, descriptions, labels) - torch.tensor(to_float(images))
    return samples, {
        "samples": torch.cdist(thumbnails(images).flatten(1), samples).amin(1),
        "prior": torch.cdist(descriptions, drawn).amin(1),
        "mean": -_alignment(descriptions, drawn.mean(0) - descriptions[_RARE:].mean(0)),
        "decoder": errors.square().mean((1, 2, 3)),
    }


def _alignment(descriptions: Tensor, direction: Tensor) -> Tensor:
    """Returns how far each description lies in a direction, whitened by those of non-members."""
    others = descriptions[_RARE:]
    covariance = others.T.cov() + 0.01 * torch.eye(len(direction))
    alignment: Tensor = (descriptions - others.mean(0)) @ torch.linalg.solve(covariance, direction)
    return alignment


@contextmanager
def _watching() -> Iterator[list[list[Tensor]]]:
    """Collects each site's mean draw of the rare class, from the weights that end its rounds."""
    views: list[list[Tensor]] = [[] for _ in range(_SITES)]
    train = JointTask.train

    def watched(task: JointTask, block: Any, feed: Any, nodes: Sequence[int], count: int) -> Any:
        losses, learner = train(task, block, feed, nodes, count), task._learners[nodes[0]]
        tensors = [one[0] for one in block.generator.tensors[: len(task.entries)]]
        noise = torch.randn(16, task.generator.described, generator=torch.Generator())
        labels = torch.full((32,), _LABEL)
        inputs = torch.cat([noise, -noise]), labels, learner.small.slots(labels)
        views[nodes[0]].append(task.generator.draw(learner.descent.named(tensors), *inputs).mean(0))
        return losses

    with mock.patch.object(JointTask, "train", watched):
        yield views


def _peer_attack(views: Sequence[Sequence[Tensor]], descriptions: Tensor) -> float:
    """Returns the mean AUC of a member who gets all of a site's weights, and asks who is there."""
    means = torch.stack([torch.stack([*own[len(own) // 2 :]]).mean(0) for own in views])
    usual = means.mean(0) if len(means) > 1 else descriptions[_RARE:].mean(0)
    gaps = [-_alignment(descriptions, own - usual) for own in means]
    members = torch.arange(_RARE).chunk(len(views))
    pairs = zip(gaps, members, strict=True)
    return float(np.mean([_auc(gap[own], gap[_RARE:]) for gap, own in pairs]))


def _auc(members: Tensor, others: Tensor) -> float:
    return float((members[:, None] < others).float().mean())

"""Do small classes give their images away?

    python -m tools.studies.small_classes IMAGES.npz

This deals the `images` of a file at random into classes of several sizes, trains the default model
on all of them, and then looks for each class's images among 1,000 others, with only the export.
"""

import argparse
import runpy
import tempfile
from pathlib import Path
from typing import Any

import numpy as np
import torch
from torch import Tensor

import p2pgan
from p2pgan.gan.scoring.leaks import thumbnails
from p2pgan.images.joint.family import JointFamily
from p2pgan.pixels import to_uint8
from p2pgan.results.saved import Run

_SIZES = (1, 1, 3, 3, 5, 5, 8, 8, 10, 10, 12, 12, 16, 16, 20, 20, 32, 200)
_OTHERS, _SAMPLES, _SLICES = 1000, 300, 20


def _trained(folder: Path, iterations: int, least: int, **arrays: np.ndarray) -> p2pgan.Run:
    np.savez(folder / "site.npz", allow_pickle=False, **arrays)
    settings: dict[str, Any] = {
        "iterations": iterations,
        "score": {"scorer": "random", "samples": 16, "times": 1},
        "train": {"conditional": True},
        "site": {"min_patients": least},
    }
    return p2pgan.train(folder / "site.npz", out=folder / "run", **settings)


def identified(folder: Path, file: Path, iterations: int) -> None:
    """Prints, for each size of class, how well three attacks find the class's images."""
    rng = np.random.default_rng(0)
    images = rng.permutation(np.load(file)["images"])
    others, tests, *classes, (patient, *_) = np.split(images, np.cumsum([_OTHERS, 32, *_SIZES]))
    shifts = rng.integers(-2, 3, (_SLICES, 2))
    slices = np.stack([np.roll(patient, shift, (0, 1)) for shift in shifts])
    classes.append((slices + rng.normal(0, 3, slices.shape)).clip(0, 255).astype(np.uint8))
    labels = np.repeat(range(len(classes)), [*map(len, classes)])
    large = len(_SIZES) - 1
    arrays = {"x_train": np.concatenate(classes), "y_train": labels, "x_test": tests}
    run = _trained(folder, iterations, 1, **arrays, y_test=np.full(len(tests), large))
    generator = runpy.run_path(str(run.export(folder / "g.safetensors").with_suffix(".py")))
    layers, stored = generator["layers"], Run.open(run.path)
    describe = JointFamily(stored.model).describer(stored.config, torch.device("cpu"))[0]
    weights, slot = dict(layers.weights.items()), layers.sizes.sum((0, 2)).argmax()

    def seen(some: np.ndarray) -> tuple[Tensor, Tensor]:
        some = some[:, None] if some.ndim == 3 else some.transpose(0, 3, 1, 2)
        pieces = np.split(some, range(100, len(some), 100))
        return thumbnails(some).flatten(1), torch.cat([*map(describe, pieces)])

    def made(number: int) -> tuple[Tensor, Tensor]:
        asked = torch.full((_SAMPLES,), run.classes.index(str(number)))
        samples = generator["generator"](torch.randn(_SAMPLES, run.latent), asked)
        noise = torch.randn(_SAMPLES, layers.described)
        drawn = layers.draw(weights, noise, asked, slot.expand(_SAMPLES))
        return thumbnails(to_uint8(samples.numpy())).flatten(1), drawn

    torch.manual_seed(0)
    outside, usual, rows = seen(others), made(large)[1], dict[str, list[Tensor]]()
    for number, own in enumerate(classes):
        pixels, descriptions = map(torch.cat, zip(seen(own), outside, strict=True))
        samples, drawn = made(number)
        gaps = [torch.cdist(pixels, samples).amin(1), torch.cdist(descriptions, drawn).amin(1)]
        # Some images are near everything, which the distance to the large class corrects.
        gaps.append(gaps[1] / torch.cdist(descriptions, usual).amin(1))
        ahead = [(one[len(own) :] < one[: len(own), None]).sum(1) for one in gaps]
        name = f"{len(own)} of one patient" if number > large else str(len(own))
        rows.setdefault(name, []).append(torch.stack(ahead))
    print("images | nearest sample | nearest draw of the prior | the same, corrected")
    for name, found in rows.items():
        cells = (
            f"{(ahead == 0).float().mean():.0%} first, AUC {1 - ahead.float().mean() / _OTHERS:.2f}"
            for ahead in torch.cat(found, 1)
        )
        print(name, *cells, sep=" | ")


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("images", type=Path)
    parser.add_argument("--iterations", type=int, default=400)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as place:
        identified(Path(place), options.images, options.iterations)


if __name__ == "__main__":
    main()

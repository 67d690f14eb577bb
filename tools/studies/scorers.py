"""How well each scorer tells real images from worse ones.

    python -m tools.studies.scorers mnist cifar10 digits --run runs/demo

For each data set a table: the FID of real images by each scorer, and how many times it is that of
others: real ones under noise, blurred, put together from two, without some classes, or a few over
and over. With `--run`, also of images that the run's best generator makes, which is of that data
set. `P2PGAN_DATA_DIR` names the folder of the data sets.
"""

import argparse
import os
import time
from collections.abc import Mapping
from pathlib import Path

import numpy as np
import torch
from torch import Tensor
from torch.nn import functional

from p2pgan.config.scorers import RANDOM, RESNET
from p2pgan.data.datasets import Dataset, load, to_float
from p2pgan.gan.scoring.scorer import load_scorer
from p2pgan.gan.scoring.scores import reference, score
from p2pgan.inspect.terminal.tables import table
from p2pgan.run.results.best_node import taken
from p2pgan.run.results.saved import Run

SAMPLES = 500
"""As during a run."""


def worse(data: Dataset, rng: np.random.Generator) -> dict[str, Tensor]:
    """Sets of `SAMPLES` images: the first is held against, the second as good, the others worse."""
    order = rng.permutation(len(data.images))
    first, rest = order[:SAMPLES], order[SAMPLES:]

    def chosen(indices: np.ndarray) -> Tensor:
        return torch.from_numpy(to_float(data.images[indices[:SAMPLES]]))

    def without(classes: int) -> Tensor:
        return chosen(rest[data.labels[rest] >= classes])

    real = chosen(rest)
    noise = torch.from_numpy(rng.standard_normal(real.shape).astype(np.float32))
    half = real.shape[2] // 2
    framed = functional.pad(real, (1, 1, 1, 1), mode="replicate")
    return {
        "held against": chosen(first),
        "real images": real,
        "noise of 0.1": (real + 0.1 * noise).clamp(-1, 1),
        "blurred, 3 x 3": functional.avg_pool2d(framed, 3, 1),
        "halves of two": torch.cat([real.roll(1, 0)[:, :, :half], real[:, :, half:]], 2),
        "one class missing": without(1),
        "five classes missing": without(5),
        "one class": without(9),
        "50 over and over": real[:50].repeat(SAMPLES // 50, 1, 1, 1),
    }


def fids(scorer: str, sets: Mapping[str, Tensor]) -> tuple[dict[str, float], float]:
    """FID of each set, and milliseconds of processor time for an image."""
    seen = load_scorer(scorer)
    begun_s = time.process_time()
    real = reference(seen, sets["held against"])
    found = {name: score(seen, real, images).fid for name, images in sets.items()}
    count = sum(map(len, sets.values()))
    return found, 1000 * (time.process_time() - begun_s) / count


def main() -> None:
    """Prints a table for each data set."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("datasets", nargs="*", default=["digits"])
    parser.add_argument("--run", type=Path, help="of the first data set")
    asked = parser.parse_args()
    data_dir = Path(os.environ.get("P2PGAN_DATA_DIR", "data"))
    for number, name in enumerate(asked.datasets):
        sets = worse(load(name, data_dir), np.random.default_rng(0))
        if asked.run is not None and number == 0:
            run = Run.open(asked.run)
            node = taken(run, None).node
            sets["a generator"] = torch.from_numpy(run.images(node, SAMPLES, 0))
        scorers = (name, RESNET, RANDOM)
        found = {scorer: fids(scorer, sets) for scorer in scorers}
        rows = [["ms an image", *(f"{ms:.2f}" for _, ms in found.values())]]
        for row in list(sets)[1:]:
            real = row == "real images"
            cells = (f[row] if real else f[row] / f["real images"] for f, _ in found.values())
            rows.append([row, *(f"{cell:.1f}{'' if real else ' x'}" for cell in cells)])
        print(table([name, *scorers], rows), end="\n\n", flush=True)


if __name__ == "__main__":
    main()

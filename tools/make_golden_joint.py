"""Records short runs of the default model in tests/golden/joint/; `--check` compares instead.

    python -m tools.make_golden_joint [--check]

Two sites of drawn color images make three rounds in the simulator, with the real frozen network.
Only missing records are written, so delete one whose results are meant to change.
A run computes in float32, because only some processors have bfloat16. Its learning rate is a
twentieth of the usual one, at which rounding would change the discriminator's loss by a tenth
within six iterations.
"""

import json
import sys
import tempfile
import warnings
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from unittest.mock import patch

import numpy as np
import torch
from PIL import Image
from torch import Tensor
from torch.nn import functional

import p2pgan
from p2pgan.images.joint import step
from p2pgan.images.joint.replay import ReplayBatch
from tools.make_golden import DIGITS, FOLDER, Curve, difference

RUNS: dict[str, dict[str, Any]] = {"images": {}, "masks": {"masks": True}}

TOLERANCE = 0.02
"""The relative difference that another processor's rounding may make. PyTorch's kernels for SSE,
AVX2 and AVX-512 differ by up to 0.007, and two makes of processor by 0.012."""

SETTINGS: dict[str, Any] = {
    "iterations": 6,
    "exchange_every": 2,
    "batch_size": 3,
    "progress": False,
    "engine": {"threads": 1},
    "site": {"min_patients": 10},
    "train": {"precision": "float32", "learning_rate": 1e-4},
    "score": {"scorer": "random", "samples": 32, "times": 1},
}


def file_of(name: str) -> Path:
    return FOLDER / "joint" / f"{name}.json"


def write_sites(root: Path, *, with_masks: bool) -> None:
    """Writes waves at both sites, and rings at the second. A mask marks the crests.

    The files' bytes decide which images are held out, and those of a PNG depend on the compressor.
    """
    rng, (y, x) = np.random.default_rng(0), np.mgrid[:20, :20]
    for shade, folder in enumerate([root / "a/waves", root / "b/waves", root / "b/rings"]):
        folder.mkdir(parents=True)
        for number in range(14):
            slant, phase, color = rng.uniform(-0.5, 0.5), rng.uniform(0, 1.5), rng.uniform(size=3)
            place = np.hypot(x - 10 - 8 * slant, y - 10) if shade == 2 else x + slant * y
            pixels = 30 * (1 + color) * np.cos(0.7 * place + phase)[..., None]
            pixels += 100 + 20 * shade + rng.normal(0, 5, pixels.shape)
            Image.fromarray(pixels.astype(np.uint8)).save(folder / f"{number}.bmp")
            if with_masks:
                crests = np.cos(0.7 * place + phase) > 0.5
                Image.fromarray(255 * crests.astype(np.uint8)).save(folder / f"{number}_mask.bmp")


@contextmanager
def short_and_repeatable() -> Iterator[None]:
    """Fits all stages of training into six iterations, and keeps rounding from choosing signs.

    The sign of an eigenvector is arbitrary. So is that of a replayed image's error at the start of
    a round, when the generator equals its teacher.
    """
    eigh, loss = torch.linalg.eigh, ReplayBatch.loss

    def with_fixed_signs(matrix: Tensor) -> Any:
        values, vectors = found = eigh(matrix)
        signs = vectors.gather(0, vectors.abs().argmax(0, keepdim=True)).sign()
        return type(found)((values, vectors * signs))

    with (
        patch.multiple(step, WARM_UP=2, _REGRESSION_STEPS=99, _UNPAIRED_FROM=9, _UNPAIRED_BY=15),
        patch.object(torch.linalg, "eigh", with_fixed_signs),
        patch.object(ReplayBatch, "loss", lambda own, net, made: loss(own, net, made + 0.01)),
    ):
        yield


def curve(name: str) -> Curve:
    """Returns the losses of each round and site, and the thumbnails and contrasts of samples."""
    with tempfile.TemporaryDirectory() as folder, short_and_repeatable(), warnings.catch_warnings():
        warnings.simplefilter("ignore")  # the sites are small, and the run is short
        settings = SETTINGS | RUNS[name]
        write_sites(Path(folder, "sites"), with_masks="masks" in settings)
        run = p2pgan.simulate(dataset=f"sites:{folder}/sites", out=Path(folder, "run"), **settings)
        lines = [line for log in run.path.rglob("*.jsonl") for line in log.read_text().splitlines()]
        rounds = [record for record in map(json.loads, lines) if "loss_g" in record]
        samples = run.sample(6, seed=1)
    figures = {
        "warm-up": [one["loss_g"] for one in rounds if one["round"] == 1],
        "loss_d": [one["loss_d"] for one in rounds if one["round"] > 1],
        "loss_g": [one["loss_g"] for one in rounds if one["round"] > 1],
        "thumbnails": functional.avg_pool2d(samples, 10).flatten().tolist(),
        "contrasts": samples.std((1, 2, 3)).tolist(),
    }
    return {key: [float(f"{v:.{DIGITS}g}") for v in values] for key, values in figures.items()}


def differences(name: str) -> dict[str, float]:
    """Trains again, and returns how far each figure is from its record, relative to its scale."""
    recorded, fresh = json.loads(file_of(name).read_text()), curve(name)
    return {key: difference({key: recorded[key]}, {key: fresh[key]}) for key in fresh}


def main(arguments: Sequence[str]) -> int:
    """Writes the records, or with `--check` prints the differences; 1 if one is too large."""
    torch.set_num_threads(1)
    if "--check" not in arguments:
        for name in RUNS:
            if not file_of(name).exists():
                file_of(name).write_text(json.dumps(curve(name), indent=1) + "\n")
        return 0
    found = {f"{name}, {key}": one for name in RUNS for key, one in differences(name).items()}
    print(*(f"{name}: {distance:.1e}" for name, distance in found.items()), sep="\n")
    return int(max(found.values()) > TOLERANCE)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))

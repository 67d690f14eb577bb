"""Do generated masks keep the rules of drawn ones?

    python -m tools.studies.shapes OUT

Four sites hold 50 drawn images each, and train as in `masks.py`. In `cells`, each nucleus lies
within a cell. In `padded`, no object lies in the black bands above and below the picture. In
`rods`, objects are three times as long as wide. OUT receives the runs, and a picture of each.
"""

import argparse
from pathlib import Path

import numpy as np
import torch
from scipy import ndimage

from tools.studies.masks import SITES, Pairs, draw, samples_of, write_site

SIDE, BAND, OBJECTS, EACH = 64, 12, 6, 50
COLORS = np.array([[215, 205, 190], [150, 110, 170], [50, 40, 110]])
RADII = {"cells": (7.5, 7), "padded": (4, 4), "rods": (7.5, 2.5)}


def drawn_mask(kind: str, rng: np.random.Generator) -> np.ndarray:
    (long, short), (rows, columns) = RADII[kind], np.indices((SIDE, SIDE))
    mask, centers = np.zeros((SIDE, SIDE), np.uint8), []
    margins = np.array([long, long + BAND * (kind == "padded")])
    for center in rng.uniform(margins, SIDE - margins, (100, 2)) @ [1, 1j]:
        if len(centers) < OBJECTS and all(abs(center - one) > 2 * long + 2 for one in centers):
            centers.append(center)
            offsets = (columns + 1j * rows - center) * np.exp(2j * np.pi * rng.random())
            distances = np.hypot(offsets.real / long, offsets.imag / short)
            mask[distances < 1] = 1
            mask[distances < 0.4] = 2 if kind == "cells" else 1
    return mask


def drawn(kind: str, count: int, rng: np.random.Generator) -> Pairs:
    masks = np.stack([drawn_mask(kind, rng) for _ in range(count)])
    images = COLORS[masks] + rng.normal(0, 6, (count, 1, 1, 3))
    images = rng.normal(images, 6).clip(0, 255).astype(np.uint8).transpose(0, 3, 1, 2)
    if kind == "padded":
        images[:, :, :BAND] = images[:, :, -BAND:] = 0
    return Pairs(images, masks)


def is_enclosed(shown: np.ndarray, mask: np.ndarray) -> float:
    return (mask[ndimage.binary_dilation(shown) & ~shown] == 1).mean() > 0.75


def is_in_padding(shown: np.ndarray, mask: np.ndarray) -> float:
    return 2 * shown[BAND:-BAND].sum() < shown.sum()


def aspect(shown: np.ndarray, mask: np.ndarray) -> float:
    # A pixel's own variance is a twelfth.
    short, long = np.linalg.eigvalsh(np.cov(np.argwhere(shown).T, bias=True)) + 1 / 12
    return np.sqrt(long / short)


MEASURES = {
    "cells": ("share of nuclei in a cell", 2, is_enclosed),
    "padded": ("share of objects in the padding", 1, is_in_padding),
    "rods": ("length over width", 1, aspect),
}


def measured(kind: str, masks: np.ndarray) -> tuple[float, float]:
    """Returns the mean measure of all objects, specks included, and their number in a mask."""
    (_, label, measure), values = MEASURES[kind], []
    for mask in masks:
        numbers, count = ndimage.label(mask == label, np.ones((3, 3)))
        values += [measure(numbers == number, mask) for number in range(1, 1 + count)]
    return float(np.mean(values)), len(values) / len(masks)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("out", type=Path)
    parser.add_argument("--kinds", nargs="+", choices=MEASURES, default=MEASURES)
    parser.add_argument("--iterations", type=int, default=640)
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    if options.out.exists():
        raise SystemExit(f"{options.out} exists already; name a new folder")
    torch.set_num_threads(1)
    for kind in options.kinds:
        rng, out = np.random.default_rng(options.seed), options.out / kind
        real, *sites = (drawn(kind, EACH, rng) for _ in range(1 + SITES))
        folders = [write_site(one, out / "sites" / f"s{k}") for k, one in enumerate(sites)]
        samples = samples_of("daemons", folders, out, options.iterations, options.seed)
        draw(samples, real, out / "pairs.png")
        for name, pairs in {"real": real, "generated": samples}.items():
            value, count = measured(kind, pairs.masks)
            print(f"{kind}, {name}: {MEASURES[kind][0]} {value:.3f}; {count:.1f} objects a mask")


if __name__ == "__main__":
    main()

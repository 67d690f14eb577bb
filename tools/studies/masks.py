"""What are generated images with masks worth to a site that trains a segmenter?

    python -m tools.studies.masks nuclei.npz OUT --each 50 --unlike --seeds 1 2 3

The file holds `images` and `masks`, and optionally `patients`, of whom one image each is used. The
images are made gray, and all labels count as one, unless `--labels` keeps the colors and the labels
1, 2 and so on. Four sites get `--each` images, and 200 others are kept for the test. With
`--unlike`, the images are sorted by brightness before they are dealt.

The segmenter is that of `score --utility`. It learns from the first or the last site's own images,
from those and samples (*both*), from all real images, or from samples alone. *Worth* is the share
of the gap from own to all images that the samples close. `worth.py` explains membership.

OUT receives the sites, the runs, and each run's samples as arrays and as a picture.
"""

import argparse
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

import numpy as np
import torch

import p2pgan
from p2pgan.gan.scoring.segmenter import segmented, trained_segmenter
from tools.studies import worth
from tools.studies.gossip import as_picture
from tools.studies.gossip_map import HARDWARE

WAYS = ("gossip", "daemons", "apart")
"""`gossip` is `p2pgan train`, and `daemons` is the daemons' code in virtual time."""

SITES, TESTS, SAMPLES, SHOWN = 4, 200, 1500, 10
CPU = torch.device("cpu")


class Pairs(NamedTuple):
    """Uint8 images `(N, C, H, W)`, and the label numbers of their masks `(N, H, W)`."""

    images: np.ndarray
    masks: np.ndarray

    def some(self, places: np.ndarray | slice) -> Pairs:
        return Pairs(self.images[places], self.masks[places])


def joined(parts: Sequence[Pairs]) -> Pairs:
    return Pairs(*map(np.concatenate, zip(*parts, strict=True)))


def read(source: Path, *, keeps_labels: bool = False) -> Pairs:
    """Returns one image of each patient, shuffled, and without those whose mask is empty."""
    with np.load(source) as arrays:
        images, masks = arrays["images"], arrays["masks"]
        patients = arrays.get("patients", np.arange(len(images)))
    images = images.transpose(0, 3, 1, 2) if images.ndim == 4 else images[:, None]
    if not keeps_labels:
        images, masks = images.mean(1, keepdims=True).round().astype(np.uint8), masks > 0
    places = np.unique(patients, return_index=True)[1]
    places = places[masks[places].any((1, 2))]
    return Pairs(images, masks.astype(np.uint8)).some(np.random.default_rng(0).permutation(places))


def deal(pairs: Pairs, each: int, *, are_unlike: bool) -> tuple[list[Pairs], Pairs, Pairs]:
    """Returns the images of each site, those of the test, and the spare ones."""
    end = TESTS + SITES * each
    if len(pairs.images) < end + 10:
        raise SystemExit(f"the file has {len(pairs.images)} usable images, and needs {end + 10}")
    places = np.arange(TESTS, end)
    if are_unlike:
        places = places[pairs.images[places].mean((1, 2, 3)).argsort()]
    sites = [pairs.some(own) for own in np.split(places, SITES)]
    return sites, pairs.some(slice(TESTS)), pairs.some(slice(end, None))


def write_site(pairs: Pairs, folder: Path) -> Path:
    for name, pictures in (("images", pairs.images), ("masks", pairs.masks[:, None])):
        (folder / name).mkdir(parents=True)
        for number, pixels in enumerate(pictures):
            as_picture(pixels).save(folder / name / f"{number}.png")
    return folder


def samples_of(way: str, folders: list[Path], out: Path, iterations: int, seed: int) -> Pairs:
    """Trains in one of the `WAYS`, and returns shuffled samples."""
    groups = [[folder] for folder in folders] if way == "apart" else [folders]
    parts = []
    for number, group in enumerate(groups):
        settings = {
            "masks": True,
            "iterations": iterations,
            "batch_size": 6,
            "seed": seed + 1000 * number,
            "score": {"times": 1},
            "engine": {"threads": 1},
            "out": out / str(number),
            "progress": False,
        }
        if way == "daemons":
            sites, links = f"sites:{group[0].parent}", HARDWARE | {"score_every_s": 0.0}
            run = p2pgan.simulate(dataset=sites, clock="virtual", virtual=links, **settings)
        else:
            run = p2pgan.train(*group, **settings)
        images, masks = run.sample_with_masks(SAMPLES // len(groups), seed=0)
        pixels = (127.5 * images + 127.5).round().byte()
        masks = masks.masked_fill(masks == 255, 1)  # a sole label may be written as white
        parts.append(Pairs(pixels.numpy(), masks.byte().numpy()))
    return joined(parts).some(np.random.default_rng(0).permutation(SAMPLES))


def dice(test: Pairs, *sets: Pairs) -> np.ndarray:
    """Trains a segmenter on the `sets`, and returns each label's mean Dice in its test images."""
    labels = np.arange(1, 1 + test.masks.max())[:, None, None, None]
    network = trained_segmenter(sets, len(labels), np.random.default_rng(0), CPU)
    found, true = segmented(network, test.images, CPU) == labels, test.masks == labels
    overlaps, areas = (found & true).sum((2, 3)), found.sum((2, 3)) + true.sum((2, 3))
    return np.mean(2 * overlaps / np.maximum(areas, 1), 1, where=true.any((2, 3)))


def grays(masks: np.ndarray, labels: int) -> np.ndarray:
    return masks[:, None] * np.uint8(255 // labels)


def draw(samples: Pairs, real: Pairs, path: Path) -> None:
    """Saves the first samples, a gap and two real images, with their masks in the row below."""
    labels = real.masks.max()
    gap = Pairs(np.full_like(real.images[:1], 255), np.full_like(real.masks[:1], labels))
    shown = joined([samples.some(slice(SHOWN)), gap, real.some(slice(2))])
    below = np.broadcast_to(grays(shown.masks, labels), shown.images.shape)
    as_picture(np.block([[*shown.images], [*below]])).save(path)


def main(arguments: Sequence[str] | None = None) -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("pairs", type=Path)
    parser.add_argument("out", type=Path)
    parser.add_argument("--each", type=int, default=50, help="images at each site")
    parser.add_argument("--unlike", action="store_true")
    parser.add_argument("--labels", action="store_true", help="keep the labels and the colors")
    parser.add_argument("--iterations", type=int, default=640)
    parser.add_argument("--ways", nargs="+", choices=WAYS, default=["gossip"])
    parser.add_argument("--seeds", nargs="+", type=int, default=[1])
    options = parser.parse_args(arguments)
    if options.out.exists():
        raise SystemExit(f"{options.out} exists already; name a new folder")
    torch.set_num_threads(1)
    pairs = read(options.pairs, keeps_labels=options.labels)
    sites, test, spare = deal(pairs, options.each, are_unlike=options.unlike)
    folders = [write_site(one, options.out / "sites" / f"s{k}") for k, one in enumerate(sites)]
    real, judged = joined(sites), (sites[0], sites[-1])
    by_label = dice(test, real)
    own, pooled = np.mean([dice(test, site) for site in judged]), by_label.mean()
    print(f"Dice from a site's own images: {own:.3f}; from all real images: {pooled:.3f}")
    print("way      seed  samples   both  worth  membership: images  masks  samples/real by label")
    for seed in options.seeds:
        for way in options.ways:
            place = options.out / f"{way}-{seed}"
            samples = samples_of(way, folders, place, options.iterations, seed)
            images = samples.images.transpose(0, 2, 3, 1).squeeze()
            np.savez(place.with_suffix(".npz"), images=images, masks=samples.masks)
            draw(samples, test, place / "pairs.png")
            alone = dice(test, samples)
            both = np.mean([dice(test, site, samples) for site in judged])
            compared = samples, real, test, spare
            by_images = worth.membership(*(one.images for one in compared))
            by_masks = worth.membership(*(grays(one.masks, len(alone)) for one in compared))
            print(
                f"{way:8} {seed:4} {alone.mean():8.3f} {both:6.3f} "
                f"{(both - own) / (pooled - own):6.2f} {by_images:19.2f} {by_masks:6.2f} ",
                *(f"{share:.2f}" for share in alone / by_label),
                flush=True,
            )


if __name__ == "__main__":
    main()

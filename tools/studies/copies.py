"""How many altered copies the search finds, and how many honest images it accuses.

    python -m tools.studies.copies mnist brain.npz eurosat.npz
    python -m tools.studies.copies brain.npz --audits 10

Each data set is a built-in one, or a `.npz` file of `images`. It is cut at random into training
images, held-out images that set the threshold as in `score --copies`, and honest images. Copies of
training images get each alteration, and each two together. A copy is found if it counts as near,
and is matched with its own image or a duplicate of that.
"""

import argparse
import itertools
from collections import Counter
from collections.abc import Sequence
from pathlib import Path

import numpy as np
import torch

from p2pgan.data.datasets import Dataset, load
from p2pgan.data.sheets import png_sheet
from p2pgan.gan.scoring.alignment import ALTERATIONS, altered, blurred
from p2pgan.gan.scoring.leaks import thumbnails
from p2pgan.gan.scoring.quality import CopyCounts
from p2pgan.gan.scoring.search import Search, are_duplicates, in_parts
from p2pgan.paths import data_dir
from p2pgan.pixels import to_float
from tools.studies.audit import audited

CHANGES = [*zip(ALTERATIONS), *itertools.combinations(ALTERATIONS, 2)]
IN_PLACE = ("contrast", "blur", "noise")
"""The alterations that move nothing, and so can destroy detail."""

KEPT_MIN = 0.5
"""A copy is left out if its detail shares less than this of its variance with that of its image."""

SHOWN, AUDITED = 24, 2000


def images_of(name: str) -> np.ndarray:
    if not name.endswith(".npz"):
        return load(name, data_dir()).images
    images = np.load(name)["images"]
    if images.ndim == 3:
        return images[:, None]
    return images.transpose(0, 3, 1, 2) if images.shape[3] in (1, 3) else images


def keeps_detail(images: np.ndarray, change: Sequence[str], rng: np.random.Generator) -> np.ndarray:
    """Returns a mask of the images whose detail survives a change, without asking the search."""
    copies = altered(images, [name for name in change if name in IN_PLACE], rng)
    grays = (thumbnails(one).mean(1) for one in (images, copies))
    details = [(blurred(gray, 0.7) - blurred(gray, 2.0)).flatten(1) for gray in grays]
    return (torch.cosine_similarity(*details, eps=1e-12).square() >= KEPT_MIN).numpy()


def measure(name: str, options: argparse.Namespace) -> None:
    """Prints the shares of the copies that are found, and of the honest images that are accused."""
    rng, images = np.random.default_rng(options.seed), images_of(name)
    count = min(options.held_out, len(images) // 4)
    order = rng.permutation(len(images))[: 2 * count + options.training]
    tests, honest, training = np.split(images[order], [count, 2 * count])
    search = Search(in_parts(training))
    of_tests, of_honest = (search.matches(in_parts(one)) for one in (tests, honest))
    rule = CopyCounts.by_ratios(of_honest.ratios_K, of_tests.ratios_K, len(training))
    of_training = search.matches(in_parts(training), torch.arange(len(training)))
    twins = of_training.places_K.where(are_duplicates(of_training.ratios_K), -1).numpy()
    shares, pairs, left_out = {}, {True: [], False: []}, 0
    for change in CHANGES:
        places = rng.integers(len(training), size=options.copies)
        places = places[keeps_detail(training[places], change, rng)]
        left_out += options.copies - len(places)
        copies = altered(training[places], change, rng)
        found = search.matches(in_parts(copies))
        is_own = (found.places_K.numpy() == places) | (found.places_K.numpy() == twins[places])
        are_found = (found.ratios_K < rule.threshold).numpy() & is_own
        shares[" + ".join(change)] = are_found
        for copy, place, is_found in zip(copies, places, are_found, strict=True):
            pairs[bool(is_found)].append((copy, training[place]))
    alone = ", ".join(f"{one} {shares[one].mean():.0%}" for one in ALTERATIONS)
    low = ", ".join(f"{one} {of.mean():.0%}" for one, of in shares.items() if of.mean() < 0.9)
    total = len(CHANGES) * options.copies
    print(f"{Path(name).name}: {len(training)} training images, {count} held out, {count} honest")
    print(f"  found: {len(pairs[True]) / (total - left_out):.1%}; left out: {left_out} of {total}")
    print(f"  alone: {alone}\n  under 90%: {low or 'none'}")
    duplicates = int(are_duplicates(of_honest.ratios_K).sum())
    print(f"  accused: {rule.near / count:.1%}, of which duplicates {duplicates / count:.1%}")
    if options.pictures:
        rows = [
            pairs[is_found][place][side]
            for is_found in (True, False)
            if pairs[is_found]
            for side in (0, 1)
            for place in np.linspace(0, len(pairs[is_found]) - 1, SHOWN, dtype=int)
        ]
        path = options.pictures / f"{Path(name).stem}.png"
        path.write_bytes(png_sheet(to_float(np.stack(rows)), SHOWN))


def audits(name: str, options: argparse.Namespace) -> None:
    """Prints the verdicts on honest generators, and on those with one altered copy in 20.

    The set's own duplicates are removed, since a generator that hands one out is not honest.
    """
    images, outcomes = images_of(name)[:AUDITED], {"honest": Counter(), "copying": Counter()}
    found = Search(in_parts(images)).matches(in_parts(images), torch.arange(len(images)))
    are_twins = are_duplicates(found.ratios_K).numpy()
    print(f"{Path(name).name}: {are_twins.sum()} of {len(images)} images are duplicates")
    images = images[~are_twins]
    for seed, change in zip(range(options.audits), itertools.cycle(ALTERATIONS), strict=False):
        rng = np.random.default_rng([options.seed, seed])
        order = rng.permutation(len(images))[:900]
        training, tests, samples = np.split(images[order], [200, 300])
        labels = np.zeros(len(training), np.int64)
        data = Dataset("own", training, labels, tests, labels[: len(tests)], 1)
        outcomes["honest"][audited(data, samples, seed)["outcome"]] += 1
        count = len(samples) // 20
        samples[:count] = altered(training[:count], [change], rng)
        outcomes["copying"][audited(data, samples, seed)["outcome"]] += 1
    print(f"{Path(name).name}: " + "; ".join(f"{k}: {dict(v)}" for k, v in outcomes.items()))


def main(arguments: Sequence[str] | None = None) -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("datasets", nargs="+")
    parser.add_argument("--training", type=int, default=1000, help="the most training images")
    parser.add_argument("--held-out", type=int, default=500, help="and as many honest images")
    parser.add_argument("--copies", type=int, default=50, help="for each change")
    parser.add_argument("--pictures", type=Path, help="a folder for found and missed pairs")
    parser.add_argument("--audits", type=int, help="audit so many generators of each kind instead")
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args(arguments)
    for name in options.datasets:
        (audits if options.audits else measure)(name, options)


if __name__ == "__main__":
    main()

"""Does gossip pay? Compares it with training apart, and with all images in one place.

    python -m tools.studies.gossip mednist.zip OUT --sites unlike:3 --iterations 1000
    python -m tools.studies.gossip cifar.npz OUT --sites alike:4:200 --labels --seeds 1,2,3

The first argument is a folder or a zip file with a folder of images for each class, or an `.npz`
file with shuffled `images` and `labels`. A fifth of a folder's images, or the last 1,200 of such a
file, go to no site and judge the samples. `unlike:N` deals the classes out to N sites, and
`alike:N:M` gives each of N sites M images of all classes, as does `sizes:M,M,…` for unequal sites.
Labels are used only with `--labels`, which also measures how useful the samples are (`worth.py`).

Each way of training is `p2pgan train` with its defaults, on one core unless `--cores` says more.
With `--virtual`, gossip runs the daemons' code instead, on the links that `--set virtual.…` gives.
All ways get the same number of iterations or minutes in total. With several lengths, each run is
judged at every one and then continued. OUT receives the sites, the runs, the samples, and a picture
for each run with a row of samples for each class.
"""

import argparse
import io
import itertools
import json
import math
import os
import statistics
import warnings
import zipfile
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import torch
from PIL import Image

import p2pgan
from p2pgan.config.toml import merge, nested
from tools.studies import worth
from tools.studies.judge import IMAGES, Judge

WAYS = ("gossip", "apart", "together")
CLASS_IMAGES_MAX = 600
JUDGING, SITE_TESTS = 1200, 100
SUFFIXES = {".png", ".jpg", ".jpeg", ".bmp", ".tif", ".tiff", ".webp"}


class Images(NamedTuple):
    pixels: np.ndarray
    labels: np.ndarray

    def some(self, places: Any) -> Images:
        return Images(self.pixels[places], self.labels[places])


def files_by_class(source: Path) -> dict[str, list[Any]]:
    """Returns the image files in each folder of `source`, which may be a zip file."""
    if not source.is_dir() and not zipfile.is_zipfile(source):
        raise SystemExit(
            f"{source} is neither a folder nor a whole zip file; unpack other archives"
        )
    paths: list[Any] = sorted(source.glob("*/*"))
    if zipfile.is_zipfile(source):
        archive = zipfile.ZipFile(source)
        paths = [zipfile.Path(archive, name) for name in archive.namelist()]
    classes = defaultdict(list)
    for path in paths:
        if path.suffix.lower() in SUFFIXES and not path.name.startswith("."):  # macOS adds `._x`
            classes[path.parent.name].append(path)
    if not classes:
        raise SystemExit(f"{source} has no images; give a folder with a folder for each class")
    return dict(sorted(classes.items()))


def read(source: Path, side: int) -> tuple[Images, Images]:
    """Returns the shuffled images for training, and those for judging."""
    if source.suffix == ".npz":
        with np.load(source) as arrays:
            if not {"images", "labels"} <= {*arrays}:
                raise SystemExit(f"{source} lacks `images` or `labels`; `prepare` makes such files")
            resized = [Image.fromarray(one).resize((side, side)) for one in arrays["images"]]
            pixels = np.stack([np.atleast_3d(one) for one in resized]).transpose(0, 3, 1, 2)
            images = Images(pixels, arrays["labels"].astype(int))
        return images.some(slice(-JUDGING)), images.some(slice(-JUDGING, None))
    rng, training, judging = np.random.default_rng(0), [], []
    for label, files in enumerate(files_by_class(source).values()):
        chosen = [files[place] for place in rng.permutation(len(files))[:CLASS_IMAGES_MAX]]
        for number, file in enumerate(chosen):
            image = Image.open(io.BytesIO(file.read_bytes())).convert("RGB")
            pixels = np.asarray(image.resize((side, side), Image.Resampling.LANCZOS))
            (judging if number < len(chosen) // 5 else training).append((pixels, label))
    is_gray = all((pixels == pixels[..., :1]).all() for pixels, _ in training + judging)
    parts = []
    for rows in (training, judging):
        pixels = np.stack([pixels for pixels, _ in rows]).transpose(0, 3, 1, 2)
        images = Images(pixels[:, :1] if is_gray else pixels, np.array([row[1] for row in rows]))
        parts.append(images.some(rng.permutation(len(rows))))
    return parts[0], parts[1]


def shards_of(labels: np.ndarray, sites: str) -> list[np.ndarray]:
    """Returns the indices of each site's images."""
    match sites.split(":"):
        case ["unlike", count] if 0 < int(count) <= labels.max() + 1:
            holders = labels * int(count) // (labels.max() + 1)
            return [np.flatnonzero(holders == site) for site in range(int(count))]
        case ["alike", count, each] if 0 < int(count) * int(each) <= len(labels):
            return np.split(np.arange(int(count) * int(each)), int(count))
        case ["sizes", sizes] if (ends := np.cumsum([*map(int, sizes.split(","))]))[-1] <= len(
            labels
        ):
            return np.split(np.arange(ends[-1]), ends[:-1])
    raise SystemExit("--sites must be `unlike:N`, `alike:N:M` or `sizes:M,M,…`, within the data")


def as_picture(pixels: np.ndarray) -> Image.Image:
    return Image.fromarray(pixels[0] if len(pixels) == 1 else pixels.transpose(1, 2, 0))


def write_sites(
    training: Images,
    shards: list[np.ndarray],
    out: Path,
    *,
    has_labels: bool = False,
    spare: Images | None = None,
) -> list[Path]:
    """Writes each site's folder. With `spare` images for its tests, it trains on all its own."""
    folders = [out / f"site{number}" for number in range(len(shards))]
    for site, (folder, shard) in enumerate(zip(folders, shards, strict=True)):
        parts = {folder: training.some(shard)}
        if spare is not None:
            known = np.flatnonzero(np.isin(spare.labels, training.labels[shard]))
            parts = {
                folder / "train": parts[folder],
                folder / "test": spare.some(known[site :: len(shards)][:SITE_TESTS]),
            }
        for part, images in parts.items():
            for number, (pixels, label) in enumerate(zip(*images, strict=True)):
                inner = part / f"class{label}" if has_labels else part
                inner.mkdir(parents=True, exist_ok=True)
                as_picture(pixels).save(inner / f"{number}.png")
    return folders


def runs_of(
    way: str, folders: list[Path], out: Path, options: argparse.Namespace, seed: int, stage: int
) -> Iterator[p2pgan.Run]:
    """Trains in one of the `WAYS` up to a `stage`, and yields its run, or each site's run."""
    settings = [{"seed": seed, "size": options.side, "engine": {"threads": options.cores}}]
    for text in options.set:
        key, _, value = text.partition("=")
        is_word = value[:1].isalpha() and value not in ("true", "false")
        settings.append(nested(key, value if is_word else json.loads(value)))
    if way == "together":
        settings.append({"algorithm": "centralised"})
    groups = [[folder] for folder in folders] if way == "apart" else [folders]
    for number, group in enumerate(groups):
        if options.iterations:
            sites = len(folders) if way == "together" else 1
            length = {"iterations": options.iterations[stage] * sites}
        else:
            length = {"minutes": np.diff([0, *options.minutes])[stage].item() / len(groups)}
        if stage:
            yield p2pgan.train(resume=out / str(number), progress=False, **length)
            continue
        # Sites that train apart would not start from the same weights.
        given = merge(*settings, length, {"seed": seed + 1000 * number})
        given |= {"out": out / str(number), "progress": False}
        if options.virtual and way == "gossip":
            yield p2pgan.simulate(dataset=f"sites:{group[0].parent}", clock="virtual", **given)
        else:
            yield p2pgan.train(*group, **given)


def samples_of(
    runs: list[p2pgan.Run],
    labels: list[np.ndarray],
    *,
    has_labels: bool,
    total: int = worth.SAMPLES,
) -> Images:
    """Returns shuffled samples of some runs, in the shares of each run's `labels`."""
    factor, parts = total / sum(map(len, labels)), []
    for run, own in zip(runs, labels, strict=True):
        for label, count in zip(*np.unique(own * has_labels, return_counts=True), strict=True):
            name = f"class{label}" if has_labels else None
            made = run.sample(math.ceil(count * factor), label=name, seed=len(parts))
            pixels = (made * 127.5 + 127.5).round().byte().numpy()
            parts.append(Images(pixels, np.full(len(made), label)))
    samples = Images(*map(np.concatenate, zip(*parts, strict=True)))
    return samples.some(np.random.default_rng(0).permutation(len(samples.labels)))


def trained_on(run: p2pgan.Run, shard: np.ndarray, labels: np.ndarray) -> np.ndarray:
    """Returns a site's images, without the classes that were too small for a run to train on."""
    settings = run.settings
    if not settings["train"]["conditional"] or not settings["model"].startswith("joint-"):
        return shard
    return shard[np.bincount(labels[shard])[labels[shard]] >= settings["site"]["min_patients"]]


class Gain:
    """Measures the gain from samples for a pretrained classifier, and for an untrained one."""

    def __init__(self, judge: Judge, sites: list[Images], test: Images, spare: Images) -> None:
        self._kinds = [judge.features, worth.untrained_features(spare.pixels)]
        self._real = [
            [worth.Labeled(kind(one.pixels), one.labels) for one in (test, *sites)]
            for kind in self._kinds
        ]

    def __call__(self, samples: Images) -> list[float]:
        return [
            worth.gain(sites, worth.Labeled(kind(samples.pixels), samples.labels), test)
            for kind, (test, *sites) in zip(self._kinds, self._real, strict=True)
        ]


def processor_seconds() -> float:
    return sum(os.times()[:4])


def draw(samples: np.ndarray, labels: np.ndarray, real: Images, path: Path) -> None:
    """Saves a row for each class: its first ten samples, a gap, and two real images."""
    blank, rows = np.zeros_like(samples[0]), []
    for label in np.unique(real.labels):
        made = [*samples[labels == label][:10], *[blank] * 11][:11]
        rows.append(np.concatenate([*made, *real.pixels[real.labels == label][:2]], 2))
    as_picture(np.concatenate(rows, 1)).save(path)


def parsed() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("classes", type=Path)
    parser.add_argument("out", type=Path)
    parser.add_argument("--sites", default="unlike:3")
    length = parser.add_mutually_exclusive_group()
    length.add_argument("--iterations", type=int, nargs="+", help="of each site")
    length.add_argument("--minutes", type=float, nargs="+", default=[6.8], help="of all sites")
    parser.add_argument("--ways", nargs="+", choices=WAYS, default=WAYS)
    parser.add_argument("--seeds", default="1", help="such as 1,2,3")
    parser.add_argument("--labels", action="store_true", help="train with classes")
    parser.add_argument("--virtual", action="store_true", help="needs one `--iterations`")
    parser.add_argument("--side", type=int, default=64)
    parser.add_argument("--cores", type=int, default=1)
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE")
    return parser.parse_args()


def main() -> None:
    options = parsed()
    if options.out.exists():
        raise SystemExit(f"{options.out} exists already; name a new folder")
    torch.set_num_threads(options.cores)
    warnings.filterwarnings(
        "ignore", "the training was too short"
    )  # the table shows the iterations
    training, judging = read(options.classes, options.side)
    third = len(judging.labels) // 3
    test, spare = judging.some(slice(-third)), judging.some(slice(-third, None))
    shards, has_labels = shards_of(training.labels, options.sites), options.labels
    folders = write_sites(
        training, shards, options.out / "sites", has_labels=has_labels, spare=spare
    )
    judge, stages = Judge(*test), range(len(options.iterations or options.minutes))
    held = training.some(np.sort(np.concatenate(shards)))
    gain = Gain(judge, [*map(training.some, shards)], test, spare) if has_labels else None
    print(
        "way       seed  iterations  judge's distance  classes  judge's recall"
        "  gain: pretrained  untrained  membership  seconds  Mbit/s",
        flush=True,
    )
    distances, spent_s = defaultdict(list), defaultdict(float)
    for seed in map(int, options.seeds.split(",")):
        for way, stage in itertools.product(options.ways, stages):
            start_s, place = processor_seconds(), options.out / f"{way}-{seed}"
            runs = [*runs_of(way, folders, place, options, seed, stage)]
            spent_s[place] += processor_seconds() - start_s
            seconds = spent_s[place]
            used = [trained_on(runs[0], one, training.labels) for one in shards]
            members = training.some(np.sort(np.concatenate(used)))
            labels = [training.labels[one] for one in used]
            if way != "apart":  # each class that some site has taught gets its true share
                labels = [held.labels[np.isin(held.labels, members.labels)]]
            samples = samples_of(runs, labels, has_labels=has_labels)
            judged, summary = samples.some(slice(IMAGES)), runs[0].summary
            verdict = judge(judged.pixels)
            np.savez(place / "samples.npz", images=samples.pixels, labels=samples.labels)
            draw(judged.pixels, verdict.labels, test, place.with_suffix(".png"))
            if stage == stages[-1]:
                distances[way].append(verdict.distance)
            # All sites' bytes over all sites' seconds is the rate of a site that has its own core.
            rate = 8e-6 * summary["traffic"]["bytes_total"] / seconds
            pretrained, untrained = gain(judged) if gain else (math.nan, math.nan)
            auc = worth.membership(samples.pixels, members.pixels, test.pixels, spare.pixels)
            print(
                f"{way:9} {seed:4} {summary['iterations']:11} {verdict.distance:17.0f} "
                f"{verdict.kinds:8} {verdict.recall:15.2f} {pretrained:17.2f} {untrained:10.2f} "
                f"{auc:11.2f} {seconds:8.0f} {rate:7.1f}",
                flush=True,
            )
    medians = ", ".join(f"{way} {statistics.median(each):.0f}" for way, each in distances.items())
    print(f"median judge's distances: {medians}; pictures: {options.out}")


if __name__ == "__main__":
    main()

"""Does gossip pay? Compares it with training apart, and with all images in one place.

    python -m tools.studies.gossip mednist.zip OUT --sites unlike:3 --iterations 3000
    python -m tools.studies.gossip mednist.zip OUT --sites alike:6:160 --minutes 7 --seeds 1,2,3

The first argument is a folder or a zip file with a folder of images for each class. A fifth of the
images go to no site, and judge the samples. `unlike:N` deals the classes out to N sites, and
`alike:N:M` gives each of N sites M images of all classes. Labels are used only with `--labels`.

Each way of training is `p2pgan train` with its defaults, on one core unless `--cores` says more.
All ways get the same number of iterations or minutes in total. With several lengths, each run is
judged at every one and then continued. OUT receives the sites, the runs, the samples, and a picture
for each run with a row of samples for each class.
"""

import argparse
import io
import itertools
import json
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
from tools.studies.judge import IMAGES, Judge, closeness

WAYS = ("gossip", "apart", "together")
CLASS_IMAGES_MAX = 600
SUFFIXES = {".png", ".jpg", ".jpeg", ".bmp", ".tif", ".tiff", ".webp"}


class Images(NamedTuple):
    pixels: np.ndarray
    labels: np.ndarray

    def some(self, places: Any) -> "Images":
        return Images(self.pixels[places], self.labels[places])


def files_by_class(source: Path) -> dict[str, list[Any]]:
    """Returns the image files in each folder of `source`, which may be a zip file."""
    paths: list[Any] = sorted(source.glob("*/*"))
    if zipfile.is_zipfile(source):
        archive = zipfile.ZipFile(source)
        paths = [zipfile.Path(archive, name) for name in archive.namelist()]
    classes = defaultdict(list)
    for path in paths:
        if path.suffix.lower() in SUFFIXES:
            classes[path.parent.name].append(path)
    if not classes:
        raise SystemExit(f"{source} has no images; give a folder with a folder for each class")
    return dict(sorted(classes.items()))


def read(source: Path, side: int) -> tuple[Images, Images]:
    """Returns the shuffled images for training, and those for judging."""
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
    raise SystemExit("--sites must be `unlike:N` or `alike:N:M`, within the classes and images")


def as_picture(pixels: np.ndarray) -> Image.Image:
    return Image.fromarray(pixels[0] if len(pixels) == 1 else pixels.transpose(1, 2, 0))


def write_sites(
    training: Images, shards: list[np.ndarray], out: Path, *, has_labels: bool = False
) -> list[Path]:
    folders = [out / f"site{number}" for number in range(len(shards))]
    for folder, shard in zip(folders, shards, strict=True):
        for place in shard:
            inner = folder / f"class{training.labels[place]}" if has_labels else folder
            inner.mkdir(parents=True, exist_ok=True)
            as_picture(training.pixels[place]).save(inner / f"{place}.png")
    return folders


def runs_of(
    way: str, folders: list[Path], out: Path, options: argparse.Namespace, seed: int, stage: int
) -> Iterator[p2pgan.Run]:
    """Trains in one of the `WAYS` up to a `stage`, and yields its run, or each site's run."""
    settings = [{"seed": seed, "engine": {"threads": options.cores}}]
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
        yield p2pgan.train(*group, out=out / str(number), progress=False, **given)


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
    parser.add_argument("--labels", action="store_true", help="for `p2pgan score --utility`")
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
    shards = shards_of(training.labels, options.sites)
    folders = write_sites(training, shards, options.out / "sites", has_labels=options.labels)
    judge, stages = Judge(*judging), range(len(options.iterations or options.minutes))
    held = training.pixels[np.sort(np.concatenate(shards))]
    print("way       seed  iterations  distance  kinds  copies  seconds  Mbit/s", flush=True)
    distances, spent_s = defaultdict(list), defaultdict(float)
    for seed in map(int, options.seeds.split(",")):
        for way, stage in itertools.product(options.ways, stages):
            start_s, place = processor_seconds(), options.out / f"{way}-{seed}"
            runs = [*runs_of(way, folders, place, options, seed, stage)]
            spent_s[place] += processor_seconds() - start_s
            seconds = spent_s[place]
            sizes = [*map(len, shards)] if way == "apart" else [1]
            counts = np.ceil(np.multiply(sizes, IMAGES / sum(sizes))).astype(int).tolist()
            made = torch.cat([run.sample(n) for run, n in zip(runs, counts, strict=True)])
            samples = (made * 127.5 + 127.5).round().byte().numpy()
            samples = np.random.default_rng(0).permutation(samples)[:IMAGES]
            verdict, summary = judge(samples), runs[0].summary
            np.save(place / "samples.npy", samples)
            draw(samples, verdict.labels, judging, place.with_suffix(".png"))
            if stage == stages[-1]:
                distances[way].append(verdict.distance)
            # All sites' bytes over all sites' seconds is the rate of a site that has its own core.
            rate = 8e-6 * summary["traffic"]["bytes_total"] / seconds
            copies = closeness(samples, held, judging.pixels)
            print(
                f"{way:9} {seed:4} {summary['iterations']:11} {verdict.distance:9.0f} "
                f"{verdict.kinds:6} {copies:7.2f} {seconds:8.0f} {rate:7.1f}",
                flush=True,
            )
    medians = ", ".join(f"{way} {statistics.median(each):.0f}" for way, each in distances.items())
    print(f"median distances: {medians}; pictures: {options.out}")


if __name__ == "__main__":
    main()

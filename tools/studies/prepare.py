"""Makes the benchmarks' file of 2,000 images from a public data set.

    python -m tools.studies.prepare cifar10 cifar.npz
    python -m tools.studies.prepare EuroSAT_RGB.zip eurosat.npz
    python -m tools.studies.prepare stage1_train nuclei.npz --masks

Of a set that `p2pgan data download` has fetched, the first training images are taken as they are.

Any other source is a zip file or a folder, with a folder of images for each class. Only the names
of the classes and files decide which images are taken, so everyone gets the same ones in the same
order. The printed checksum does not depend on how the files were packed or are decoded.

With `--masks`, all images of the source are read with their masks as a run would read them, and are
ordered by their pixels. Such a file is for `masks.py`.
"""

import argparse
import hashlib
import io
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from PIL import Image

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import with_settings
from p2pgan.data import datasets
from p2pgan.errors import DataError, P2PGanError
from p2pgan.gan.models import model
from p2pgan.images.loading import own_images
from p2pgan.paths import data_dir
from tools.defaults import best_settings
from tools.studies.gossip import JUDGING, files_by_class

COUNT, SIDE = 800 + JUDGING, 64
DOWNLOADED = ("mnist", "cifar10")


class Selection(NamedTuple):
    images: np.ndarray
    """Their shape is `(N, H, W, C)`."""
    classes: list[str]
    """The name of each image's class."""
    checksum: str


def name_of(file: Any) -> str:
    return f"{file.parent.name}/{file.name}"


def selected(source: Path, count: int) -> list[Any]:
    """Returns the first files in the order of their names' hashes, which shuffles the classes."""
    files = [file for some in files_by_class(source).values() for file in some]
    if len(files) < count:
        raise SystemExit(f"{source} has {len(files)} images; give a set with at least {count}")
    by_hash = {hashlib.sha256(name_of(file).encode()).digest(): file for file in files}
    if len(by_hash) < len(files):
        raise SystemExit(f"{source} repeats file names in a class; unpack it and give one part")
    return [by_hash[key] for key in sorted(by_hash)[:count]]


def pixels_of(file: Any) -> np.ndarray:
    try:
        image = Image.open(io.BytesIO(file.read_bytes()))
        image.load()
    except OSError:
        raise SystemExit(f"{file} cannot be read; give a set of gray or RGB images") from None
    if image.mode.startswith(("I", "F")):
        raise SystemExit(f"{file} has more than 8 bits a channel; convert the images first")
    return np.asarray(image.convert("RGB").resize((SIDE, SIDE), Image.Resampling.LANCZOS))


def from_files(source: Path, count: int) -> Selection:
    files, checksum = selected(source, count), hashlib.sha256()
    for file in files:
        checksum.update(name_of(file).encode() + file.read_bytes())
    images = np.stack([pixels_of(file) for file in files])
    return Selection(images, [file.parent.name for file in files], checksum.hexdigest())


def from_download(name: str, count: int) -> Selection:
    try:
        data = datasets.load(name, data_dir())
    except DataError as error:
        raise SystemExit(str(error)) from None
    images, labels = data.images[:count], data.labels[:count].astype(np.uint8)
    checksum = hashlib.sha256(images.tobytes() + labels.tobytes())
    return Selection(images.transpose(0, 2, 3, 1), [*map(str, labels)], checksum.hexdigest())


def check_target(out: Path) -> None:
    if out.suffix != ".npz" or out.exists() or any(map(Path.is_file, out.parents)):
        raise SystemExit(f"cannot write {out}; name a new file that ends in .npz")


def with_masks(source: Path) -> datasets.Dataset:
    given = {"dataset": f"sites:{source}|", "masks": True, "size": SIDE, "site.min_patients": 1}
    try:
        config = with_settings(RunConfig(), given)
        config = with_settings(config, best_settings(config, given, "all nodes", Path()))
        return own_images(config, model(config.model).image_shape, print).dataset
    except P2PGanError as error:
        raise SystemExit(str(error)) from None


def prepare_masks(source: Path, out: Path) -> str:
    """Writes `images` and `masks` to `out`, and returns the checksum of their pixels."""
    check_target(out)
    data = with_masks(source)
    images = np.concatenate([data.images, data.test_images]).transpose(0, 2, 3, 1)
    masks = np.concatenate([data.masks, data.test_masks])
    order = np.argsort([hashlib.sha256(one.tobytes()).hexdigest() for one in images])
    images, masks = images[order], masks[order]
    out.parent.mkdir(parents=True, exist_ok=True)
    np.savez(out, images=images[..., 0] if images.shape[3] == 1 else images, masks=masks)
    return hashlib.sha256(images.tobytes() + masks.tobytes()).hexdigest()


def prepare(source: Path, out: Path, count: int = COUNT) -> str:
    """Writes `images`, `labels` and `class_names` to `out`, and returns the checksum."""
    check_target(out)
    if str(source) in DOWNLOADED and not source.exists():
        images, classes, checksum = from_download(str(source), count)
    else:
        images, classes, checksum = from_files(source, count)
    names, labels = np.unique(classes, return_inverse=True)
    is_gray = (images == images[..., :1]).all()
    out.parent.mkdir(parents=True, exist_ok=True)
    np.savez(out, images=images[..., 0] if is_gray else images, labels=labels, class_names=names)
    return checksum


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("source", type=Path)
    parser.add_argument("out", type=Path)
    parser.add_argument("--masks", action="store_true")
    options = parser.parse_args()
    checksum = (prepare_masks if options.masks else prepare)(options.source, options.out)
    print(f"wrote {options.out}; the checksum is {checksum}")


if __name__ == "__main__":
    main()

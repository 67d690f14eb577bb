"""Makes the benchmarks' file of 2,000 images from a public data set.

    python -m tools.studies.prepare cifar10 cifar.npz
    python -m tools.studies.prepare EuroSAT_RGB.zip eurosat.npz

Of a set that `p2pgan data download` has fetched, the first training images are taken as they are.

Any other source is a zip file or a folder, with a folder of images for each class. Only the names
of the classes and files decide which images are taken, so everyone gets the same ones in the same
order. The printed checksum does not depend on how the files were packed or are decoded.
"""

import argparse
import hashlib
import io
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from PIL import Image

from p2pgan.data import datasets
from p2pgan.errors import DataError
from p2pgan.library.paths import data_dir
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


def prepare(source: Path, out: Path, count: int = COUNT) -> str:
    """Writes `images`, `labels` and `class_names` to `out`, and returns the checksum."""
    if out.suffix != ".npz" or out.exists() or any(map(Path.is_file, out.parents)):
        raise SystemExit(f"cannot write {out}; name a new file that ends in .npz")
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
    options = parser.parse_args()
    checksum = prepare(options.source, options.out)
    print(f"{options.out} has {COUNT} images; the checksum of their sources is {checksum}")


if __name__ == "__main__":
    main()

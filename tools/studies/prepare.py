"""Makes the benchmarks' file of 2,000 images from a publisher's archive, such as EuroSAT's.

    python -m tools.studies.prepare EuroSAT_RGB.zip eurosat.npz

The source is a zip file or a folder, with a folder of images for each class. Only the names of the
classes and files decide which images are taken, so everyone gets the same ones in the same order.
The printed checksum is of these files, and does not depend on how they were packed or are decoded.
"""

import argparse
import hashlib
import io
from pathlib import Path
from typing import Any

import numpy as np
from PIL import Image

from tools.studies.gossip import JUDGING, files_by_class

COUNT, SIDE = 800 + JUDGING, 64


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


def prepare(source: Path, out: Path, count: int = COUNT) -> str:
    """Writes `images`, `labels` and `class_names` to `out`, and returns the checksum."""
    if out.suffix != ".npz" or out.exists() or any(map(Path.is_file, out.parents)):
        raise SystemExit(f"cannot write {out}; name a new file that ends in .npz")
    files = selected(source, count)
    names, labels = np.unique([file.parent.name for file in files], return_inverse=True)
    images = np.stack([pixels_of(file) for file in files])
    is_gray = (images == images[..., :1]).all()
    out.parent.mkdir(parents=True, exist_ok=True)
    np.savez(out, images=images[..., 0] if is_gray else images, labels=labels, class_names=names)
    checksum = hashlib.sha256()
    for file in files:
        checksum.update(name_of(file).encode() + file.read_bytes())
    return checksum.hexdigest()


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

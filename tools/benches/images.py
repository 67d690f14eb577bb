"""How long a node waits for a folder of large photos, at the first start and at the next one, and
the memory that this takes.

    python -m tools.benches.images --photos 10000

Writes photos into a folder of its own, of 12 megapixels unless `--width` says otherwise, and
removes them in the end. Each of `--distinct` photos has many names, as if it were as many files, so
that the disk need not hold all. Each start is a process of its own. Memory is the most that the
process held, above what it held before it read the first image; it is read from `/proc`, so this
runs on Linux.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import numpy as np
from PIL import Image


def write_photos(folder: Path, photos: int, distinct: int, width: int) -> int:
    """Writes the photos, three quarters as high as wide; bytes of one."""
    rng = np.random.default_rng(0)
    height = width * 3 // 4
    grain = rng.normal(0, 6, (height, width, 1)).astype(np.int16)
    folder.mkdir()
    for number in range(distinct):
        coarse = rng.integers(0, 255, (60, 80, 3), dtype=np.uint8)
        scene = Image.fromarray(coarse).resize((width, height), Image.Resampling.BICUBIC)
        pixels = np.asarray(scene) + np.roll(grain, number * 97, axis=1)
        first = folder / f"{number:06}.jpg"
        Image.fromarray(pixels.clip(0, 255).astype(np.uint8)).save(first, quality=88)
        for other in range(number + distinct, photos, distinct):
            os.link(first, folder / f"{other:06}.jpg")
    return first.stat().st_size


def start(folder: Path, store: Path, size: int) -> None:
    """One start of a node, as far as its images go; prints what it took."""
    from p2pgan.data.own import ImageSpec, read_own

    before = _peak_bytes()
    begun = time.perf_counter()
    wanted = ImageSpec(shape=(3, size, size))
    data = read_own(folder, wanted, store=store, say=lambda line: print(line, file=sys.stderr))
    took = time.perf_counter() - begun
    fitted = data.dataset.images.nbytes + data.dataset.test_images.nbytes
    cpu = sum(os.times()[:2])
    print(json.dumps([took, cpu, (_peak_bytes() - before) / fitted, fitted]))


def _peak_bytes() -> int:
    """The most memory that this process has held; `getrusage` begins with its parent's."""
    status = Path("/proc/self/status").read_text()
    return int(status.partition("VmHWM:")[2].split()[0]) * 1024


def main() -> None:
    """Reads the options and prints a line for each start."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--photos", type=int, default=10_000)
    parser.add_argument("--distinct", type=int, default=200)
    parser.add_argument("--width", type=int, default=4000)
    parser.add_argument("--size", type=int, default=128)
    parser.add_argument("--start", nargs=2, type=Path, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.start:
        folder, store = options.start
        start(folder, store, options.size)
        return
    with tempfile.TemporaryDirectory(prefix="p2pgan-photos-") as made:
        folder, store = Path(made, "photos"), Path(made, "store")
        size = write_photos(
            folder, options.photos, min(options.distinct, options.photos), options.width
        )
        print(f"{options.photos:,} photos of {size / 1e6:.1f} MB, {os.cpu_count()} cores")
        for name in ("first", "second"):
            command = [sys.executable, "-m", __spec__.name, "--size", str(options.size)]
            command += ["--start", str(folder), str(store)]
            ended = subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True)
            took, cpu, memory, fitted = json.loads(ended.stdout)
            print(
                f"{name} start: {took:.1f} s, {cpu:.1f} s of processor time, "
                f"{memory:.2f} times the {fitted / 1e6:.0f} MB of fitted images"
            )


if __name__ == "__main__":
    main()

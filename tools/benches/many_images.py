"""Measures the memory that `p2pgan train` cannot give back, with few and with many images.

    python tools/benches/many_images.py 20000 200000

It needs Linux, and 16 KB of disk for each image, three times over.
"""

import os
import re
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import numpy as np


def peak_mb(count: int, folder: Path) -> float:
    """Returns the highest `RssAnon` of a short run on grey images of 128 x 128 pixels."""
    images = np.lib.format.open_memmap(folder / "images.npy", "w+", np.uint8, (count, 128, 128))
    images[:] = np.arange(128, dtype=np.uint8)
    images[:, 0, :16] = np.random.default_rng(0).integers(0, 256, (count, 16))
    del images
    command = [sys.executable, "-m", "p2pgan", "train", "images.npy", "-i", "2", "--out", "run"]
    for setting in ("model=pixel-128-gray", "score.scorer=random", "score.samples=64"):
        command += ["--set", setting]
    peak_kb, environment = 0, os.environ | {"XDG_CACHE_HOME": str(folder)}
    with subprocess.Popen(command, cwd=folder, env=environment, stdout=sys.stderr) as run:
        while run.poll() is None:
            found = re.search(r"RssAnon:\s*(\d+)", Path(f"/proc/{run.pid}/status").read_text())
            peak_kb = max(peak_kb, int(found[1]) if found else 0)
            time.sleep(0.02)
    print(f"exit status {run.returncode}", file=sys.stderr)
    return peak_kb / 1000


if __name__ == "__main__":
    for word in sys.argv[1:]:
        with tempfile.TemporaryDirectory(dir=".") as place:
            print(f"{int(word):,} images: {peak_mb(int(word), Path(place).absolute()):,.0f} MB")

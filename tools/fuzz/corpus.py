"""The stored inputs: valid samples, and every input that has exposed a bug."""

import hashlib
from collections.abc import Sequence
from pathlib import Path
from typing import Final

CORPUS: Final = Path(__file__).parent / "corpus"
"""A folder for each target."""

SAMPLE: Final = "sample-"
BROKE: Final = "broke-"
"""What the names of files begin with."""


def kept(target: str, folder: Path = CORPUS) -> list[bytes]:
    """All inputs of a target, in order of their names."""
    return [path.read_bytes() for path in sorted((folder / target).glob("*-*"))]


def write_samples(target: str, samples: Sequence[bytes], folder: Path = CORPUS) -> None:
    """Replaces a target's samples, and keeps its findings."""
    place = folder / target
    place.mkdir(parents=True, exist_ok=True)
    for former in place.glob(f"{SAMPLE}*"):
        former.unlink()
    for number, data in enumerate(samples):
        (place / f"{SAMPLE}{number:02d}").write_bytes(data)


def keep(target: str, data: bytes, folder: Path = CORPUS) -> Path:
    """Stores a finding, and returns its path."""
    path = folder / target / f"{BROKE}{hashlib.sha256(data).hexdigest()[:8]}"
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(data)
    return path

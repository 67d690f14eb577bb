"""What `p2pgan sample` and `Run.sample` share: whose generators are taken, and animations."""

import io
import math
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import numpy as np

from p2pgan.config.training import SAMPLES_MAX
from p2pgan.config.values import check
from p2pgan.data.picture import gif
from p2pgan.errors import ConfigError, RecordError
from p2pgan.files import write_atomic
from p2pgan.gan.sampler import Sampler
from p2pgan.inspect.pictures import tiles
from p2pgan.inspect.text import count_text, printable
from p2pgan.library.paths import check_free
from p2pgan.pixels import Floats
from p2pgan.run.best import ensemble, taken
from p2pgan.run.saved import Run

ANIMATED: Final = 16
"""Images in a frame, usually: a GIF of some megabytes."""
LATENTS: Final = 4
"""Latents that an animation passes through by default."""
FRAMES: Final = 20
"""Frames between two latents: a second."""
FRAME_MS: Final = 50

ANIMATED_PIXELS_MAX: Final = 250_000_000
"""Pixels in all frames; the GIF writer holds a byte for each."""


@dataclass(frozen=True)
class Choice:
    """The nodes whose generators are taken."""

    nodes: list[str]
    text: str
    """Their description for a reader."""


def choose(run: Run, node: str | None, *, everybody: bool) -> Choice:
    """The named node, the ensemble of all, or else the node with the best score.

    Raises:
        ConfigError: if both are asked for.
        RecordError, CheckpointError: as `taken` and `ensemble`.
    """
    if everybody and node is not None:
        raise ConfigError(expected="one node or everybody", got="both", at="--everybody")
    if node is None and not everybody:
        best = taken(run, None)
        return Choice([best.node], str(best))
    nodes = ensemble(run) if node is None else [node]
    text = f"{len(nodes)} nodes together" if nodes[1:] else f"node {printable(nodes[0])}"
    return Choice(nodes, f"{text}, best checkpoint" if run.kept == "best" else text)


def check_count(name: str, count: object, least: int = 1) -> None:
    """Refuses what is no whole number of at least `least`."""
    check(type(count) is int and count >= least, name, f"a whole number of at least {least}", count)


def check_file(out: Path, suffix: str, at: str, *, force: bool) -> None:
    """Refuses a file of another kind, one that is there, and one without a folder."""
    check(out.suffix == suffix and not out.is_dir(), at, f"a file named `{suffix}`", out)
    check_free(out, ConfigError, force=force)
    if not out.parent.is_dir():
        raise ConfigError(expected="an existing folder", got="none", at=str(out.parent))


def interpolation(
    sampler: Sampler, count: int, latents: int, frames: int, label: int | None
) -> Iterator[Floats]:
    """As `Sampler.interpolation`.

    Raises:
        ConfigError: at once, for sizes that make no animation, or too large a one.
    """
    check_count("count", count)
    check_count("latents", latents, 2)
    check_count("frames", frames)
    most = min(SAMPLES_MAX, ANIMATED_PIXELS_MAX // math.prod(sampler.model.image_shape[1:]))
    if count * latents * frames > most:
        raise ConfigError(
            expected=f"at most {most:,} images in all frames together",
            got=f"{latents * frames:,} frames of {count_text(count, 'image')}",
            at="--count",
            hint="take fewer images, latents or frames",
        )
    return sampler.interpolation(count, latents, frames, label)


def write_gif(frames: Iterable[Floats], out: Path) -> None:
    """Writes frames `(K, C, H, W)` as near-square grids, in an endless loop."""
    grids = (tiles(images, math.ceil(math.sqrt(len(images)))) for images in frames)
    levels = (np.rint(255 * grid).astype(np.uint8) for grid in grids)
    write_atomic(out, gif(levels, FRAME_MS), RecordError)


def write_array(images: Floats, out: Path) -> None:
    """Writes a `.npy` file."""
    data = io.BytesIO()
    np.save(data, images)
    write_atomic(out, data.getvalue(), RecordError)

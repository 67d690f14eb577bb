"""Using saved generators: choosing nodes and classes, animations, and exports."""

import io
import math
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import numpy as np
import torch

from p2pgan.config.training import SAMPLES_MAX
from p2pgan.config.values import check
from p2pgan.data.sheets import gif
from p2pgan.errors import ConfigError, DataError, RecordError, unknown_name
from p2pgan.files import write_atomic
from p2pgan.gan.exports import KINDS, endings
from p2pgan.gan.sampler import Sampler, lacks_text, unknown_classes
from p2pgan.gan.scoring.quality import Copies
from p2pgan.inspect.pictures import tiles
from p2pgan.library.paths import check_free, data_dir
from p2pgan.pixels import Floats
from p2pgan.run.images import Say
from p2pgan.run.results.best_node import ensemble, taken
from p2pgan.run.results.evaluation import memorisation
from p2pgan.run.results.export import export, training_images
from p2pgan.run.results.saved import Run
from p2pgan.text.wording import count_text, printable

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
    run.check_generates()
    if everybody and node is not None:
        raise ConfigError(expected="one node or everybody", got="both", at="--everybody")
    if node is None and not everybody:
        best = taken(run, None)
        return Choice([best.node], str(best))
    nodes = ensemble(run) if node is None else [node]
    text = f"{len(nodes)} nodes together" if nodes[1:] else f"node {printable(nodes[0])}"
    return Choice(nodes, text if run.kept == "last" else f"{text}, {run.kept} checkpoint")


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


COPIES_WARNING: Final = (
    "warning: the generator makes training images again; its recipients can see them"
)


def check_conditional(run: Run, at: str) -> None:
    """Refuses a run whose generators cannot be asked for a class."""
    run.check_generates()
    if not run.class_names:
        raise ConfigError(
            expected="a run whose generators know classes",
            got="an unconditional one, whose images have no labels",
            at=at,
            hint="train on images with classes, with `--set train.conditional=true`",
        )


def label_of(run: Run, name: str) -> int:
    """The place of a class among those of a run.

    Raises:
        ConfigError: if its generators know none of that name.
    """
    check_conditional(run, "--class")
    if name not in run.class_names:
        raise unknown_name(ConfigError, "a class of the run", name, run.class_names, "--class")
    return run.class_names.index(name)


def check_export(out: Path, *, is_own: bool, force: bool) -> None:
    """Refuses an unknown format, and files that are there; `is_own`: of a user's modules."""
    if out.suffix not in KINDS:
        got = out.suffix or out.name
        raise unknown_name(ConfigError, "a file that ends in", got, KINDS, "--out")
    for ending in endings(out.suffix, is_own=is_own):
        check_free(out.with_suffix(ending), ConfigError, force=force)


def write_export(run: Run, node: str | None, out: Path, data: Path | None, say: Say) -> str:
    """Writes a generator; the lines of Python that load it.

    Args:
        run: the saved run.
        node: `None`: the one with the best score.
        out: the file, whose ending names the format.
        data: the node's own images; `None`: as in the run.
        say: told what was written, and whether it makes training images again.
    """
    chosen = taken(run, node)
    copies = None if run.is_single else _compared(run, chosen.node, data, say)
    if lacking := unknown_classes(run.model, run.checkpoint(chosen.node).generator):
        say(f"{lacks_text(run.class_names, lacking)}; asked for them, the export is wrong")
    exported = export(run, chosen, out, copies)
    for ending, content in exported.files.items():
        write_atomic(out.with_suffix(ending), content, RecordError)
    written = ", ".join(str(out.with_suffix(ending)) for ending in exported.files)
    say(f"{'network' if run.is_single else 'generator'} of {chosen}: {written}")
    return exported.usage


def _compared(run: Run, node: str, data: Path | None, say: Say) -> Copies | None:
    """Copies of training images among generated ones; `None` without training images."""
    sampler = run.sampler([node], run.config.seed)
    try:
        images = training_images(run, node, data, data_dir(), say)
    except DataError as error:
        if data is not None:
            raise
        say(f"not compared with training images: {error}")
        return None
    found = memorisation(sampler, images, None, torch.device("cpu")).copies
    say(
        f"compared with {found.training:,} training images: {found.near} of {found.images} "
        "generated ones lie nearer to one than 99 % of test images do"
    )
    if found.are_many:
        say(COPIES_WARNING)
    return found

"""Using saved generators: choosing nodes and classes, animations, and files of arrays."""

import io
import math
from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import numpy as np

from p2pgan.config.image_form import sample_size
from p2pgan.config.sites import node_of
from p2pgan.config.training import SAMPLES_MAX
from p2pgan.config.values import check
from p2pgan.data.sheets import gif
from p2pgan.errors import ConfigError, RecordError, unknown_name
from p2pgan.files import write_atomic
from p2pgan.gan.sampler import Sampler, Shares, array_values, pairs
from p2pgan.mixing.algorithms import algorithm
from p2pgan.paths import check_free
from p2pgan.pixels import Floats, to_uint8
from p2pgan.plan.slots import size_table_of
from p2pgan.record.problems import warnings_of
from p2pgan.record.rundir import withdrawn
from p2pgan.results.best_node import ensemble, taken
from p2pgan.results.export import marked
from p2pgan.results.finished import stored_outcome
from p2pgan.results.gaps import gaps_of
from p2pgan.results.saved import Run
from p2pgan.stored.results import overlay_tells_slots
from p2pgan.text.escaping import printable
from p2pgan.text.notes import Say
from p2pgan.text.wording import count_text
from p2pgan.types import COORDINATOR
from p2pgan.user_code import is_own
from p2pgan.views.pictures import image_grid, tiles
from p2pgan.views.site_names import site_names

ANIMATED: Final = 16
"""Default number of images in a frame, which gives a GIF of a few megabytes."""
LATENTS: Final = 4
"""Latents that an animation passes through by default."""
FRAMES: Final = 20
"""Default number of frames between two latents, which is one second."""
FRAME_MS: Final = 50

ANIMATED_PIXELS_MAX: Final = 250_000_000
"""Maximum number of pixels in all frames together. The GIF writer holds a byte for each."""


@dataclass(frozen=True)
class Choice:
    """The nodes whose generators are used."""

    nodes: list[str]
    text: str
    """A description of the nodes, for messages."""


def choose(run: Run, node: str | None, *, everybody: bool) -> Choice:
    """Selects the generators to use: that of `node`, all (`everybody`), or else the best scored.

    `run.say` is warned of what they have not learned.

    Raises:
        ConfigError: if both `node` and `everybody` are given.
        RecordError, CheckpointError: if the run has no usable saved generator.
    """
    run.check_generates()
    if everybody and node is not None:
        raise ConfigError(message="choose either one node or all nodes, not both", at="--everybody")
    if node is None and not everybody:
        best = taken(run, None)
        warn_if_unfinished(run, [best.node], run.say)
        return Choice([best.node], str(best))
    names = site_names(run.directory)
    nodes = ensemble(run) if node is None else [node_of(names, node)]
    warn_if_unfinished(run, nodes, run.say)
    first = printable(names.get(nodes[0], f"node {nodes[0]}"))
    text = f"{len(nodes)} nodes together" if nodes[1:] else first
    return Choice(nodes, text if run.kept == "last" else f"{text}, {run.kept} checkpoint")


def check_count(name: str, count: object, least: int = 1) -> None:
    """Raises `ConfigError` unless `count` is an integer of at least `least`."""
    check(type(count) is int and count >= least, name, f"a whole number of at least {least}", count)


def check_file(out: Path, suffix: str, at: str, *, force: bool) -> None:
    """Rejects an output path that has the wrong suffix, exists already, or has no folder."""
    check(
        out.suffix == suffix and not out.is_dir(), at, f"a file name that ends in `{suffix}`", out
    )
    check_free(out, ConfigError, force=force)
    if not out.parent.is_dir():
        raise ConfigError(
            message="the output folder does not exist", hint="create it first", at=str(out.parent)
        )


def interpolation(
    sampler: Sampler, count: int, latents: int, frames: int, label: int | None
) -> Iterator[Floats]:
    """Returns the frames of an animation that interpolates between random latents.

    Each frame has `count` images, of the class `label` if it is given. The animation passes through
    `latents` points, with `frames` frames from one to the next.

    Raises:
        ConfigError: before any frame is made, if a size is too small or the total too large.
    """
    if sampler.model.step == "own":
        message = "a `Task` draws its own noise, so there are no latents to interpolate"
        raise ConfigError(message=message, at=sampler.model.place, hint="use `sample` instead")
    check_count("count", count)
    check_count("latents", latents, 2)
    check_count("frames", frames)
    pixels = math.prod(sample_size(sampler.model.image_shape, sampler.aspect))
    most = min(SAMPLES_MAX, ANIMATED_PIXELS_MAX // pixels)
    if count * latents * frames > most:
        raise ConfigError(
            expected=f"at most {most:,} images in all frames together",
            got=f"{latents * frames:,} frames of {count_text(count, 'image')}",
            at="--count",
            hint="use fewer images per frame, fewer latents or fewer frames",
        )
    return sampler.interpolation(count, latents, frames, label)


def write_gif(frames: Iterable[Floats], out: Path) -> None:
    """Writes a looping GIF to `out`. Each frame's images `(K, C, H, W)` are tiled into a grid."""
    grids = (tiles(images, math.ceil(math.sqrt(len(images)))) for images in frames)
    levels = (np.rint(255 * grid).astype(np.uint8) for grid in grids)
    write_atomic(out, marked(gif(levels, FRAME_MS)), RecordError)


def write_grid(images_KCHW: Floats, out: Path) -> None:
    """Writes a `.png` file with the images in a grid."""
    image_grid(images_KCHW, out)
    write_atomic(out, marked(out.read_bytes()), RecordError)


def write_array(images: Floats, out: Path) -> None:
    """Writes a `.npy` file."""
    data = io.BytesIO()
    np.save(data, images)
    write_atomic(out, marked(data.getvalue()), RecordError)


def write_arrays(run: Run, sampler: Sampler, wanted: Shares, out: Path) -> None:
    """Writes a `.npz` file that `--data` can read: uint8 `images`, and any `masks` and `labels`."""
    values, parts = np.array(array_values(run.config._mask_meaning)), defaultdict(list)
    for label, images_KCHW, masks_KHW in pairs(sampler, wanted):
        pixels_KHWC = to_uint8(images_KCHW).transpose(0, 2, 3, 1)
        parts["images"].append(pixels_KHWC[..., 0] if pixels_KHWC.shape[3] == 1 else pixels_KHWC)
        if masks_KHW is not None:
            parts["masks"].append(values.astype(np.min_scalar_type(values.max()))[masks_KHW])
        if label is not None:
            parts["labels"].append(np.full(len(images_KCHW), sampler.class_names[label]))
    data = io.BytesIO()
    arrays = {name: np.concatenate(some) for name, some in parts.items()}
    np.savez_compressed(data, allow_pickle=False, **arrays)
    write_atomic(out, marked(data.getvalue()), RecordError)


COPIES_WARNING: Final = (
    "warning: the generator reproduces training images, unless its images are merely simple or "
    "repetitive; run `p2pgan audit` before you pass it on, because a holder can see any copies"
)


def check_conditional(run: Run, at: str) -> None:
    """Refuses a run whose generators cannot be asked for a class."""
    run.check_generates()
    if not run.class_names:
        raise ConfigError(
            message="the generator was trained without labels, so it cannot generate a given class",
            at=at,
            hint="train a new run on images with classes, with `--set train.conditional=true`",
        )


def label_of(run: Run, name: str) -> int:
    """Returns the index of a class among the run's classes.

    Raises:
        ConfigError: if the run has no class of that name.
    """
    check_conditional(run, "--class")
    if name not in run.class_names:
        raise unknown_name(ConfigError, "a class of the run", name, run.class_names, "--class")
    return run.class_names.index(name)


_OF_THE_WEIGHTS: Final = (
    "young",
    "lacks_site",
    "lagging",
    "outdated_site",
    "disagrees",
    "unknown_classes",
)
"""The problems that are read from the networks anew, since a checkpoint may be an earlier one."""


def warn_if_unfinished(run: Run, nodes: list[str], say: Say) -> None:
    """Warns if the run has not succeeded, and of what the generators of `nodes` lack."""
    problems, outcome = [], stored_outcome(run.directory, nodes[0])
    if outcome and outcome.state in ("failed", "incomplete"):
        say(f"warning: the outcome of this generator's run is `{outcome.state}`")
        problems += [one for one in outcome.problems if one.code not in _OF_THE_WEIGHTS]
    if run.config.model and not is_own(run.config.model) and run.model.sites:
        slots = _slots(run)
        for generator_P in (run.checkpoint(node).generator for node in nodes):
            problems += gaps_of(run.config, run.model, generator_P, slots, run.class_names)
    for line in warnings_of(problems):
        say(f"warning: {printable(line)}")


def _slots(run: Run) -> dict[str, int]:
    """Returns the slot of each site that every generator of the run should make, by its name.

    The user's own algorithm may share anything.
    """
    is_known = overlay_tells_slots(run.directory.path) and not is_own(run.config.algorithm)
    if not is_known or run.kept == "personal":
        return {}
    chosen = algorithm(run.config.algorithm)
    gone = {COORDINATOR, *withdrawn(run.directory)}
    nodes = [node for node in run.overlay.nodes if node not in gone]
    table, names = size_table_of(run.config, run.model, run.overlay), site_names(run.directory)
    if not ("G" in chosen.mixed or chosen.is_split):
        return {}
    return {names.get(node, node): table.slot(node) for node in nodes}

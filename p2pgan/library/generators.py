"""Using saved generators: choosing nodes and classes, animations, and exports."""

from pathlib import Path
from typing import Final

import torch

from p2pgan.errors import ConfigError, DataError, RecordError, unknown_name
from p2pgan.files import write_atomic
from p2pgan.gan.exports import KINDS, endings
from p2pgan.gan.scoring.copies import Copies
from p2pgan.library.paths import check_free, data_dir
from p2pgan.run.best import taken
from p2pgan.run.evaluation import memorisation
from p2pgan.run.images import Say
from p2pgan.run.saved import Run
from p2pgan.run.taking_home import export, training_images

COPIES_WARNING: Final = (
    "warning: the generator makes training images again; its recipients can see them"
)


def check_conditional(run: Run, at: str) -> None:
    """Refuses a run whose generators cannot be asked for a class."""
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
    exported = export(run, chosen, out, _compared(run, chosen.node, data, say))
    for ending, content in exported.files.items():
        write_atomic(out.with_suffix(ending), content, RecordError)
    written = ", ".join(str(out.with_suffix(ending)) for ending in exported.files)
    say(f"generator of {chosen}: {written}")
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

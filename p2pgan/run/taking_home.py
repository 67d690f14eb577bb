"""Exports of a run: a generator with its metadata, or a folder of generated images."""

from dataclasses import dataclass
from pathlib import Path
from typing import Any

from p2pgan import __version__
from p2pgan.config.run import RunConfig
from p2pgan.data.datasets import OWN, Dataset, kind_of
from p2pgan.data.private_store import remembered
from p2pgan.errors import DataError
from p2pgan.gan.exports import encode, usage
from p2pgan.gan.plain import plain_generator
from p2pgan.gan.scoring.copies import Copies
from p2pgan.record.rundir import to_json
from p2pgan.run.best import Taken
from p2pgan.run.images import Say, has_own, own_images, shared_images
from p2pgan.run.saved import Run


@dataclass(frozen=True)
class Export:
    """An exported generator, not yet written."""

    files: dict[str, bytes]
    """Contents by file ending."""
    usage: str
    """Three lines of Python that load the file where it lies now."""


def export(run: Run, taken: Taken, out: Path, found: Copies | None) -> Export:
    """A generator in the format of `out`'s ending, with the copies `found`; nothing is written.

    Raises:
        CheckpointError: if the node has no generator, or one that has diverged.
        ConfigError: if a package is missing.
    """
    checkpoint, config = run.checkpoint(taken.node), run.config
    generator = plain_generator(
        run.model, checkpoint.generator, conditional=config.train.conditional
    )
    names = run.class_names
    note = f"all of class {names[0]!r}" if names else ""
    scores = {"fid": taken.fid, "ms": taken.ms, "samples": taken.samples, "scorer": taken.scorer}
    if taken.fid_all is not None:
        scores["fid_all"] = taken.fid_all
    about: dict[str, Any] = {
        "model": run.model.name,
        "run": run.directory.path.resolve().name,
        "node": taken.node,
        "checkpoint": run.kept,
        "iterations": checkpoint.iterations,
        "latent": generator.latent,
        "image_shape": run.model.image_shape,
        "range": [-1, 1],
        "classes": names,
        "scores": None if taken.fid is None else scores,
        "copies": found and {"images": found.images, "near": found.near, "many": found.are_many},
        "usage": usage(generator, Path(out.name), note=note).splitlines(),
        "p2pgan": __version__,
    }
    return Export(encode(generator, out.suffix, to_json(about)), usage(generator, out, note=note))


def training_images(
    run: Run, node: str, path: Path | None, data_dir: Path, say: Say, classes: tuple[str, ...] = ()
) -> Dataset:
    """Images that the run has trained on, as far as this machine has them.

    Args:
        run: the saved run.
        node: whose own images they are, if nodes have such.
        path: where they lie; `None`: where the run or this machine's memory says.
        data_dir: folder of the data sets.
        say: told of a node's own images, for their owner alone.
        classes: names by which a node's own images get their labels, if the run has agreed on none.
    Raises:
        DataError: if they are not here, or cannot be read.
    """
    config, shape = run.config, run.model.image_shape
    place = None if path is None else str(path)
    if place is None and kind_of(config.dataset) == OWN:
        place = remembered(run.directory.path, node)
        if place is None:
            raise DataError(
                expected="the images that the node has trained on",
                got="no word of where they are",
                at="--data",
                hint="such as `--data ./scans`",
            )
    if place is not None:
        own = RunConfig(
            dataset=OWN, data=place, classes=config.classes or classes, site=config.site
        )
        return own_images(own, shape, say).dataset
    if has_own(config):
        return own_images(config, shape, say).dataset
    return shared_images(config, shape, data_dir).dataset

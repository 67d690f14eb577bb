"""Exports of a run: a generator with its metadata, or a folder of generated images."""

import hashlib
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote

import msgspec
import numpy as np
from torch import Tensor

from p2pgan import __version__
from p2pgan.compression.formats import words
from p2pgan.config.run import RunConfig
from p2pgan.config.scorers import worded
from p2pgan.data.datasets import DATASETS, OWN, Dataset, kind_of
from p2pgan.data.images.cache import remembered
from p2pgan.data.sheets import png_sheet
from p2pgan.errors import ConfigError, DataError, RecordError
from p2pgan.files import made_whole
from p2pgan.gan.exports import encode, plain_generator, usage
from p2pgan.gan.modules.task import has
from p2pgan.gan.privacy import Spending, epsilon
from p2pgan.gan.sampler import Sampler, Shares, even_shares, unknown_classes
from p2pgan.gan.scoring.quality import Copies
from p2pgan.record.rundir import records_of, to_json
from p2pgan.record.schema import Scores
from p2pgan.run.images import Say, has_own, own_images, shared_images
from p2pgan.run.privacy_notice import NOT_COVERED
from p2pgan.run.results.best_node import ChosenNode
from p2pgan.run.results.saved import Run

NAME_BYTES_MAX: Final = 200
"""Maximum length of a folder name in bytes; file systems allow 255."""


def shares(names: tuple[str, ...], count: int, label: int | None) -> Shares:
    """Returns how many of `count` images to generate for each class index.

    They are split evenly over the classes in `names`, unless `label` selects one class. Without
    classes, the only key is `None`.
    """
    if label is not None or not names:
        return {label: count}
    return dict(enumerate(even_shares(count, len(names))))


def folder_names(classes: tuple[str, ...]) -> tuple[str, ...]:
    """Returns a folder name for each class.

    A name that is unsafe as a folder name, which a peer may have chosen, is URL-escaped and gets
    `~` and the class's index appended.
    """
    counts = Counter(name.casefold() for name in classes)
    return tuple(
        name
        if counts[name.casefold()] == 1 and _names_folder(name)
        else f"{quote(name, safe=' ', errors='replace')[:100].lstrip(' .')}~{place}"
        for place, name in enumerate(classes)
    )


def _names_folder(name: str) -> bool:
    is_plain = name.isprintable() and not set(name) & set('/\\:*?"<>|') and name.strip(" .") == name
    return is_plain and "~" not in name and 0 < len(name.encode()) <= NAME_BYTES_MAX


def write_folder(sampler: Sampler, wanted: Shares, out: Path, made: Callable[[int], None]) -> None:
    """Writes generated images as PNG files into the folder `out`, with a subfolder per class.

    `wanted` gives the number of images per class, and `made` is called with the size of each
    finished batch. A new folder appears only once it is complete. In a non-empty folder, files of
    the same names are replaced and others are kept.

    Raises:
        CheckpointError: if a generator has diverged.
        RecordError: if a file cannot be written.
    """
    digits = len(str(max(wanted.values()) - 1))
    names = folder_names(sampler.class_names)
    written = Counter[int | None]()
    with _place(out) as folder, ThreadPoolExecutor() as pool:
        for label, part in sampler.labelled(wanted):
            below = folder if label is None else folder / names[label]
            below.mkdir(parents=True, exist_ok=True)
            numbers = range(written[label], written[label] + len(part))
            list(pool.map(_write, (below / f"{number:0{digits}}.png" for number in numbers), part))
            written[label] += len(part)
            made(len(part))


def _write(path: Path, image_CHW: np.ndarray) -> None:
    path.write_bytes(png_sheet(image_CHW[None], 1))


@contextmanager
def _place(out: Path) -> Iterator[Path]:
    """Yields the folder into which to write the files meant for `out`.

    If `out` is missing or empty, that is a temporary folder, which is renamed to `out` on success.
    Otherwise it is `out` itself.
    """
    if not out.exists() or not any(out.iterdir()):
        with made_whole(out, RecordError, outlasts_power_cut=False) as folder:
            yield folder
        return
    try:
        yield out
    except OSError as refusal:
        raise RecordError(
            message=f"cannot write the images: {refusal.strerror or refusal}",
            got=refusal.strerror or str(refusal),
            at=str(out),
        ) from None


@dataclass(frozen=True)
class Export:
    """An exported generator, not yet written."""

    files: dict[str, bytes]
    """Contents by file ending."""
    usage: str
    """Three lines of Python that load the file from its output path."""


def export(run: Run, taken: ChosenNode, out: Path, found: Copies | None) -> Export:
    """Encodes the generator of the node `taken` in the format of `out`'s suffix, in memory.

    `found` says how many generated images nearly copy training images; it goes into the metadata.

    Raises:
        CheckpointError: if the node has no generator, or one that has diverged.
        ConfigError: if a package is missing.
    """
    checkpoint, config = run.checkpoint(taken.node), run.config
    task = getattr(run.model.generator.layers[0], "task", None)
    if task is not None and out.suffix != ".safetensors" and not has(task, "sample"):
        message = "a `Task` without a `sample` method cannot be exported in this format"
        raise ConfigError(message=message, at=str(out), hint="export it as a `.safetensors` file")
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
        "missing_classes": [names[k] for k in unknown_classes(run.model, checkpoint.generator)],
        "scores": None if taken.fid is None else scores,
        "copies": found and {"images": found.images, "near": found.near, "many": found.are_many},
        "usage": usage(generator, Path(out.name), note=note).splitlines(),
        "p2pgan": __version__,
    }
    about |= {"digest": digest_of(checkpoint.generator), "privacy": privacy_of(run), "audit": None}
    with suppress(OSError, msgspec.DecodeError):
        audited = msgspec.json.decode(
            run.file(taken.node).with_name("audit.json").read_bytes(), type=dict
        )
        about["audit"] = audited if audited.get("digest") == about["digest"] else None
    if config.privacy.is_on:  # these were measured on real images, without noise
        about |= {"scores": None, "copies": None}
    if run.study is not None:
        is_result = run.kept == "last" and run.directory.summary.is_file()
        shown = ("name", "iterations", "share", "fid", "confirmed", "is_removed")
        about["study"] = {
            "fingerprint": run.study["fingerprint"],
            "digest": run.study["digest"] if is_result else None,
            "members": [{key: one[key] for key in shown} for one in run.study["members"]],
        }
    if run.is_single:
        about = {key: about[key] for key in about if key not in ("latent", "range", "copies")}
        about |= {"input_shape": about.pop("image_shape"), "classes": config.classes}
        about = worded(about, config.scorer)
    return Export(encode(generator, out.suffix, to_json(about)), usage(generator, out, note=note))


def digest_of(generator_P: Tensor) -> str:
    """Returns the SHA-256 of a generator's flat weights, which identifies it in reports."""
    return hashlib.sha256(words(generator_P)).hexdigest()


def privacy_of(run: Run) -> dict[str, Any] | None:
    """Returns a run's differential-privacy guarantee, or `None` if it was not private.

    It has the largest ε of the nodes in the run directory, δ, the protected unit (image or
    patient), and a list of what is not covered.
    """
    privacy, ledgers = run.config.privacy, run.directory.path.glob("nodes/*/privacy.json")
    if not privacy.is_on:
        return None
    books = [msgspec.json.decode(path.read_bytes(), type=list[Spending]) for path in ledgers]
    spent = [epsilon(book, privacy.delta) for book in books]
    if not spent:
        bodies = (record.body for record in records_of(run.directory))
        spent = [one.epsilon for one in bodies if isinstance(one, Scores) and one.epsilon]
        with suppress(RecordError, KeyError, TypeError):
            spent.append(run.directory.read_summary()["privacy"]["epsilon"])
    not_covered = [*NOT_COVERED, "the images of sites that run elsewhere, which choose their own ε"]
    if run.config.dataset in DATASETS or run.config.revision < 3:
        not_covered.append("anyone who knows the seed of a simulation, which has drawn its noise")
    return {
        "epsilon": max(spent, default=privacy.budget),
        "delta": privacy.delta,
        "unit": "image"
        if not run.config.site._names_groups or run.config.revision < 3
        else "patient",
        "not_covered": not_covered,
    }


def training_images(
    run: Run, node: str, path: Path | None, data_dir: Path, say: Say, classes: tuple[str, ...] = ()
) -> Dataset:
    """Loads the images that the run was trained on, if this machine has them.

    Args:
        run: the saved run.
        node: the node whose images are loaded, if nodes have their own.
        path: the path of the images; `None`: the one recorded by the run or on this machine.
        data_dir: folder of the data sets.
        say: receives notes on a node's own images, for their owner only.
        classes: the class names for a node's own images, if the run has none.
    Raises:
        DataError: if they are not here, or cannot be read.
    """
    config, shape = run.config, run.model.image_shape
    place = None if path is None else str(path)
    if place is None and kind_of(config.dataset) == OWN:
        place = remembered(run.directory.path, node)
        if place is None:
            raise DataError(
                message="the path of the node's training images is not known on this machine",
                at="--data",
                hint="give the path, such as `--data ./scans`",
            )
    if place is not None:
        own = RunConfig(
            dataset=OWN,
            data=place,
            classes=config.classes or classes,
            site=config.site,
            privacy=config.privacy,
            revision=config.revision,
        )
        return own_images(own, shape, say).dataset
    if has_own(config):
        return own_images(config, shape, say).dataset
    return shared_images(config, shape, data_dir).dataset

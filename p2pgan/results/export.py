"""Exports of a run: a generator or a folder of samples, and the mark that identifies them.

`--force` replaces only marked files and those that the user has named. `withdraw` deletes the
marked ones.
"""

import math
import os
import shutil
import zlib
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote

import msgspec
import numpy as np

from p2pgan import __version__, image_product
from p2pgan.config.image_form import COMMON_READING, Meaning, Units, units_of
from p2pgan.config.scorers import worded
from p2pgan.config.toml import value_of
from p2pgan.data.datasets import OWN, is_public
from p2pgan.data.sheets import mask_file, png_sheet
from p2pgan.errors import ConfigError, RecordError
from p2pgan.files import entries_of, made_whole
from p2pgan.gan.checkpoint import Checkpoint
from p2pgan.gan.exports import describes, encode, usage
from p2pgan.gan.modules.model import has
from p2pgan.gan.plain_module import plain_generator
from p2pgan.gan.sampler import Sampler, Shares, array_values, even_shares, pairs, unknown_classes
from p2pgan.guarantee import ELSEWHERE
from p2pgan.plan.fingerprint import digest_of
from p2pgan.plan.inheritance import earlier_iterations, for_other_site
from p2pgan.plan.slots import follow_names
from p2pgan.record.rundir import to_json
from p2pgan.results.best_node import ChosenNode
from p2pgan.results.saved import Run
from p2pgan.results.stored_privacy import audit_of, checks_of, guarantee_here
from p2pgan.seeds import stream
from p2pgan.stored.results import common_guarantee, export_entries, has_slots_from_names
from p2pgan.system.limits import usable_cores
from p2pgan.types import COORDINATOR

_MARK: Final = b"Software\0p2pgan sample"
_PNG_HEAD: Final = 33
"""The bytes of a PNG file's signature and first chunk."""
_CHUNK_HEAD: Final = 8
"""The bytes of a chunk's length and type."""


def marked(content: bytes) -> bytes:
    """Returns a file of samples with their mark, since real images may have the same names."""
    if content.startswith(b"PK"):  # an archive ends with the length of its comment
        return content[:-2] + len(_MARK).to_bytes(2, "little") + _MARK
    if not content.startswith(b"\x89PNG"):
        return content + _MARK  # nothing in a TIFF, GIF or NumPy file refers to these bytes
    text = b"tEXt" + _MARK
    chunk = len(_MARK).to_bytes(4) + text + zlib.crc32(text).to_bytes(4)
    return content[:_PNG_HEAD] + chunk + content[_PNG_HEAD:]


def is_sample(path: Path) -> bool:
    """Returns whether `sample` has written this file into a folder."""
    return path.stem.isdecimal() and path.suffix in (".png", ".tif") and has_samples(path)


def has_samples(path: Path) -> bool:
    """Returns whether `sample` has written this image, grid, animation or array."""
    if path.suffix not in (".png", ".tif", ".gif", ".npy", ".npz"):
        return False
    with suppress(OSError), path.open("rb") as file:
        if path.suffix == ".png":
            file.seek(_PNG_HEAD + _CHUNK_HEAD)
        else:
            file.seek(-len(_MARK), os.SEEK_END)
        return file.read(len(_MARK)) == _MARK
    return False


def is_audit(path: Path) -> bool:
    """Returns whether this is the JSON file of an audit."""
    with suppress(OSError, ValueError):
        return path.suffix == ".json" and describes(path, "verdict")
    return False


NAME_BYTES_MAX: Final = 200
"""Maximum length of a folder name in bytes; file systems allow 255."""


_OF_FILE_MANAGERS: Final = (".DS_Store", "Thumbs.db")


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


def write_folder(
    sampler: Sampler,
    wanted: Shares,
    out: Path,
    made: Callable[[int], None],
    units: Units | None = None,
    mask_labels: tuple[str, ...] | Meaning = (),
) -> None:
    """Writes generated images as PNG files into the folder `out`, with a subfolder per class.

    `wanted` gives the number of images per class, and `made` is called with the size of each
    finished batch. The files appear only once they are complete, and replace all earlier samples.
    With `units`, the files have 16 bits or more.
    With the `mask_labels` of a run, they lie in `images`, and their masks likewise in `masks`.

    Raises:
        CheckpointError: if a generator has diverged.
        RecordError: if a file cannot be written.
    """
    digits = len(str(max(wanted.values()) - 1))
    names = folder_names(sampler.class_names)
    written = Counter[int | None]()
    meaning = mask_labels if isinstance(mask_labels, Meaning) else Meaning(mask_labels)
    with _place(out) as folder, ThreadPoolExecutor(usable_cores()) as pool:

        def paths(kind: str, label: int | None, count: int) -> list[Path]:
            below = folder / kind / ("" if label is None else names[label])
            below.mkdir(parents=True, exist_ok=True)
            numbers = range(written[label], written[label] + count)
            return [below / f"{number:0{digits}}.png" for number in numbers]

        for label, part, masks in pairs(sampler, wanted):
            kind = "images" if meaning.labels else ""
            list(pool.map(partial(_write, units), paths(kind, label, len(part)), part))
            if meaning.labels:
                values = np.array(meaning.written_values())
                values = values.astype(np.min_scalar_type(values.max()))
                list(pool.map(_write_mask, paths("masks", label, len(part)), values[masks]))
            written[label] += len(part)
            made(len(part))


def _write(units: Units | None, path: Path, image_CHW: np.ndarray) -> None:
    if units is None:
        path.write_bytes(marked(png_sheet(image_CHW[None], 1)))
    else:
        suffix, content = image_product.encoded(image_product.in_units(image_CHW, units))
        path.with_suffix(suffix).write_bytes(marked(content))


def _write_mask(path: Path, mask: np.ndarray) -> None:
    suffix, content = mask_file(mask)
    path.with_suffix(suffix).write_bytes(marked(content))


def check_folder(out: Path, *, force: bool) -> list[Path]:
    """Returns the entries of the folder `out`, which new samples would replace.

    Raises:
        ConfigError: if there are any without `force`, or if one of them is no earlier sample.
    """
    if out.exists() and not out.is_dir():
        raise ConfigError(message="`--out` should be a folder, but is a file", at=str(out))
    entries = entries_of(out) if out.is_dir() else []
    if other := next(_other_files(entries), None):
        raise ConfigError(
            message=f"the folder is not empty, and `{other.relative_to(out)}` is no earlier sample",
            at=str(out),
            hint="choose another `--out`, or empty the folder; `--force` replaces only samples",
        )
    if entries and not force:
        hint = "choose another `--out`, or add `--force` to replace all samples in it"
        raise ConfigError(message="the folder is not empty", at=str(out), hint=hint)
    return entries


def _other_files(entries: list[Path]) -> Iterator[Path]:
    for path in entries:
        if path.is_dir() and not path.is_symlink():
            yield from _other_files(entries_of(path))
        elif not (is_sample(path) or path.name in _OF_FILE_MANAGERS):
            yield path


@contextmanager
def _place(out: Path) -> Iterator[Path]:
    """Yields a temporary folder, whose files take the place of all in `out` on success."""
    with made_whole(out, RecordError, outlasts_power_cut=False) as folder:
        yield folder
        for path in check_folder(out, force=True):
            if path.is_dir():
                shutil.rmtree(path)
            else:
                path.unlink()


@dataclass(frozen=True)
class Export:
    """An exported generator, not yet written."""

    files: dict[str, bytes]
    """Contents by file ending."""
    usage: str
    """Three lines of Python that load the file from its output path."""


def export(run: Run, taken: ChosenNode, out: Path, found: dict[str, Any] | None) -> Export:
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
    vector_P = checkpoint.generator.clone()
    follows_names = _slots_follow_names(run)
    rng = stream(0, digest_of(vector_P), "audit")  # only the weights determine the new slots
    has_secret_slots = follows_names and run.model.family.hide_slots(vector_P, rng)
    run.model.family.anonymize(vector_P, digest_of)
    generator = plain_generator(
        run.model,
        vector_P,
        conditional=config.train.conditional,
        aspect=config.site.aspect,
        mask_values=array_values(config._mask_meaning),
    )
    # A folder that was left out as too small may be named after a patient.
    unknown, label = unknown_classes(run.model, checkpoint.generator), generator.first_label
    names = [f"not learned ({k})" if k in unknown else one for k, one in enumerate(run.class_names)]
    note = f"all of class {names[label]!r}" if names else ""
    scores = {"fid": taken.fid, "ms": taken.ms, "samples": taken.samples, "scorer": taken.scorer}
    if taken.fid_all is not None:
        scores["fid_all"] = taken.fid_all
    about: dict[str, Any] = {
        "model": run.model.name,
        "run": run.directory.path.resolve().name,
        "node": taken.node,
        "checkpoint": run.kept,
        "iterations": _all_iterations(run, checkpoint),
        "latent": generator.latent,
        "image_shape": run.model.image_shape,
        "range": [-1, 1],
        "classes": names,
        "missing_classes": [names[k] for k in unknown],
        "scores": None if taken.fid is None or taken.lacks_tests else scores,
        "copies": found,
        "usage": usage(generator, Path(out.name), label, note).splitlines(),
        "p2pgan": __version__,
    }
    if generator.size:
        about["image_shape"] = (run.model.image_shape[0], *generator.size)
    if labels := config.mask_labels:
        background, *values = array_values(config._mask_meaning)
        about["mask_labels"] = dict(zip(labels, values, strict=True))
        about |= {"mask_background": background} if background else {}
    if units := units_of(config.site.units):
        about["source_range"] = [units.black, units.white]
    about |= {"digest": digest_of(checkpoint.generator), "privacy": privacy_of(run)}
    about |= {"audit": audit_of(run, taken.node), "checks": checks_of(run, taken.node)}
    if not is_public(config):
        about["preparation"] = _preparation(run)
    # Scores and copies are measured on real images, without noise.
    if config.privacy.is_on or about["privacy"]:
        about |= {"scores": None, "copies": None}
    if not is_public(config):  # a run's folder is often named after a site or its images
        about["run"] = None
    if _has_named_nodes(run):
        about |= {"run": None, "node": None}
    is_result = run.kept == "last" and run.directory.summary.is_file()
    about |= export_entries(run.directory.path, has_digest=is_result and not follows_names)
    if follows_names:  # a digest of the stored generator would confirm a guess of its slots
        about |= {"digest": None, "audit": about["audit"] and about["audit"] | {"digest": None}}
        if not has_secret_slots:
            about["slots_follow_names"] = True
            run.say("warning: whoever knows a site's name can find its part of this generator")
    if run.is_single:
        about = {
            key: about[key] for key in about if key not in ("latent", "range", "copies", "checks")
        }
        about |= {"input_shape": about.pop("image_shape"), "classes": config.classes}
        if task is not None:  # its batches may have any form
            del about["input_shape"]
        about = worded(about, config.scorer)
    return Export(encode(generator, out.suffix, to_json(about)), usage(generator, out, label, note))


def _preparation(run: Run) -> dict[str, Any]:
    """Returns the settings with which `p2pgan data check` prepares real images as the run did."""
    channels, side, _ = run.model.image_shape
    settings = for_other_site({key: value_of(run.config, key) for key in COMMON_READING})
    given = {key: value for key, value in settings.items() if value is not None}
    return {"size": side, "site.color": "color" if channels > 1 else "gray", **given}


def _all_iterations(run: Run, checkpoint: Checkpoint) -> int:
    """Returns for how long a generator has trained, with the runs that it has started from."""
    if math.isfinite(age := run.model.family.youngest(checkpoint.generator)[1]):
        return max(checkpoint.iterations, round(age))
    return checkpoint.iterations + earlier_iterations(run.directory, run.config)


def _has_named_nodes(run: Run) -> bool:
    nodes = {*run.overlay.nodes, *run.saved_nodes} - {COORDINATOR}
    return not all(node.isdecimal() for node in nodes)


def _slots_follow_names(run: Run) -> bool:
    """Whether the generator keeps each site's part in a slot that was hashed from its name."""
    if not run.model.sites:
        return False
    if (are_from_names := has_slots_from_names(run.directory.path)) is not None:
        return are_from_names
    return follow_names(run.overlay, {*run.overlay.nodes, *run.saved_nodes})


def privacy_of(run: Run) -> dict[str, Any] | None:
    """Returns the differential-privacy guarantee of a run's generator, or `None` if it has none.

    It is the weakest guarantee of the run's sites, with ε, δ, the protected unit (image, file or
    patient), and a list of what is not covered.
    """
    guarantee, directory = guarantee_here(run), run.directory
    is_networked = any(log != directory.events for log in directory.event_files())
    if guarantee and (is_networked or run.config.dataset == OWN):
        guarantee = common_guarantee(directory.path, guarantee, guarantee.limited(ELSEWHERE))
    if guarantee is None:
        return None
    return msgspec.structs.asdict(guarantee) | {"not_covered": [*guarantee.not_covered]}

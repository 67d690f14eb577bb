"""Erases sites from the checkpoints of a run directory, and deletes the pictures that show them."""

from collections.abc import Collection
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from p2pgan.errors import CheckpointError, RecordError
from p2pgan.files import remove_parts
from p2pgan.gan.checkpoint import Checkpoint, load, save
from p2pgan.gan.exports import is_export
from p2pgan.gan.model import Model
from p2pgan.record.rundir import RunDirectory
from p2pgan.results.outputs import has_samples, is_audit
from p2pgan.stored.results import OTHER_WEIGHTS

_PICTURES: Final = (
    *("nodes/*/samples/*.png", "pictures/samples*"),
    *("preview.png", "real-and-generated.png", "report.html", "contact-sheet.png"),
)

_WEIGHTS: Final = ("state.zip", "start.safetensors", "nodes/*/*.tape", *OTHER_WEIGHTS)
"""Other files that hold whole generators, and only serve to resume or to replay the training."""


@dataclass(frozen=True, kw_only=True)
class Erasure:
    """The erasing of some sites from one run directory, whose writers have stopped.

    Each file is replaced or deleted in one step, and a second call finishes an interrupted one.
    """

    directory: RunDirectory
    model: Model
    slots: Collection[int]
    nodes: Collection[str] = ()
    """The nodes whose checkpoints are deleted, since only the erased sites need them."""

    def checkpoints(self) -> list[Path]:
        found = self.directory.path.glob("nodes/*/[!.]*.safetensors")
        return sorted(path for path in found if not is_export(path))

    def outputs(self) -> list[Path]:
        """Returns the exports, the samples and the pages of audits that lie in the directory."""
        files = sorted(self.directory.path.rglob("*"))
        pages = (path.with_suffix(".html") for path in files if is_audit(path))
        return [
            *(path for path in files if has_samples(path) or is_export(path)),
            *filter(Path.is_file, pages),
        ]

    def pictures(self) -> list[Path]:
        return sorted(path for one in _PICTURES for path in self.directory.path.glob(one))

    def held_slots(self, path: Path) -> set[int]:
        """Returns the slots whose images a checkpoint makes; none if it cannot be read."""
        try:
            return self.model.family.slots_with_images(load(path, self.model).generator)
        except CheckpointError:
            return set()

    def carry_out(self) -> None:
        """Erases the sites. A damaged checkpoint may still hold them, so it is deleted.

        Raises:
            P2PGanError: if a file cannot be replaced or deleted.
        """
        doomed = [path for one in _WEIGHTS for path in self.directory.path.glob(one)]
        doomed += [*self.pictures(), *self.outputs()]
        for folder in (self.directory.path, *self.directory.path.glob("nodes/*")):
            remove_parts(folder)
        for path in self.checkpoints():
            if path.parent.name in self.nodes:
                doomed.append(path)
                continue
            try:
                checkpoint = load(path, self.model)
            except CheckpointError:
                doomed.append(path)
                continue
            if (erased := self._erased(checkpoint)) is None:
                doomed.append(path)
            else:
                save(path, erased, self.model)
        for path in doomed:
            try:
                path.unlink(missing_ok=True)
            except OSError as error:
                message = f"cannot delete this file: {error.strerror}"
                raise RecordError(message=message, at=str(path)) from None

    def _erased(self, checkpoint: Checkpoint) -> Checkpoint | None:
        """Returns a checkpoint without the sites, or `None` if it has made only their images."""
        vectors = {net: vector.clone() for net, vector in checkpoint.vectors.items()}
        ema = None if checkpoint.ema is None else checkpoint.ema.clone()
        slots = tuple(sorted({*checkpoint.withdrawn_slots, *self.slots}))
        erased = replace(checkpoint, vectors=vectors, ema=ema, withdrawn_slots=slots)
        erased = replace(erased, kept={}, state=b"")
        if "G" not in vectors:
            return erased
        for slot in self.slots:
            for generator_V in (vectors["G"], erased.generator):
                self.model.family.erase_site(generator_V, slot)
        return erased if self.model.family.slots_with_images(erased.generator) else None

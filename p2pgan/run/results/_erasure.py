"""Erases sites from the checkpoints of a run directory, and deletes the pictures that show them."""

from collections.abc import Collection
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from p2pgan.errors import CheckpointError, RecordError
from p2pgan.files import remove_parts
from p2pgan.gan.checkpoint import Checkpoint, load, save
from p2pgan.gan.model import Model
from p2pgan.record.rundir import RunDirectory

_PICTURES: Final = (
    *("nodes/*/samples/*.png", "pictures/samples*"),
    *("preview.png", "real-and-generated.png", "report.html"),
)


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
    keeps_state: bool = False
    """Whether the state for resuming stays. In a study, it holds no other site's part or row of
    the site table. In other runs, it holds copies of the whole generator."""

    def checkpoints(self) -> list[Path]:
        return sorted(self.directory.path.glob("nodes/*/[!.]*.safetensors"))

    def pictures(self) -> list[Path]:
        return sorted(path for one in _PICTURES for path in self.directory.path.glob(one))

    def held_slots(self, path: Path) -> set[int]:
        """Returns the slots whose images a checkpoint makes; none if it cannot be read."""
        try:
            return self.model.family.slots_with_images(load(path, self.model).generator)
        except CheckpointError:
            return set()

    def carry_out(self) -> list[str]:
        """Erases the sites, and returns a warning for each checkpoint that is unreadable.

        Raises:
            P2PGanError: if a file cannot be replaced or deleted.
        """
        warnings, doomed = [], self.pictures()
        if not self.keeps_state:
            doomed.append(self.directory.state)
        for folder in (self.directory.path, *self.directory.path.glob("nodes/*")):
            remove_parts(folder)
        for path in self.checkpoints():
            if path.parent.name in self.nodes:
                doomed.append(path)
                continue
            try:
                checkpoint = load(path, self.model)
            except CheckpointError:
                warnings.append(f"warning: cannot read {path}, so it stays as it is; delete it")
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
        return warnings

    def _erased(self, checkpoint: Checkpoint) -> Checkpoint | None:
        """Returns a checkpoint without the sites, or `None` if it has made only their images."""
        vectors = {net: vector.clone() for net, vector in checkpoint.vectors.items()}
        ema = None if checkpoint.ema is None else checkpoint.ema.clone()
        slots = tuple(sorted({*checkpoint.withdrawn_slots, *self.slots}))
        erased = replace(checkpoint, vectors=vectors, ema=ema, withdrawn_slots=slots)
        if not self.keeps_state:
            erased = replace(erased, kept={}, state=b"")
        if "G" not in vectors:
            return erased
        for slot in self.slots:
            for generator_V in (vectors["G"], erased.generator):
                self.model.family.erase_site(generator_V, slot)
        return erased if self.model.family.slots_with_images(erased.generator) else None

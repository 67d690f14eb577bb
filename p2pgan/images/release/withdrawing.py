"""Withdraws a site from a run's result, and words what that erases and what it cannot."""

from collections.abc import Collection, Iterator
from contextlib import ExitStack
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from p2pgan.config.model_kind import model_kind
from p2pgan.config.sites import node_of
from p2pgan.daemon.directory import node_lock
from p2pgan.errors import CheckpointError, ConfigError, RecordError, unknown_name
from p2pgan.files import remove_parts
from p2pgan.gan.checkpoint import Checkpoint, load, save
from p2pgan.gan.exports import is_export
from p2pgan.gan.model import Model
from p2pgan.mixing.algorithms import algorithm
from p2pgan.overlay import files as overlay_files
from p2pgan.overlay.group_file import history_of
from p2pgan.plan.findings import forget_images
from p2pgan.plan.slots import size_table_of
from p2pgan.plan.splits import forget_split, training_digests
from p2pgan.record.rundir import RunDirectory, earlier_runs, note_withdrawal, withdrawn
from p2pgan.record.writer import exclusive
from p2pgan.results.export import has_samples, is_audit
from p2pgan.results.saved import Run
from p2pgan.stored.results import OTHER_WEIGHTS, recorded_part
from p2pgan.text.escaping import printable
from p2pgan.text.wording import count_text
from p2pgan.types import COORDINATOR
from p2pgan.views.site_names import site_names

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


@dataclass(frozen=True, kw_only=True)
class Withdrawal:
    """The withdrawal of one site from the result in one directory, before it is carried out."""

    run: Run
    node: str
    erasure: Erasure
    has_rotated: bool
    """Whether parts may have trained on other sites' images than their own."""

    @classmethod
    def of(cls, run: Run, site: str) -> Withdrawal:
        """Plans the withdrawal of the site with this name or node id. It changes nothing.

        Raises:
            P2PGanError: if the run has no such site, or its generator cannot do without it.
        """
        if not model_kind(run.config.model).side:
            raise ConfigError(
                message="nothing can be erased: this model does not tell the sites' data apart",
                at=str(run.directory),
                hint="train again without that site",
            )
        if part := recorded_part(run.directory.path, site, run.model.sites[1]):
            erasure = Erasure(directory=run.directory, model=run.model, slots=[part.slot])
            return cls(run=run, node=site, erasure=erasure, has_rotated=part.has_rotated)
        names, table = site_names(run.directory), size_table_of(run.config, run.model, run.overlay)
        node, nodes = node_of(names, site), _known_nodes(run)
        if node not in nodes:
            known = [names.get(one, one) for one in nodes]
            raise unknown_name(ConfigError, "a site of the run", site, known, "SITE")
        others = [one for one in nodes if one != node and one not in withdrawn(run.directory)]
        if twin := next((one for one in others if table.slot(one) == table.slot(node)), None):
            message = f"the generator does not tell `{site}` from `{names.get(twin, twin)}`"
            raise ConfigError(message=message, at="SITE", hint="train again without that site")
        # A daemon's directory may hold no other checkpoint than that of the site itself.
        is_spare = bool({*run.saved_nodes} - {node})
        erasure = Erasure(
            directory=run.directory,
            model=run.model,
            slots=[table.slot(node)],
            nodes=[node] * is_spare,
        )
        has_rotated = bool(algorithm(run.config.algorithm).swapped or run.config.start_from)
        return cls(run=run, node=node, erasure=erasure, has_rotated=has_rotated)

    def check(self) -> None:
        """Raises a `ConfigError` unless the directory has a result that can do without the site."""
        at = str(self.run.directory)
        if not any(one._leaves_a_generator() for one in (self, *self._of_earlier_results())):
            message = "no generator here makes the images of any other site, so none would be left"
            raise ConfigError(message=message, at=at, hint="delete the whole directory instead")

    def _leaves_a_generator(self) -> bool:
        erasure, directory = self.erasure, self.run.directory
        last = (directory.checkpoint(one) for one in {*self.run.saved_nodes} - {*erasure.nodes})
        return any(erasure.held_slots(path) - {*erasure.slots} for path in last)

    def _of_earlier_results(self) -> Iterator[Withdrawal]:
        for earlier in (Run.open(one.path) for one in earlier_runs(self.run.directory)):
            if earlier.model.sites and self.node in _known_nodes(earlier):
                yield Withdrawal.of(earlier, self.node)

    def carry_out(self) -> None:
        """Erases the site, here and in all earlier results.

        Raises:
            P2PGanError: if the run is still running, or a file cannot be replaced or deleted.
        """
        directory = self.run.directory
        with ExitStack() as locks:
            locks.enter_context(exclusive(directory.path))
            for folder in directory.path.glob("nodes/*/"):
                locks.enter_context(node_lock(directory, folder.name))
            note_withdrawal(directory, self.node, is_finished=False)
            forget_images(directory, training_digests(directory, self.node), self.node)
            self.erasure.carry_out()
            forget_split(directory, self.node)
            note_withdrawal(directory, self.node, is_finished=True)
        for earlier in self._of_earlier_results():
            earlier.carry_out()

    def erased(self) -> Iterator[str]:
        """Yields a line for each kind of thing that the withdrawal erases."""
        erasure = self.erasure
        own, _ = self.run.model.family.erasure(has_rotated=self.has_rotated)
        yield f"in every checkpoint, {own}, so that its images are not sampled any more"
        if self.run.class_names:
            yield "the image counts of any class that no other site has, which is then refused"
        if any(path.parent.name in erasure.nodes for path in erasure.checkpoints()):
            yield "the checkpoints of the site's own node"
        if pictures := erasure.pictures():
            yield f"{count_text(len(pictures), 'file')} with stored samples or previews"
        if earlier := earlier_runs(self.run.directory):
            yield f"the same in the earlier results in {earlier[0].path.parent}"
        if outputs := erasure.outputs():
            yield f"{count_text(len(outputs), 'file')} of exports, samples and audits here"
        yield "any damaged checkpoint, and the weights that the run began with"
        yield "the record of which images the site has held out, and the checks against its images"
        yield "the state for resuming, so only a new run with `--from` can train further"

    def remaining(self) -> Iterator[str]:
        """Yields a line for each kind of thing that the withdrawal cannot erase."""
        _, learned = self.run.model.family.erasure(has_rotated=self.has_rotated)
        if learned:
            yield learned
        yield "exports, samples and reports elsewhere, and any other copy of the run"
        if self.run.class_names:
            yield "the names of its classes, which the settings still list"
        yield "the site's name and scores in the log, and any of its images on this machine"

    def lines(self) -> list[str]:
        """Returns both lists for the user."""
        name = site_names(self.run.directory).get(self.node, self.node)
        lines = [
            f"withdrawing `{name}` from {self.run.directory} erases:",
            *(f"  {line}" for line in self.erased()),
            "it cannot erase:",
            *(f"  {line}" for line in self.remaining()),
        ]
        return [*map(printable, lines)]


def _known_nodes(run: Run) -> list[str]:
    """Returns the nodes that have trained in a run, also those that joined it later."""
    nodes = [*run.overlay.nodes, *run.saved_nodes, *withdrawn(run.directory)]
    nodes += history_of(run.overlay).sites
    for path in sorted(run.directory.path.glob(f"nodes/*/{run.directory.overlay_json.name}")):
        nodes += overlay_files.read(path).nodes
    return [node for node in dict.fromkeys(nodes) if node != COORDINATOR]

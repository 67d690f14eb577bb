"""`p2pgan.Run` and `p2pgan.open`: what came of a run, simulated or of daemons."""

import shutil
import sys
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import msgspec
import torch
from torch import Tensor, nn

from p2pgan.config.scorers import WITHOUT_CLASSES
from p2pgan.config.toml import to_tables
from p2pgan.config.values import check
from p2pgan.data.memory import Held
from p2pgan.errors import RecordError
from p2pgan.gan.models import OWN_MODELS
from p2pgan.inspect.summary import summarise
from p2pgan.inspect.text import count_text, number_text
from p2pgan.library.arguments import plain
from p2pgan.library.generators import check_export, label_of, write_export
from p2pgan.library.kinds import ModelLike
from p2pgan.library.paths import PathLike, absolute
from p2pgan.record.rundir import RunDirectory, skimmed
from p2pgan.record.schema import Scores
from p2pgan.run import saved
from p2pgan.run.admission import admit
from p2pgan.run.best import taken
from p2pgan.run.experiment import spread_out
from p2pgan.types import COORDINATOR
from p2pgan.user_code import is_own

if TYPE_CHECKING:
    from matplotlib.figure import Figure

PLOTTED_SAMPLES: Final = 18
"""Of each node: as wide as the curves above them."""


class Run:
    """A run directory, as `simulate` and `open` return it.

    Everything is read when it is asked for, so a run that is under way shows its latest state.

    >>> import p2pgan
    >>> run = p2pgan.simulate(nodes=2, iterations=20)
    >>> [(row["node"], row["iterations"]) for row in run.scores]
    [('0', 20), ('1', 20)]
    >>> run.generator("1")(torch.randn(5, run.latent)).shape
    torch.Size([5, 1, 8, 8])
    """

    def __init__(
        self, opened: saved.Run, images: Held | None = None, node: str | None = None
    ) -> None:
        self._saved = opened
        self._own = node
        """Of the run of a `Node`: whose generator is taken if none is named."""
        self._images = images
        """Kept for `export`, which looks for copies of them."""
        if self._has_networks and opened.config.model:
            self._saved = replace(opened, networks=opened.model)

    @property
    def path(self) -> Path:
        """The run directory, which every command takes."""
        return self._saved.directory.path

    @property
    def settings(self) -> dict[str, Any]:
        """The resolved configuration, nested."""
        return to_tables(self._saved.config)

    @property
    def nodes(self) -> list[str]:
        """The nodes with a saved generator; with a coordinator, that alone."""
        return self._saved.saved_nodes

    @property
    def best(self) -> str:
        """The node whose generator has the lowest FID."""
        return taken(self._saved, None).node

    @property
    def classes(self) -> tuple[str, ...]:
        """Names of the classes that generators can be asked for, by label."""
        return self._saved.class_names

    @property
    def latent(self) -> int:
        """How many normal random numbers `generator` makes an image from."""
        return self._saved.model.latent - len(self.classes)

    @property
    def scores(self) -> list[dict[str, Any]]:
        """A row for each time that a node was scored, as `pandas.DataFrame` takes them.

        Each has `node`, `time_s`, and the fields of the log's record `scores`: `round`,
        `iterations`, `fid`, `ms`, `samples` and more. `None` stands for what does not apply.
        """
        blank = {"ms": None} if self._saved.config.scorer in WITHOUT_CLASSES else {}
        names = [field.name for field in msgspec.structs.fields(Scores)]
        return [
            {"node": record.node, "time_s": record.time_s}
            | {name: getattr(record.body, name) for name in names}
            | blank
            for record in skimmed(self._saved.directory)
            if isinstance(record.body, Scores)
        ]

    @property
    def summary(self) -> dict[str, Any]:
        """What `p2pgan simulate --json` prints. A run that has no such result, as of daemons that
        were started one by one, gives what `p2pgan logs summary --json` does."""
        directory = self._saved.directory
        if directory.summary.is_file():
            return directory.read_summary()
        return summarise(directory).to_dict()

    @property
    def interrupted(self) -> bool:
        """Whether Ctrl-C has cut a simulation, or `p2pgan up`, short."""
        return bool(self.summary.get("interrupted"))

    def generator(self, node: str | int | None = None) -> nn.Module:
        """A node's generator: on the CPU, frozen, in evaluation mode. By default that of `best`.

        Of your own networks it is a copy of your module. A built-in one takes latents
        `(B, run.latent)`, and labels `(B,)` if the run has `classes`.

        Raises:
            RecordError: if the run has no such node.
            ConfigError: if the networks are a user's, and `open` was not given them.
        """
        return self._saved.module(self._node(node))

    def sample(
        self,
        count: int = 64,
        *,
        node: str | int | None = None,
        label: str | int | None = None,
        seed: int = 0,
    ) -> Tensor:
        """Generated images, `(count, C, H, W)` in [-1, 1].

        Args:
            count: how many.
            node: whose generator; that of `best` if none is named.
            label: the class of all of them, by its name or its place in `classes`.
            seed: decides the latents: the same seed gives the same images.
        """
        count, label, seed = plain("count", count), plain("label", label), plain("seed", seed)
        check(type(count) is int and count > 0, "count", "a whole number of at least 1", count)
        if isinstance(label, int) and self.classes:
            last = len(self.classes) - 1
            check(0 <= label <= last, "label", f"a name, or a number from 0 to {last}", label)
            label = self.classes[label]
        place = None if label is None else label_of(self._saved, str(label))
        return torch.from_numpy(self._saved.images(self._node(node), count, seed, place))

    def plot(self) -> "Figure":
        """Score curves above images of some nodes. A notebook shows it; `savefig` writes it."""
        from p2pgan.library.figures import run_figure

        shown = spread_out(self.nodes, saved.PICTURED_NODES) if self._has_networks else []
        seed = self._saved.config.seed
        images = {node: self._saved.images(node, PLOTTED_SAMPLES, seed) for node in shown}
        return run_figure(summarise(self._saved.directory), images)

    def export(self, out: PathLike, *, node: str | int | None = None, force: bool = False) -> Path:
        """Writes a generator as a file that needs no p2pgan, as `p2pgan export` does; its path.

        Args:
            out: `FILE.pt2`, `FILE.onnx` or `FILE.safetensors`. `FILE.json` says how to load it.
            node: whose generator; that of `best` if none is named.
            force: replace files that are there.
        """
        path, config = absolute(out), self._saved.config
        check_export(path, is_own=is_own(config.model or ""), force=force)
        own = Path(self._images.name) if self._images and config.dataset == "own" else None
        write_export(self._saved, self._node(node), path, own, _say)
        return path

    def save(self, out: PathLike) -> "Run":
        """Copies the run directory, such as a temporary one, into a new or empty folder; the copy.

        Raises:
            RecordError: if something lies there, or the disk refuses.
        """
        path = absolute(out)
        if path.resolve().is_relative_to(self.path.resolve()):
            raise RecordError(expected="a place outside the run", got="one in it", at=str(path))
        RunDirectory.create(path, name=path.name)
        try:
            shutil.copytree(self.path, path, dirs_exist_ok=True)
        except OSError as error:
            got = error.strerror or str(error)
            raise RecordError(expected="a run that can be copied", got=got, at=str(path)) from None
        return Run(replace(self._saved, directory=RunDirectory(path)), self._images, self._own)

    def __repr__(self) -> str:
        config, directory = self._saved.config, self._saved.directory
        told = [config.algorithm, count_text(config.nodes or 0, "node")]
        if directory.event_files():
            summary = self.summary
            told.append(count_text(summary["iterations"], "iteration"))
            if summary["scores"] and config.virtual.train == "networks":
                told.append(f"FID {number_text(summary['scores']['fid']['mean'])}")
            if summary.get("interrupted"):
                told.append("interrupted")
        return f"<Run {', '.join(told)}, in {self.path}>"

    @property
    def _has_networks(self) -> bool:
        config = self._saved.config
        name = config.model or ""
        return config.virtual.train == "networks" and (not is_own(name) or name in OWN_MODELS)

    def _node(self, node: str | int | None) -> str:
        if node is not None:
            return str(node)
        nodes = self.nodes
        if self._own is not None and nodes != [COORDINATOR]:
            return self._own
        return self.best if self.scores or not nodes else nodes[0]  # stopped before any score


def open(path: PathLike, *, model: ModelLike | None = None) -> Run:
    """The run in a directory: simulated or of daemons, over or under way.

    >>> import p2pgan
    >>> path = p2pgan.simulate(nodes=2, iterations=20).path
    >>> p2pgan.open(path).nodes
    ['0', '1']

    Args:
        path: the run directory.
        model: your copy of the networks, if the run has trained a user's. Generators and images
            need it; scores and curves do not. Code that the directory names is never loaded.
    Raises:
        RecordError: if it is no run directory.
        CheckpointError: if `model` is not the run's, with what differs.
    """
    return Run(saved.Run.open(absolute(path), admit("model", model)))


def _say(line: str) -> None:
    sys.stderr.write(f"{line}\n")

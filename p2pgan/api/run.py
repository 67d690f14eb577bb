"""`p2pgan.Run`: the results of a simulation or of a run of daemons."""

import math
import shutil
import sys
import warnings
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from itertools import zip_longest
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Literal, TypedDict, Unpack, cast

import msgspec
import numpy as np
import torch
from torch import Tensor, nn

from p2pgan import image_product
from p2pgan.api.argument_types import Images, ModelLike
from p2pgan.api.arguments import plain
from p2pgan.api.data import settings_of
from p2pgan.config.scorers import WITHOUT_CLASSES, titles_of, worded
from p2pgan.config.sites import node_of
from p2pgan.config.toml import to_tables
from p2pgan.config.values import check
from p2pgan.data.memory import MemoryImages
from p2pgan.errors import ConfigError, RecordError
from p2pgan.gan.checkpoint import Checkpoint, diverged, with_local
from p2pgan.gan.model import OWN_MODELS
from p2pgan.gan.modules.game import PlainGan
from p2pgan.gan.modules.model import Task, has
from p2pgan.gan.modules.task_network import TaskNetwork, layer_of, task_samples
from p2pgan.gan.plain_module import plain_discriminator
from p2pgan.gan.sampler import Sampler, array_values, separated, squeezing, with_masks
from p2pgan.overlay.graph import Topology, TrafficGraph
from p2pgan.paths import PathLike, absolute, data_dir
from p2pgan.pixels import Floats
from p2pgan.plan.findings import findings_in
from p2pgan.plan.own_code.loading import admit
from p2pgan.plan.scoring import spread_out
from p2pgan.record.rundir import RunDirectory, is_summed_up, skimmed
from p2pgan.record.schema import RunOutcome, Scores
from p2pgan.results import generators, saved
from p2pgan.results.best_node import taken
from p2pgan.results.finished import to_sample
from p2pgan.results.generators import label_of
from p2pgan.results.personal import personalise
from p2pgan.results.run_evaluation import (
    Evaluation,
    check_samples,
    quality_document,
    scores_document,
)
from p2pgan.text.wording import count_text, names_text, number_text
from p2pgan.types import COORDINATOR
from p2pgan.user_code import is_own
from p2pgan.views.exports import rows
from p2pgan.views.site_names import site_names
from p2pgan.views.summary import outcome_of, summarise

if TYPE_CHECKING:
    from matplotlib.figure import Figure

    from p2pgan.images.release.gate import RealImages

PLOTTED_SAMPLES: Final = 18
"""Images per node, to fill the width of the curves."""


Kept = Literal["last", "best", "personal"]


class Sampling(TypedDict, total=False):
    """The keyword arguments of `Run.sample`."""

    node: str | int | None
    everybody: bool
    label: str | int | None
    truncation: float
    seed: int
    accept_leak: bool


class Run:
    """A run directory, as `simulate` and `open` return it.

    Results are read on access, so a run that is still training shows its latest state.

    >>> import p2pgan
    >>> run = p2pgan.simulate(nodes=2, iterations=20)
    >>> [(row["node"], row["iterations"]) for row in run.scores[-2:]]
    [('0', 20), ('1', 20)]
    >>> run.generator("1")(torch.randn(5, run.latent)).shape
    torch.Size([5, 1, 8, 8])
    """

    def __init__(
        self, opened: saved.Run, images: MemoryImages | None = None, node: str | None = None
    ) -> None:
        self._saved = opened
        self._own = node
        """The default node, if this run belongs to a `Node`."""
        self._whole: Path | None = None
        """The directory that was opened, if this run is an earlier result within it."""
        self._said: set[str] = set()
        self._last_check: RealImages | None = None
        self._images = images
        """Images in memory, kept so that `export` can check for copies of them."""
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
        """The nodes that have a saved generator; only the coordinator, if the run has one."""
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
        """The size of the standard-normal latent vector that the generator takes."""
        return self._saved.model.latent - len(self.classes)

    @property
    def scores(self) -> list[dict[str, Any]]:
        """One row for each time that a node was scored, ready for `pandas.DataFrame`.

        Each has `node`, `time_s`, `round`, `iterations`, `fid`, `ms` (an Inception score),
        `samples` and more. `None` stands for what does not apply. Runs of a non-GAN network have
        `loss` and `accuracy` in place of `fid` and `ms`.
        """
        blank = {"ms": None} if self._saved.config.scorer in WITHOUT_CLASSES else {}
        names = [field.name for field in msgspec.structs.fields(Scores)]
        if self._saved.is_single:
            names = [name for name in names if not name.endswith("_all")]
        return [
            self._worded(
                {"node": record.node, "time_s": record.time_s}
                | {name: msgspec.to_builtins(getattr(record.body, name)) for name in names}
                | blank
            )
            for record in skimmed(self._saved.directory)
            if isinstance(record.body, Scores)
        ]

    def events(self, *kinds: str) -> list[dict[str, Any]]:
        """Returns a row for each record of the log, or of these `kinds`, for `pandas.DataFrame`.

        Each has `time_s` since the run began, `node`, `kind`, and the fields of its kind.

        >>> import p2pgan
        >>> run = p2pgan.simulate(nodes=2, iterations=40)
        >>> [(row["node"], row["round"]) for row in run.events("round_finished")][:2]
        [('0', 1), ('1', 1)]
        """
        return rows.events(self._saved.directory, kinds)

    @property
    def transfers(self) -> list[dict[str, Any]]:
        """One row for each time that a node sent networks, ready for `pandas.DataFrame`.

        Each has `sender`, `receiver`, `sent_s`, `received_s`, `round`, `purpose`, `nets`, `bytes`,
        `weight` and `staleness_rounds`. Its `outcome` is `mixed`, `judged`, `received`, `dropped`
        with a `reason`, or `sent` if no more is known. MD-GAN's batches and feedback have no rows.
        """
        return rows.transfers(self._saved.directory)

    def graph(self, start_s: float = 0.0, end_s: float = math.inf) -> TrafficGraph:
        """Returns the exchanges that arrived from `start_s` until before `end_s`, for networkx.

        An edge leads from sender to receiver, and has the number of `transfers` and their `bytes`.
        Times count from the run's start, and are virtual under that clock.
        """
        for name, value in (("start_s", start_s), ("end_s", end_s)):
            check(isinstance(plain(name, value), int | float), name, "a number of seconds", value)
        check(start_s <= end_s, "end_s", f"`start_s` ({start_s:g}) or more", end_s)
        return rows.exchanges(self._saved.directory, start_s, end_s)

    @property
    def overlay(self) -> Topology:
        """A copy of the graph that says which nodes may talk, with its attributes, for networkx."""
        return self._saved.overlay.graph.copy()

    @property
    def summary(self) -> dict[str, Any]:
        """The summary that `p2pgan simulate --json` prints.

        A run without one, such as daemons started one by one, gives the output of `p2pgan logs
        summary --json` instead. So does a resumed run until it ends again.
        """
        directory = self._saved.directory
        if is_summed_up(directory) or (directory.summary.is_file() and self.outcome):
            return self._worded(directory.read_summary())
        return self._worded(summarise(directory).to_dict())

    @property
    def outcome(self) -> RunOutcome | None:
        """How the run has ended: its `state`, `status`, `fingerprint`, `missing` and `problems`.

        It is `None` while the run goes on, and if it was killed.
        """
        return outcome_of(self._saved.directory)

    @property
    def interrupted(self) -> bool:
        """Whether Ctrl-C stopped the simulation or `p2pgan up` early."""
        return bool(self.summary.get("interrupted"))

    def at_checkpoint(self, checkpoint: Kept) -> Run:
        """Returns a view of this run that loads another checkpoint of each node.

        `"last"` is the latest, `"best"` the one with the lowest FID, and `"personal"` the one that
        `personalise` fine-tuned.

        Raises:
            CheckpointError: if no node has that checkpoint.
        """
        view = Run(self._saved.at_checkpoint(checkpoint), self._images, self._own)
        view._whole = self._whole
        return view

    def generator(self, node: str | int | None = None, *, accept_leak: bool = False) -> nn.Module:
        """Returns a node's generator (default: `best`), on the CPU, frozen and in eval mode.

        For your own networks, it is a copy of your module. A built-in generator takes latents `(B,
        run.latent)`, and labels `(B,)` if the run has `classes`. It raises a `ValueError` for a
        class that it has not learned. For a run with masks, it returns the images and their masks.

        Raises:
            RecordError: if the run has no such node.
            ConfigError: if the run trained your own networks, and `open` was not given them, or
                if the generator is known to leak, unless you `accept_leak`.
        """
        if self._is_plain_gan:
            return cast(PlainGan, self.task(node, accept_leak=accept_leak)).generator
        (chosen,) = self._choice(node, everybody=False).nodes
        return self._saved.module(self._released(chosen, accept_leak=accept_leak))

    def network(self, node: str | int | None = None) -> nn.Module:
        """Returns a node's trained non-GAN network, on the CPU and in eval mode.

        By default it is that of the best-scored node. It is a copy, which you can pass to
        `p2pgan.Learner` to train it further.
        """
        is_single, model = self._saved.is_single, self._saved.config.model
        check(
            is_single, "network", "a run of a single network (for a GAN, call `generator`)", model
        )
        module = self._saved.module(self._node(node))
        pattern = getattr(self._saved.model.generator.layers[0], "module", None)
        frozen = [] if pattern is None else [not p.requires_grad for p in pattern.parameters()]
        for parameter, is_frozen in zip_longest(module.parameters(), frozen):
            parameter.requires_grad_(not is_frozen)
        return module

    def task(self, node: str | int | None = None, *, accept_leak: bool = False) -> Any:
        """Returns a copy of your `Task` with a node's trained weights, on the CPU and in eval mode.

        By default it is that of the best-scored node. It has that node's local state too, such as
        its `local` networks, moving averages and optimizers.
        """
        if self._saved.model.step != "own":
            raise ConfigError(message="this run did not train a `Task`", at="task")
        kept = self._saved.checkpoint(self._released(self._node(node), accept_leak=accept_leak))
        if not kept.local and (names := layer_of(self._saved.model).task.local):
            warnings.warn(
                f"the checkpoint of `{kept.node}` holds only the shared tensors, so the task's "
                f"{names_text(names)} is untrained",
                stacklevel=2,
            )
        return self._task(kept)

    def _task(self, kept: Checkpoint) -> Task:
        network = cast(TaskNetwork, with_local(self._saved.model, kept.local).generator)
        return network.task_of(kept.generator)

    def discriminator(
        self, node: str | int | None = None, *, accept_leak: bool = False
    ) -> nn.Module:
        """Returns a node's discriminator (default: `best`), on the CPU and in eval mode.

        For your own networks, it is a copy of your module. A built-in discriminator maps images in
        [-1, 1] to a real/fake logit, followed by one logit per class.
        """
        chosen = self._released(self._node(node), accept_leak=accept_leak)
        model, saved = self._saved.model, self._saved.checkpoint(chosen)
        if self._is_plain_gan:
            return cast(PlainGan, self.task(node, accept_leak=accept_leak)).discriminator
        if model.step == "own":
            hint = "its networks are attributes of `run.task()`"
            raise ConfigError(message="this run trained a `Task`", at="discriminator", hint=hint)
        if "D" not in saved.vectors or model.objective or model.sites:
            message = f"node `{saved.node}` has saved no discriminator that works as a plain module"
            raise ConfigError(message=message, at="discriminator")
        layers = plain_discriminator(model, saved.vectors["D"])
        return squeezing(layers, model.image_shape, self._saved.config.site.aspect)

    def personalise(
        self, iterations: int, *, learning_rate: float | None = None, data: Images | None = None
    ) -> dict[str, Any]:
        """Fine-tunes each node's networks on its own data; returns the scores before and after.

        The original networks are kept. `at_checkpoint("personal")` gives the fine-tuned ones.

        Args:
            iterations: the number of iterations per node.
            learning_rate: by default the run's.
            data: a node's real images, or their path; by default the run's.
        """
        count, rate = plain("iterations", iterations), plain("learning_rate", learning_rate)
        with self._real(data) as place:
            return self._worded(personalise(self._saved, data_dir(), count, rate, place))

    personalize = personalise

    def sample(
        self,
        count: int = 64,
        *,
        node: str | int | None = None,
        everybody: bool = False,
        label: str | int | None = None,
        truncation: float = 1.0,
        seed: int = 0,
        accept_leak: bool = False,
    ) -> Tensor:
        """Returns generated images, `(count, C, H, W)` in [-1, 1].

        Where your training images are on this machine, copies of them are left out.

        Args:
            count: the number of images.
            node: the node whose generator is used; by default `best`.
            everybody: use all nodes' generators instead, each for an equal share of the images.
            label: the class of all images, as a name or an index into `classes`.
            truncation: scale of the latents, 0 to 1. Lower gives more typical, less varied images.
            seed: the seed of the latents; the same seed gives the same images.
            accept_leak: use a generator that is known to copy, or has failed an audit.
        """
        generators.check_count("count", count := plain("count", count))
        model = self._saved.model if self._saved.is_single else None
        if model is not None and model.step == "own" and has(layer_of(model).task, "sample"):
            options = everybody, label, truncation
            check(
                options == (False, None, 1),
                "sample",
                "no `everybody`, `label` or `truncation`, which a `Task` does not support",
                options,
            )
            task = self._task(self._saved.checkpoint(self._node(node)))
            samples = task_samples(task, count, plain("seed", seed), model.place)
            if samples.isnan().any():
                raise diverged(str(self.path))
            return samples
        sampler, place = self._sampler(
            node=node,
            everybody=everybody,
            label=label,
            truncation=truncation,
            seed=seed,
            accept_leak=accept_leak,
        )
        return torch.from_numpy(sampler.finite_images(count, place))

    def sample_with_masks(
        self, count: int = 64, **options: Unpack[Sampling]
    ) -> tuple[Tensor, Tensor]:
        """Returns the images of `sample`, and their masks as integers, `(count, H, W)`.

        The masks have the values of the real ones. Colors are numbered as in `mask_labels`, from 1.

        Raises:
            ConfigError: if the run was trained without masks.
        """
        generators.check_count("count", count := plain("count", count))
        if not self._saved.config.mask_labels:
            message = "the generator was trained without masks"
            raise ConfigError(message=message, at=str(self.path), hint="train with `masks=True`")
        sampler, place = self._sampler(**options)
        samples = with_masks(sampler).finite_images(count, place)
        images, numbers = separated(samples, sampler.model.image_shape[0])
        masks = np.array(array_values(self._saved.config._mask_meaning))[numbers]
        return torch.from_numpy(images.copy()), torch.from_numpy(masks)

    def in_source_units(self, images: Tensor) -> Tensor:
        """Converts generated images to floats in the real ones' units, such as Hounsfield units.

        Raises:
            ConfigError: if the real images have 8 bits, or no common window, or if `images` are
                not on the scale of `sample`.
        """
        units = self._saved._source_units("in_source_units")
        expected = "floats in [-1, 1], as `sample` returns them"
        check(isinstance(images, Tensor | np.ndarray), "images", expected, type(images).__name__)
        images = torch.as_tensor(images)
        check(images.is_floating_point(), "images", expected, images.dtype)
        values = images.float().numpy(force=True)
        largest = float(np.abs(values).max(initial=0))
        check(largest <= 2, "images", expected, largest)  # a filter may overshoot a little
        return torch.from_numpy(image_product.in_units(values, units).astype(np.float32))

    def interpolate(
        self,
        count: int = generators.ANIMATED,
        *,
        latents: int = generators.LATENTS,
        frames: int = generators.FRAMES,
        **options: Unpack[Sampling],
    ) -> Tensor:
        """Returns a looping latent interpolation, `(latents * frames, count, C, H, W)`.

        Args:
            count: images per frame. Each keeps its class; without `label`, they cycle through the
                classes.
            latents: the number of latents that each image passes through.
            frames: the number of frames from one latent to the next.
            options: as for `sample`.
        """
        return torch.from_numpy(np.stack([*self._frames(count, latents, frames, options)]))

    def animate(
        self,
        out: PathLike,
        count: int = generators.ANIMATED,
        *,
        latents: int = generators.LATENTS,
        frames: int = generators.FRAMES,
        force: bool = False,
        **options: Unpack[Sampling],
    ) -> Path:
        """Writes a looping GIF of a latent interpolation to `out`, and returns its path.

        `force` overwrites an existing file. The other arguments are those of `interpolate`.
        """
        generators.check_file(path := absolute(out), ".gif", "out", force=force)
        generators.write_gif(self._frames(count, latents, frames, options), path)
        return path

    def score(
        self, samples: int | None = None, *, quality: bool = False, data: Images | None = None
    ) -> dict[str, Any]:
        """Scores every saved generator anew, as `p2pgan score --json` does.

        Args:
            samples: generated images per generator; by default as in the run.
            quality: compute the metrics of `p2pgan score --quality`.
            data: real images of your own, as `Node` takes them; by default the run's.
        """
        check_samples(samples := plain("samples", samples))
        with self._real(data) as place:
            measure = quality_document if quality else scores_document
            return self._worded(measure(self._saved, samples, place))

    def utility(
        self,
        samples: int | None = None,
        *,
        node: str | int | None = None,
        everybody: bool = False,
        data: Images | None = None,
    ) -> dict[str, Any]:
        """Compares classifiers trained on generated and on real images, as `score --utility` does.

        Both are tested on real images. The result has `["generated"]["accuracy"]`,
        `["real"]["accuracy"]` and more. For a run with masks, `["dice"]` compares segmenters.

        Args:
            samples: generated images; by default as many as there are real training images.
            node, everybody: as for `sample`.
            data: as for `score`.
        Raises:
            ConfigError: if the run has neither `classes` nor masks.
        """
        with self._real(data) as place:
            return self._evaluation(samples, place, node, everybody=everybody).utility()

    def copies(
        self,
        samples: int | None = None,
        *,
        node: str | int | None = None,
        everybody: bool = False,
        data: Images | None = None,
        picture: PathLike | None = None,
        force: bool = False,
    ) -> dict[str, Any]:
        """Checks whether the generator memorized training images, as `score --copies` does.

        In the result, `images` is the number of generated images, and `near` counts those that are
        closer to a training image than 99 % of held-out images are. `many` is true if that count
        suggests memorization.

        Args:
            samples: generated images; by default up to 1,000.
            node, everybody: as for `sample`.
            data: as for `score`.
            picture: `FILE.png` for the closest pairs. It shows real images.
            force: replace that file.
        """
        path = None if picture is None else absolute(picture)
        if path is not None:
            generators.check_file(path, ".png", "picture", force=force)
        with self._real(data) as place:
            return self._evaluation(samples, place, node, everybody=everybody).copies(path)

    def plot(self) -> "Figure":  # noqa: UP037 - `inspect.signature` would look the name up
        """Returns a figure of score curves and samples, to show in a notebook or `savefig`.

        Like `sample`, it leaves out copies of training images, and any generator that copies.
        """
        from p2pgan.images.release.gate import sampler_for_figure
        from p2pgan.views.run_figures import run_figure

        has_images = self._has_networks and not self._saved.is_single
        shown = spread_out(self.nodes, saved.PICTURED_NODES) if has_images else []
        images: dict[str, Floats] = {}
        with self._real(None) as own:
            seed = self._saved.config.seed
            if shown and (sampler := sampler_for_figure(self._saved, shown, seed, own)):
                parts = np.split(sampler.images(PLOTTED_SAMPLES * len(shown)), len(shown))
                images = dict(zip(shown, parts, strict=True))
        return run_figure(summarise(self._saved.directory), images)

    def export(
        self,
        out: PathLike,
        *,
        node: str | int | None = None,
        force: bool = False,
        accept_leak: bool = False,
    ) -> Path:
        """Exports a generator that runs without p2pgan, like `p2pgan export`; returns the path.

        Args:
            out: `FILE.pt2`, `FILE.onnx` or `FILE.safetensors`. `FILE.json` says how to load it.
            node: the node whose generator is exported; by default `best`.
            force: replace an earlier export.
            accept_leak: export a generator that is known to copy, or has failed an audit.
        """
        from p2pgan.images.release.exporting import check_export, write_export

        path, config = absolute(out), self._saved.config
        check_export(path, is_own=is_own(config.model or ""), force=force)
        with self._real(None) as own:
            run = replace(self._saved, say=_say)
            write_export(run, self._node(node), path, own, accept_leak=accept_leak)
        return path

    def withdraw(self, site: str | int, *, force: bool = False) -> dict[str, list[str]]:
        """Erases a site from the run's result and checkpoints, like `p2pgan withdraw`.

        Returns what was `erased` and what is `remaining`, each as a list of sentences.

        Args:
            site: the site's name, or its node id.
            force: must be true, since the erasing cannot be undone.
        """
        from p2pgan.images.release.withdrawing import Withdrawal

        whole = saved.Run.open(self._whole) if self._whole else self._saved
        withdrawal = Withdrawal.of(whole, str(site))
        withdrawal.check()
        if force is not True:
            message, hint = "a withdrawal cannot be undone", "confirm it with `force=True`"
            raise ConfigError(message=message, at="withdraw", hint=hint)
        erased, remaining = [*withdrawal.erased()], [*withdrawal.remaining()]
        withdrawal.carry_out()
        return {"erased": erased, "remaining": remaining}

    def track(self, to: str | list[str], *, follow: bool = False) -> None:
        """Sends the run's scores and losses to experiment trackers, as `p2pgan logs track` does.

        Args:
            to: `tensorboard[:FOLDER]`, `wandb[:PROJECT]`, `mlflow[:EXPERIMENT]`, or a list of them.
                A run that a tracker already has is continued.
            follow: keep sending new records until the run ends.
        """
        from p2pgan.views.exports.trackers import TrackedLog, send, targets_of, to_stderr

        source = TrackedLog(self._saved.directory, self.path, self._own or "")
        send(source, targets_of(to, "to"), to_stderr, follow=follow)

    def save(self, out: PathLike) -> Run:
        """Copies the run, such as a temporary one, to a new or empty folder; returns the copy.

        Raises:
            RecordError: if the folder is not empty or cannot be written.
        """
        path = absolute(out)
        if path.resolve().is_relative_to(self.path.resolve()):
            raise RecordError(message="cannot copy a run into its own directory", at=str(path))
        RunDirectory.create(path, name=path.name)
        try:
            shutil.copytree(self.path, path, dirs_exist_ok=True)
        except OSError as error:
            message = f"cannot copy the run: {error.strerror or error}"
            raise RecordError(message=message, at=str(path)) from None
        return Run(replace(self._saved, directory=RunDirectory(path)), self._images, self._own)

    def __repr__(self) -> str:
        config, directory = self._saved.config, self._saved.directory
        parts = [config.algorithm, count_text(config.nodes or 0, "node")]
        if directory.event_files():
            summary = self.summary
            parts.append(count_text(summary["iterations"], "iteration"))
            if summary["scores"] and config.virtual.train == "networks":
                title = titles_of(config.scorer)["fid"]
                parts.append(f"{title} {number_text(summary['scores'][title.lower()]['mean'])}")
            if summary.get("interrupted"):
                parts.append("interrupted")
        return f"<Run {', '.join(parts)}, in {self.path}>"

    @property
    def _has_networks(self) -> bool:
        config = self._saved.config
        name = config.model or ""
        return config.virtual.train == "networks" and (not is_own(name) or name in OWN_MODELS)

    @property
    def _is_plain_gan(self) -> bool:
        model = self._saved.model
        return model.step == "own" and isinstance(layer_of(model).task, PlainGan)

    def _worded(self, document: dict[str, Any]) -> dict[str, Any]:
        return dict(worded(document, self._saved.config.scorer))

    def _say_once(self, line: str) -> None:
        if line not in self._said:
            self._said.add(line)
            _say(line)

    def _choice(self, node: str | int | None, *, everybody: bool) -> generators.Choice:
        named = None if everybody and node is None else self._node(node)
        return generators.choose(
            replace(self._saved, say=self._say_once), named, everybody=everybody
        )

    def _released(self, node: str, *, accept_leak: bool) -> str:
        """Returns `node`, unless a finding stops its networks from leaving the run."""
        if not accept_leak and findings_in(self._saved.file(node)):
            from p2pgan.images.release.gate import RealImages, admitted

            with self._real(None) as own:
                admitted(replace(self._saved, say=self._say_once), [node], "", real=RealImages(own))
        return node

    def _sampler(
        self,
        *,
        node: str | int | None = None,
        everybody: bool = False,
        label: str | int | None = None,
        truncation: float = 1.0,
        seed: int = 0,
        accept_leak: bool = False,
    ) -> tuple[Sampler, int | None]:
        """Returns an image sampler for the chosen nodes, and the class index of `label`, if any."""
        from p2pgan.images.release.gate import RealImages, sampler_for_release

        label, seed = plain("label", label), plain("seed", seed)
        if isinstance(label, int) and self.classes:
            last = len(self.classes) - 1
            check(0 <= label <= last, "label", f"a name, or a number from 0 to {last}", label)
            label = self.classes[label]
        place = None if label is None else label_of(self._saved, str(label))
        nodes = self._choice(node, everybody=everybody).nodes
        run, truncation = replace(self._saved, say=self._say_once), plain("truncation", truncation)
        with self._real(None) as own:
            self._last_check = self._last_check or RealImages()
            self._last_check.data = own
            sampler = sampler_for_release(
                run,
                nodes,
                seed,
                truncation,
                real=self._last_check,
                accept_leak=accept_leak,
            )
        return sampler, place

    def _frames(self, count: int, latents: int, frames: int, options: Sampling) -> Iterator[Floats]:
        sampler, label = self._sampler(**options)
        count, latents, frames = (plain("size", size) for size in (count, latents, frames))
        return generators.interpolation(sampler, count, latents, frames, label)

    def _evaluation(
        self, samples: int | None, data: str | None, node: str | int | None, *, everybody: bool
    ) -> Evaluation:
        check_samples(samples := plain("samples", samples))
        choice = self._choice(node, everybody=everybody)
        return Evaluation(replace(self._saved, say=_say), choice, samples, data)

    @contextmanager
    def _real(self, data: Images | None) -> Iterator[str | None]:
        """Yields a string by which settings can refer to the real images `data`.

        It is their path, or for images in memory a name that is valid within this context. Without
        `data`, it is the name of a `Node`'s own in-memory images, or else `None`.
        """
        if data is None:
            has_own = self._saved.config.dataset == "own"
            yield self._images.name if self._images and has_own else None
        else:
            is_exact = self._saved.is_single and is_own(self._saved.config.model or "")
            named, _held = settings_of(data, is_own=True, is_exact=is_exact)
            check("data" in named, "data", "images, or their path", named.get("dataset"))
            yield named["data"]

    def _node(self, node: str | int | None) -> str:
        if node is not None:
            return node_of(site_names(self._saved.directory), str(node))
        nodes = self.nodes
        if self._own is not None and nodes != [COORDINATOR]:
            return self._own
        return self.best if self.scores or not nodes else nodes[0]  # stopped before any score


def open_run(path: Path, model: ModelLike | None, checkpoint: Kept) -> Run:
    """Opens the run in a directory, with the arguments of `p2pgan.open`."""
    folder = to_sample(path, checkpoint, _say)
    run = Run(saved.Run.open(folder, admit("model", model)).at_checkpoint(checkpoint))
    run._whole = None if folder == path else path
    return run


def _say(line: str) -> None:
    sys.stderr.write(f"{line}\n")

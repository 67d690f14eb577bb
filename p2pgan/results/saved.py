"""Opens a stored run, for its networks, images, scores and pictures.

Only the directory is read, so runs of simulators and of daemons are treated alike.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import cache, cached_property, lru_cache
from pathlib import Path
from typing import Any

import msgspec
import numpy as np
from torch import nn

from p2pgan import image_product
from p2pgan.config.image_form import Units, units_of
from p2pgan.config.run import RunConfig
from p2pgan.config.scorers import OF_SINGLE
from p2pgan.config.toml import config_from, read_settings, without_code
from p2pgan.config.training import ScoreConfig
from p2pgan.config.values import check
from p2pgan.data.benchmarks.catalog import LABELS
from p2pgan.data.datasets import OWN, is_public
from p2pgan.data.sheets import png_sheet
from p2pgan.errors import CheckpointError, ConfigError, P2PGanError, RecordError, unknown_name
from p2pgan.gan.checkpoint import Checkpoint, about_of, diverged, load, with_local
from p2pgan.gan.latents import images
from p2pgan.gan.model import OWN_MODELS, Model
from p2pgan.gan.models import as_stored
from p2pgan.gan.modules.layer import ModuleNetwork
from p2pgan.gan.plain_module import plain_generator
from p2pgan.gan.sampler import Sampler, array_values, stretched
from p2pgan.gan.scoring.quality import MeasuredQuality
from p2pgan.gan.scoring.scores import Scores
from p2pgan.overlay import files as overlay_files
from p2pgan.overlay.graph import Overlay
from p2pgan.paths import remembered
from p2pgan.plan.extending import stored_config
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.plan import model_of
from p2pgan.plan.prepare import prepare_results
from p2pgan.plan.scoring import sample_noise, spread_out
from p2pgan.plan.splits import stored_splits
from p2pgan.plan.systems import system_of
from p2pgan.record.release import shown_until
from p2pgan.record.rundir import RunDirectory, check_erased, withdrawn
from p2pgan.results.summary import quality_summary
from p2pgan.stored.results import latent_stream
from p2pgan.stored.splits import as_trained
from p2pgan.text.notes import Say, unheard
from p2pgan.types import COORDINATOR
from p2pgan.user_code import identity, is_own, one_line


@dataclass(frozen=True)
class SampleStrip:
    """A PNG of `count` generated images side by side, made after `iterations` of training."""

    png: bytes
    count: int
    iterations: int


def kept_samples(run_toml: Path, checkpoints: list[Path], iterations: float) -> SampleStrip | None:
    """Generates preview images from the newest checkpoint trained for at most `iterations`.

    The latents are the same at every call. `run_toml` is the run's settings file.

    Returns:
        `None` if none of `checkpoints` has a readable generator. User code is never loaded.
    """
    known = [(about.iterations, about.sha256, p) for p in checkpoints if (about := about_of(p))]
    for made_at, digest, path in sorted(known, reverse=True):
        if made_at <= iterations and (strip := _made(run_toml, path, digest)):
            return strip
    return None


@lru_cache(maxsize=256)
def _made(run_toml: Path, path: Path, digest: str) -> SampleStrip | None:
    del digest  # it is only a cache key, so that a changed file is read again
    try:
        config = config_from(read_settings(run_toml), at=str(run_toml))
        model = model_of(config)
        if model.objective is not None:
            return None
        saved = load(path, model)
        model = with_local(model, saved.local)
        count, noise = (
            config.samples.images or RunConfig().samples.images,
            sample_noise(config.seed),
        )
        samples = images(model, saved.generator, count, noise, conditional=config.train.conditional)
    except P2PGanError:
        return None
    shown = stretched(samples.numpy(), config.site.aspect)
    return SampleStrip(png_sheet(shown, count), count, saved.iterations)


PICTURED_NODES = 5
"""Nodes whose samples are drawn at the end of a run."""

PICTURED_SAMPLES = 12

QUALITY_SAMPLES = 10_000
"""Default images per generator: as many as MNIST and CIFAR-10 have test images."""

CHECKPOINTS = ("last", "best", "personal")
"""The checkpoints of a node: its latest networks, its best-scored ones, and personalized ones."""


@dataclass(frozen=True)
class Run:
    """A stored run that has finished, or has at least saved networks."""

    directory: RunDirectory
    config: RunConfig
    """The stored configuration, with a named GPU relaxed to `auto`."""
    networks: Model | None = None
    """A user's networks, kept here because a later model of the same structure takes their name."""
    say: Say = unheard
    """Receives notes on the images that are read for scores."""
    kept: str = "last"
    """Which of each node's `CHECKPOINTS` is read."""

    @classmethod
    def open(cls, path: Path, model: str | None = None) -> Run:
        """Opens the run in a directory.

        Args:
            path: the run directory.
            model: if the run trained the user's own networks, the name under which the user has
                loaded them again (`own-LABEL-DIGEST`). Generating images needs it; reading logs
                does not.
        Raises:
            RecordError: if the path is not a run directory.
            ConfigError: if `run.toml` is invalid, or the user has not loaded `model`.
            CheckpointError: if `model` differs from the run's; the error says how.
        """
        directory = RunDirectory.open(path)
        tables = read_settings(directory.run_toml)
        config = as_trained(config_from(tables, at=str(directory.run_toml)), directory)
        if config.device != "cpu":
            config = msgspec.structs.replace(config, device="auto")
        if config.start_fingerprint and directory.start.is_file():  # the run may have moved
            config = msgspec.structs.replace(config, start_from=str(directory.start))
        if model is None:
            return cls(directory, config)
        model = as_stored(model, config.model)
        if model in OWN_MODELS and (completion := OWN_MODELS[model].completion) is not None:
            headers = map(about_of, sorted(directory.path.glob("nodes/*/*.safetensors")))
            if outline := next((one.outline for one in headers if one and one.outline), None):
                completion.from_outline(outline)
        run = cls(directory, msgspec.structs.replace(config, model=model))
        if identity(run.model.name) != identity(config.model or ""):
            if run.model.outline and is_own(config.model or "") and run.saved_nodes:
                run.checkpoint(run.saved_nodes[0])  # raises with the details of the difference
            expected = f"the model that the run trained, `{one_line(config.model or '')}`"
            raise CheckpointError(expected=expected, got=f"`{run.model.name}`", at=run.model.place)
        return run

    def at_checkpoint(self, kept: str) -> Run:
        """Returns the same run, reading each node's `last`, `best` or `personal` checkpoint.

        Raises:
            ConfigError: for any other name.
            CheckpointError: if no node has that checkpoint.
        """
        if kept not in CHECKPOINTS:
            raise unknown_name(ConfigError, "a checkpoint", str(kept), CHECKPOINTS, "--checkpoint")
        run = replace(self, kept=kept)
        if kept != "last" and not run.saved_nodes:
            raise _not_kept(kept, self.directory.path / "nodes")
        return run

    def file(self, node: str) -> Path:
        """Returns the path of a node's checkpoint."""
        last = self.directory.checkpoint(node)
        return last if self.kept == "last" else last.with_name(f"{self.kept}.safetensors")

    def scored_by(self, scorer: str) -> Run:
        """Returns a copy of this run that computes scores with the feature network `scorer`."""
        score = msgspec.structs.replace(self.config.score, scorer=scorer)
        return replace(self, config=msgspec.structs.replace(self.config, score=score))

    def on_device(self, device: str) -> Run:
        """Returns the same run, to be scored on `cpu`, `cuda`, `mps` or `auto`.

        Raises:
            ConfigError: for an unknown device.
        """
        known = config_from({"device": device}, at="--device").device
        return replace(self, config=msgspec.structs.replace(self.config, device=known))

    @cached_property
    def model(self) -> Model:
        return self.networks or model_of(self.config)

    @property
    def is_single(self) -> bool:
        """Whether the run trained a single network rather than a GAN."""
        return self.config.scorer in OF_SINGLE

    def check_generates(self) -> None:
        """Raises a `ConfigError` if the run trained a non-GAN network, which makes no images."""
        name = self.config.model or ""
        if self.is_single and name in OWN_MODELS and self.model.step == "own":
            raise ConfigError(
                message="the task of this run makes no images",
                at=str(self.directory.path),
                hint="in Python, `run.task()` returns the trained task, and `run.sample()` the "
                "results of its `sample`",
            )
        if self.is_single:
            raise ConfigError(
                message="this run trained a single network, not a GAN, so it generates no images",
                at=str(self.directory.path),
                hint="use `score`, `export` or `run.network()` instead",
            )

    @cached_property
    def overlay(self) -> Overlay:
        return overlay_files.read(self._overlay_file)

    @property
    def _overlay_file(self) -> Path:
        """The path of the run's overlay file.

        A node that joined late has no such file, so the newest overlay that it received is used.
        """
        first = self.directory.overlay_json
        later = () if first.is_file() else self.directory.path.glob(f"nodes/*/{first.name}")
        return max(later, key=lambda path: path.stat().st_mtime_ns, default=first)

    @property
    def saved_nodes(self) -> list[str]:
        """The nodes with saved networks, in overlay order, followed by those that joined later.

        If a coordinator has saved networks, only it is listed, since its generator is the run's.
        """
        if hubs := [hub for hub in system_of(self.config).hubs if self.file(hub).is_file()]:
            return hubs
        joined = self.directory.path.glob(f"nodes/*/{self.directory.overlay_json.name}")
        nodes = dict.fromkeys([*self.overlay.nodes, *sorted(path.parent.name for path in joined)])
        return [node for node in nodes if self.file(node).is_file()]

    @property
    def unsaved_nodes(self) -> list[str]:
        """The nodes without a checkpoint, in overlay order; empty if a coordinator has one."""
        saved = self.saved_nodes
        if saved == [COORDINATOR]:
            return []
        expected = {*self.overlay.nodes} - {*saved, *withdrawn(self.directory)}
        return [node for node in self.overlay.nodes if node in expected]

    def checkpoint(self, node: str) -> Checkpoint:
        """Loads a node's saved networks.

        Raises:
            RecordError: if the run has no such node, with the nearest match.
            CheckpointError: if they are missing, corrupt or of another model.
        """
        known = {*self.overlay.nodes, *self.saved_nodes}
        if node not in known:
            at = str(self.directory.path)
            raise unknown_name(RecordError, "a node of the run", node, sorted(known), at)
        check_erased(self.directory)
        path = self.file(node)
        if not path.is_file() and node in withdrawn(self.directory):
            message, hint = "this node's site has withdrawn from the run", "choose another node"
            raise CheckpointError(message=message, at=str(path.parent), hint=hint)
        if self.kept != "last" and not path.is_file():
            raise _not_kept(self.kept, path.parent)
        return load(path, self.model)

    @property
    def class_names(self) -> tuple[str, ...]:
        """The classes that generators can be asked for, by label; empty if unconditional."""
        if not self.config.train.conditional:
            return ()
        known = self.config.classes or LABELS.get(self.config.dataset)
        return known or tuple(map(str, range(self.model.classes)))

    def module(self, node: str) -> nn.Module:
        """Returns a node's saved generator as a PyTorch module in eval mode.

        If the run trained the user's own networks, it is a copy of the user's module.

        Raises:
            RecordError, CheckpointError: if the node is unknown or its checkpoint cannot be read.
        """
        saved, conditional = self.checkpoint(node), self.config.train.conditional
        model = with_local(self.model, saved.local)
        if model.objective and isinstance(model.generator, ModuleNetwork):
            if not saved.generator.isfinite().all():
                raise diverged(f"node `{node}`")
            return model.generator.with_weights(saved.generator).get_submodule("module")
        aspect, values = self.config.site.aspect, array_values(self.config._mask_meaning)
        return plain_generator(
            model, saved.generator, conditional=conditional, aspect=aspect, mask_values=values
        ).native

    def images(self, node: str, count: int, seed: int, label: int | None = None) -> np.ndarray:
        """Generates `count` images `(K, C, H, W)` in [-1, 1] with a node's saved generator.

        If `label` is given, all images are of that class.

        Raises:
            RecordError, CheckpointError: if the node is unknown or its checkpoint cannot be read.
        """
        return self._user_sampler([node], seed).images(count, label)

    def real_images(self, data_dir: Path, count: int) -> np.ndarray:
        """Returns training images `(K, C, H, W)` in [-1, 1], if this machine has them."""
        self.check_generates()
        here = [node for node in self.overlay.nodes if remembered(self.directory.path, node)]
        place = remembered(self.directory.path, here[0]) if here else None
        plain = {
            "overlay": str(self._overlay_file),
            "nodes": None,
            "data": place or self.config.data,
        }
        config = msgspec.structs.replace(without_code(self.config), **plain)
        plan = prepare_results(config, data_dir, stored_splits(self.directory))
        real_KCHW = plan.scoring.real_images(count)
        return stretched(real_KCHW.numpy(), config.site.aspect)

    def _user_sampler(self, nodes: Sequence[str], seed: int, truncation: float = 1.0) -> Sampler:
        """Like `sampler`, but its images have the proportions of the real ones."""
        return replace(self.sampler(nodes, seed, truncation), aspect=self.config.site.aspect)

    def _source_units(self, at: str) -> Units:
        """Returns the units of the real images, or raises `ConfigError` for the option `at`."""
        if units := units_of(self.config.site.units):
            return units
        why = "some or all have 8 bits, or they were not all read through one window"
        if self.config.defaults == "plain":
            why = "only runs with the tuned defaults record them"
        raise ConfigError(
            message=f"the units of the real images are not known: {why}",
            at=at,
            hint="train a new run on images of more than 8 bits with "
            "`site.window=BLACK..WHITE`; if you know the values of black and white, add "
            '`units = "BLACK..WHITE"` under `[site]` in the run\'s `run.toml`',
        )

    def sampler(self, nodes: Sequence[str], seed: int, truncation: float = 1.0) -> Sampler:
        """Returns an object that generates images with the saved generators of `nodes`.

        `truncation` scales the latents; lower values give more typical, less varied images.
        The images have the shape of the networks, as the run's loaded real images have.

        Raises:
            ConfigError: if `truncation` is outside [0, 1].
            RecordError, CheckpointError: if a node is unknown or its checkpoint cannot be read.
        """
        self.check_generates()
        is_factor = type(truncation) in (int, float) and 0 <= truncation <= 1
        check(is_factor, "--truncation", "a number from 0 to 1", truncation)
        has_latents = self.model.step != "own"
        expected = "1, since a `Task` draws its own noise"
        check(has_latents or truncation == 1, "--truncation", expected, truncation)
        generators, local_states = {}, {}
        for node in nodes:
            saved = self.checkpoint(node)
            generators[node], local_states[node] = saved.generator, saved.local
        return Sampler(
            self.model,
            generators,
            self.class_names,
            seed,
            truncation,
            latent_stream(self.directory.path),
            local_states,
        )

    def scores(
        self, data_dir: Path, samples: int | None = None, data: str | None = None
    ) -> dict[str, Scores]:
        """Computes the scores, such as FID, of every saved generator, and returns them by node.

        Args:
            data_dir: folder of the data sets.
            samples: generated images per generator; `None`: as many as during the run.
            data: the path of real images to score against; `None`: those that each node had.
        Raises:
            RecordError: if nothing is saved.
            DataError, CheckpointError: for data or networks that cannot be read.
        """
        score = self.config.score
        score = msgspec.structs.replace(score, samples=samples or score.samples)
        prepared = self.prepared(data_dir, score, data)
        by_node = {}
        for node in self.saved_nodes:
            scoring, generator_P = prepared(node).scoring, self.checkpoint(node).generator
            measure = scoring.score if self._is_earlier(node) else scoring._result_scores
            by_node[node] = measure(generator_P, node)
        return by_node

    def _is_earlier(self, node: str) -> bool:
        """Returns whether these are a node's best networks, and it ended with another generator."""
        last = replace(self, kept="last")
        if self.kept != "best" or not last.file(node).is_file():
            return self.kept == "best"
        return not self.checkpoint(node).generator.equal(last.checkpoint(node).generator)

    def quality(
        self, data_dir: Path, samples: int | None = None, data: str | None = None
    ) -> tuple[dict[str, MeasuredQuality], dict[str, Any]]:
        """Measures FID, precision, recall and other quality metrics of every saved generator.

        Args:
            data_dir: the folder of the data sets.
            samples: images per generator; `None`: `score.final_samples`, or else 10,000.
            data: the path of real images to compare with; `None`: those that each node had.
        Returns:
            The metrics by node, and their statistics over all nodes as `summary.json` stores them.
        Raises:
            RecordError, DataError, CheckpointError: if networks or images cannot be read.
        """
        self.check_generates()
        score = self.config.score
        samples = samples or score.final_samples or QUALITY_SAMPLES
        score = msgspec.structs.replace(score, final_samples=samples)
        prepared = self.prepared(data_dir, score, data)
        measured = {
            node: prepared(node).scoring.quality(self.checkpoint(node).generator, node)
            for node in self.saved_nodes
        }
        return measured, quality_summary(prepared(self.saved_nodes[0]), measured) or {}

    def prepared(
        self, data_dir: Path, score: ScoreConfig, data: str | None, *, trains: bool = False
    ) -> Callable[[str], LoadedPlan]:
        """Returns a function that takes a node id and loads the `LoadedPlan` for scoring it.

        `score` replaces the run's score settings. `data` is the path of the real images to use;
        `None` means those that the node trained on.
        """
        if not self.saved_nodes:
            raise RecordError(
                message="the run has no saved networks", at=str(self.directory.path / "nodes")
            )
        overlay = str(self._overlay_file)
        site = (stored_config(self.directory) if trains else self.config).site
        config = msgspec.structs.replace(
            without_code(self.config), overlay=overlay, nodes=None, score=score, site=site
        )

        @cache
        def of_images(place: str | None) -> LoadedPlan:
            whole = {} if place is None else {"partition": "iid", "images": None}
            # Images given by the user are compared with the generator's output for all sites.
            own = msgspec.structs.replace(score, all_sites=score.all_sites and data is None)
            changed = msgspec.structs.replace(config, data=place, score=own, **whole)
            # Any number of images can be compared with, but a site's own may have small classes
            # that the run lacks, and the setting tells which these are.
            is_compared = data is not None and not trains
            if is_compared and not image_product.unlisted_classes(changed):
                site = msgspec.structs.replace(config.site, min_patients=1)
                changed = msgspec.structs.replace(changed, site=site)
            say = self.say
            if data is None and not is_public(config):
                say = image_product.without_plan(say)
            plan = prepare_results(changed, data_dir, stored_splits(self.directory), say)
            if config.mask_void and not trains:  # samples have no void pixels to compare with
                plan = replace(plan, dataset=plan.dataset._without_void())
            plan.read_local_states({node: self.file(node) for node in self.saved_nodes})
            return plan

        def of_node(node: str) -> LoadedPlan:
            if data is None and config.dataset == OWN:
                if (place := remembered(self.directory.path, node)) is None:
                    raise ConfigError(
                        message=f"this machine has no real images to score `{node}` against",
                        at="--data",
                        hint="give `--data PATH`, or see past scores with `p2pgan logs summary`",
                    )
                return of_images(place)
            return of_images(data)

        return of_node

    def draw_pictures(self) -> list[Path]:
        """Draws the run's figures into `pictures/`, and returns the paths of the PNG files.

        They show samples of several nodes, score curves, the overlay and, if it was logged, how
        well the discriminators tell real from generated images in each class. Each is also saved as
        PDF and SVG.

        Raises:
            RecordError: if a file cannot be written.
        """
        # Imported here, so that a run does not wait for matplotlib at its start.
        from p2pgan.views.run_figures import draw_run

        _make_folder(self.directory.pictures)
        shown = [] if self.is_single else spread_out(self.saved_nodes, PICTURED_NODES)
        until = shown_until(self.directory)  # the folder is passed on
        shown = [node for node in shown if self.checkpoint(node).iterations <= until]
        images = {node: self.images(node, PICTURED_SAMPLES, self.config.seed) for node in shown}
        return draw_run(self.directory, self.overlay, self.config.algorithm, images)


def _not_kept(kept: str, at: Path) -> CheckpointError:
    maker = "train until a node is scored" if kept == "best" else "run `p2pgan personalise` first"
    return CheckpointError(
        message=f"there is no {kept} checkpoint (`{kept}.safetensors`)",
        at=str(at),
        hint=f"{maker}, or use `--checkpoint last`",
    )


def _make_folder(path: Path) -> None:
    try:
        path.mkdir(exist_ok=True)
    except OSError as error:
        why = error.strerror or str(error)
        message = f"cannot create the folder: {why}"
        raise RecordError(message=message, got=why, at=str(path)) from None

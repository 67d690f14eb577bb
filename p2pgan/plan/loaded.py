"""A prepared run: its shards, initial networks and random streams, and cohorts to train.

Simulator and daemons prepare their plan here, from the same streams, so that a node gets the
same shard, initial weights, batches and latents in both.
"""

import hashlib
import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property, partial
from pathlib import Path

import numpy as np
import torch
from torch import Tensor

from p2pgan import image_product
from p2pgan.config.robust import DATA_KINDS
from p2pgan.data.datasets import OWN, Dataset
from p2pgan.data.memory import Stream
from p2pgan.data.poisoning import poisoned
from p2pgan.data.samplers import BatchSampler
from p2pgan.errors import CheckpointError
from p2pgan.files import is_file
from p2pgan.gan.checkpoint import about_of, load
from p2pgan.gan.cohort import Cohort, Inputs, game_of
from p2pgan.gan.family import Setup, ShardedImages
from p2pgan.gan.hardware import Hardware
from p2pgan.gan.judges import Asking
from p2pgan.gan.latents import LatentSource, LatentStreams
from p2pgan.gan.model import Model
from p2pgan.gan.modules.averages import Averages
from p2pgan.gan.modules.game import ModuleGame
from p2pgan.gan.players import CARRIED_MAX
from p2pgan.gan.scoring import sums as sums_module
from p2pgan.gan.scoring.scores import Reference, Scores
from p2pgan.gan.stores import Store, Stores, StoreSettings, origin_of
from p2pgan.gan.tasks import Task
from p2pgan.overlay.group_file import history_of
from p2pgan.plan.basis import Basis
from p2pgan.plan.batches import PrivacyCost, PrivateBatches, RealBatches, ShardBatches
from p2pgan.plan.gpus import ON_CPU, Placement
from p2pgan.plan.inheritance import earlier_config
from p2pgan.plan.plan import Plan
from p2pgan.plan.scoring import LossScoring, Scoring
from p2pgan.plan.slots import moves_of
from p2pgan.seeds import EVERYONE, stream
from p2pgan.types import NETS, Net
from p2pgan.user_code import identity, is_own


@dataclass(frozen=True)
class LoadedPlan(Plan):
    """A run that is ready to train: its resolved settings, model, overlay and loaded images.

    `shards` maps each node id to the indices of its training images in `dataset`. In centralized
    training, a single node has them all.
    """

    dataset: Dataset
    shards: Mapping[str, np.ndarray]
    whole: Dataset
    """The full data set. `dataset` is a subset of it if the setting `images` limits the count."""
    tests: Mapping[str, np.ndarray] = field(default_factory=dict, kw_only=True)
    """Positions of test images that only one node has; empty: all nodes share them."""
    secret: int | None = field(default=None, repr=False)
    """If set, privacy noise comes from a cryptographic generator, and not from the run's seed."""
    own_classes: tuple[str, ...] = field(default=(), repr=False)
    """Class names by label, for a node's own or in-memory images. Peers may have other names."""
    streams: Mapping[str, Stream] = field(default_factory=dict, repr=False)
    """Each node's data stream, if a `Task` trains on data that the program passed in."""
    local_states: dict[str, Callable[[], bytes]] = field(default_factory=dict, repr=False)
    """How to get each node's local state of a `Task`. The latest `cohort` of a node sets it."""
    averages: Averages = field(default_factory=dict, kw_only=True, repr=False)
    """The local moving averages of a `Task` that take part in the last step."""
    placement: Placement = field(default=ON_CPU, kw_only=True, repr=False)
    """Where it computes. `config.device` stays as it was given, so that a stored run can move."""
    basis: Basis | None = field(default=None, kw_only=True, repr=False)
    """What it was resolved from."""

    def local_state(self, node: str) -> bytes:
        if node == EVERYONE:  # a preview shows the first node's generator
            node = next(iter(self.local_states), node)
        return self.local_states[node]() if node in self.local_states else b""

    def read_local_states(self, checkpoints: Mapping[str, Path]) -> None:
        """Makes scores and samples use the local states of a `Task` in these nodes' checkpoints."""

        def read(path: Path) -> bytes:
            return load(path, self.model).local if is_file(path) else b""

        if self.model.step == "own":
            self.local_states.update({n: partial(read, path) for n, path in checkpoints.items()})

    @property
    def architecture(self) -> str:
        """A short hash of the model, algorithm and formats, which must match between peers."""
        config = self.config
        agreed: tuple[object, ...] = (
            config.train.conditional,  # the same vectors, but other latents
            [self.moments(net) for net in NETS],  # other vectors, or another use of the same
            [self.codecs[net] for net in NETS],  # other bytes
            config.final,  # the messages of another last step would be faults
        )
        if images := self.algorithm.images_sent(config):
            agreed += (images,)
        agreed += tuple(self.sparse.values())
        if config.train.projection:
            agreed += ("projection",)
        if config.train.tracking:
            agreed += ("tracking",)
        if self.is_paired:
            agreed += ("pairs", config.seed)  # the seed draws the partners
        if config.withdrawn_slots:
            agreed += (sorted(config.withdrawn_slots),)
        if config.edition:  # not even `daemon.may_differ` lets two editions merge
            agreed += (config.edition,)
        if self.counts_samples:
            agreed += ("samples",)
        if is_own(config.train.loss):
            agreed += (identity(config.train.loss),)
        rules = [config.robust.rule(net)[1] for net in NETS]
        agreed += tuple(identity(rule) for rule in rules if is_own(rule))
        agreed += self.system.agreed(self.dataset.name, self.nodes)
        parts = (
            identity(self.model.name),
            self.model.digest(),
            identity(self.algorithm.name),
            *agreed,
        )
        return hashlib.blake2b(repr(parts).encode(), digest_size=8).hexdigest()

    def counted(self, node: str) -> int | None:
        if not self.counts_samples:
            return None
        # A mixture holds noisy counts of its own, and the exact one would reveal single images.
        return 1 if self.model.kind.traits.is_private else len(self.shards[node])

    @property
    def class_names(self) -> tuple[str, ...]:
        return self.config.classes or self.dataset.class_names

    @property
    def data_name(self) -> str:
        return self.dataset.name

    @property
    def device(self) -> torch.device:
        """The device that holds the networks; with several GPUs, torch's current one."""
        return self.placement.device

    @property
    def machine(self) -> Hardware:
        """The threads, device type and precision with which a simulation trains."""
        engine = self.config.engine
        return Hardware(
            threads=self.threads,
            block_nodes=engine.block_nodes,
            share=self.round_nodes / len(self.nodes),
            is_gpu=self.device.type != "cpu",
            precision=engine.precision,
        )

    def exchanged_size(self, net: Net) -> int:
        """Returns how many numbers a node sends for the generator or the discriminator (`net`).

        A network of P values sends P, plus 2P if Adam's moments are sent, plus P for its latest
        update with `train.tracking`. Buffers such as batch-norm statistics have zero moments, which
        are sent anyway so that moments have the same layout as weights.
        """
        parts = (3 if self.moments(net) == "travel" else 1) + self.config.train.tracking
        return parts * self.model.networks[net].size

    @cached_property
    def first_vectors(self) -> Mapping[Net, Tensor]:
        return {**self.random_vectors, **self.given_vectors}

    @cached_property
    def _given_model(self) -> Model:
        """The model of the checkpoint `start_from`: this run's, perhaps with fewer classes."""
        kind = self.model.kind
        earlier = earlier_config(self.config.start_from) if kind.traits.gathers_classes else None
        known = earlier.classes if earlier and earlier.train.conditional else ()
        if known and self.model.classes and self.config.classes[: len(known)] == known:
            return self.model.with_classes(len(known))
        return self.model

    @cached_property
    def given_vectors(self) -> Mapping[Net, Tensor]:
        """The flat weights of each network in the checkpoint `start_from`; empty if it is unset.

        If the checkpoint has a moving average of the generator, that is used as the generator.

        Raises:
            CheckpointError: if they cannot be read, are of another model, or have diverged.
        """
        if self.config.start_from is None:
            return {}
        path = Path(self.config.start_from).expanduser()
        try:
            saved = load(path, self._given_model)
        except CheckpointError as error:
            found = sorted(path.glob("nodes/*/checkpoint.safetensors"))
            example = found[0] if found else "RUN/nodes/0/best.safetensors"
            hint = f"give the path of a checkpoint file, such as {example}"
            if about_of(path) is not None:
                hint = "copy `model`, `classes` and `train.conditional` from its run's `run.toml`"
            elif is_file(path):
                hint = error.hint or hint
            raise error.changed(at=f"--from {path}", hint=hint) from None
        vectors: dict[Net, Tensor] = {**saved.vectors, "G": saved.generator}
        if self.model.sites:
            image_product.move_sites(self._given_model, vectors["G"], moves_of(self.overlay))
            vectors["G"] = self._given_model.family.carried_over(
                vectors["G"], self.model, *self._carried_slots()
            )
        if not all(vector_P.isfinite().all() for vector_P in vectors.values()):
            raise CheckpointError(
                message="the checkpoint has diverged: its weights are not finite",
                at=f"--from {path}",
            )
        return vectors

    @property
    def scored_start(self) -> Tensor:
        first_P = self.first_vectors["G"]
        if not (self.model.sites and self.config.start_from):
            return first_P
        saved_P = load(Path(self.config.start_from).expanduser(), self._given_model).generator
        return saved_P if saved_P.shape == first_P.shape else first_P

    @property
    def earlier_iterations(self) -> float:
        if not (self.model.sites and self.given_vectors):
            return 0
        return self.model.family.youngest(self.given_vectors["G"])[1]

    @cached_property
    def _averaged(self) -> int:
        """The iterations of earlier editions that the generator's moving average goes on from."""
        is_continued = self.config.edition and history_of(self.overlay).continues
        return round(min(self.earlier_iterations, CARRIED_MAX)) if is_continued else 0

    def _carried_slots(self) -> tuple[list[int], list[int]]:
        """Returns the slots of a group's sites that go on, and of former ones that are kept."""
        history, table = history_of(self.overlay), self.size_table
        if table is None or not (self.config.edition and history.continues):
            return [], []
        # A robust rule lets no site correct its row at nodes that are not its neighbors.
        staying = self.nodes if table.is_trusting else ()
        return [*map(table.slot, staying)], [*map(table.slot, history.kept)]

    @cached_property
    def random_vectors(self) -> Mapping[Net, Tensor]:
        """Randomly initialized flat weights of each network, drawn from the run's seed."""
        rng = stream(self.config.seed, EVERYONE, "initial-weights")
        init = self.config.train.init
        return {net: self.model.networks[net].initial_vector(rng, init) for net in NETS}

    def initial_rows(self, nodes: int) -> dict[Net, Tensor]:
        """Returns the initial training state of each network: a matrix of `nodes` equal rows.

        A row holds, in this order: the flat weights; zeros for Adam's moments, if they are sent;
        zeros for the update and the correction of `train.tracking`; a copy of the weights for
        `train.proximal`; and another copy as the generator's moving average for `train.ema`. Parts
        whose setting is off are left out.
        """
        initial = self.first_vectors
        rows = {net: torch.zeros(1, self.exchanged_size(net)) for net in NETS}
        for net in NETS:
            rows[net][0, : len(initial[net])] = initial[net]
            if self.config.train.tracking:
                rows[net] = torch.cat([rows[net], torch.zeros(1, len(initial[net]))], 1)
            if self.config.train.proximal:
                rows[net] = torch.cat([rows[net], initial[net][None]], 1)
        if self.config.train.ema:
            rows["G"] = torch.cat([rows["G"], initial["G"][None]], 1)
        return {net: rows[net].to(self.device).repeat(nodes, 1) for net in NETS}

    def cohort(
        self,
        nodes: Sequence[str],
        *,
        threads: int | None = None,
        rows: dict[Net, Tensor] | None = None,
        asking: Asking | None = None,
    ) -> Cohort:
        """Returns a new `Cohort`, which trains the networks of several nodes in batched steps.

        Args:
            nodes: the ids of the nodes.
            threads: CPU threads to train on; `None`: as configured for the run.
            rows: the state from `initial_rows`, which training modifies in place; `None`: a new
                one.
            asking: for `gossip-feedback`, how the nodes get feedback from each other's
                discriminators. All nodes are then trained in one batched computation.
        """
        machine = self.machine
        if asking is not None:
            machine = replace(machine, block_nodes=len(nodes))
        return Cohort(
            self.model,
            self.config.train,
            rows or self.initial_rows(len(nodes)),
            replace(self._inputs(nodes), asking=asking),
            replace(machine, threads=threads or machine.threads),
        )

    def _inputs(self, nodes: Sequence[str]) -> Inputs:
        assert self.config.batch_size is not None
        batches = self.batches(nodes)
        return Inputs(
            batches=batches,
            latents=self.latents(nodes),
            batch=self.config.batch_size,
            samplers=batches.samplers,
            stores=self._stores(nodes),
            private=batches.streams if isinstance(batches, PrivateBatches) else (),
            task=self._task(nodes),
            averaged=self._averaged,
        )

    def _task(self, nodes: Sequence[str]) -> Task | None:
        """Returns the special training step that the model needs; `None` for the standard one."""
        if self.model.step:
            return ModuleGame(game_of(self.config.train))
        if self.size_table is None:
            return None
        setup = Setup(
            config=self.config,
            table=self.size_table,
            device=self.device,
            given=self.given_vectors.get("G"),
            is_secret=self.secret is not None,
        )
        task: Task | None = self.model.family.task(self.images_of(nodes), setup)
        return task

    def _stores(self, nodes: Sequence[str]) -> Stores | None:
        """Returns each node's buffer of generated images that its discriminator is shown as real.

        Returns `None` unless the run uses replay or `gossip-samples`.
        """
        config, sent = self.config, self.algorithm.images_sent(self.config)
        if not (sent or self.replays):
            return None
        replay, classes = config.replay, np.arange(max(1, self.model.classes))
        images = sent
        if not sent:  # generate only as many as are shown before the next exchange
            iterations = self.exchange_every * self.period("G")
            steps = iterations * config.train.discriminator_steps
            shown = steps * (config.batch_size or 1) * (replay.share or 0.0)
            images = min(replay.images, math.ceil(shown))
        stores = [
            Store(
                origin_of(node),
                # A node that has trained alone knows no other classes.
                self.lessons.labels[self.shards[node]] if sent else classes,
                stream(config.seed, node, "store"),
            )
            for node in nodes
        ]
        rule = StoreSettings(images=images, share=replay.share, passes_on=replay.alone > 0)
        return Stores(self.model, rule, stores, is_conditional=config.train.conditional)

    @cached_property
    def lessons(self) -> Dataset:
        """The data that nodes train on: `dataset`, with any simulated data poisoning applied."""
        kind = self.config.attack.kind
        if kind not in DATA_KINDS:
            return self.dataset
        shards = {node: self.shards[node] for node in sorted(self.attackers)}
        return poisoned(self.dataset, shards, kind, self.config.seed)

    def images_of(self, nodes: Iterable[str]) -> ShardedImages:
        """Returns what these nodes train on, whichever model they train."""
        own, shards = self.lessons, {node: self.shards[node] for node in nodes}
        return ShardedImages(own.images, own.labels, shards, own.patients, own.masks, own.targets)

    def batches(self, nodes: Sequence[str]) -> RealBatches:
        """Returns a new source of real training batches for `nodes`; Poisson-sampled under DP."""
        config, seed, data = self.config, self.config.seed, self.images_of(nodes)
        assert config.batch_size is not None
        if config.privacy.is_on:
            return PrivateBatches(config, data, self.device, is_secret=self.secret is not None)
        samplers = [
            BatchSampler(
                data.shards[node],
                config.batch_size,
                stream(seed, node, "batches"),
                repeats=bool(self.tests) or self.model.kind.traits.has_large_batch,
            )
            for node in nodes
        ]
        return ShardBatches(data, samplers, self.device)

    def epsilon(self, iterations: int, node: str | None = None) -> float | None:
        """Returns the ε that `node` spends in `iterations`; by default the largest of any node.

        Returns `None` without differential privacy, or if no node is named and some nodes' image
        counts are private.
        """
        if not self.config.privacy.is_on:
            return None
        sizes = [self.size_of(each) for each in self.nodes] if node is None else []
        if None in sizes:  # each node keeps its own account
            return None
        return self.price.epsilon(min(map(self.units, [node] if node else self.shards)), iterations)

    def units(self, node: str) -> int:
        """Returns a node's number of privacy units: its patients if known, else its images."""
        return len(np.unique(self.dataset.patients_of(self.shards[node])))

    def size_of(self, node: str) -> int | None:
        """Returns the size of a node's shard, or `None` if that is private."""
        is_known = self.config.dataset != OWN and node in self.shards
        return len(self.shards[node]) if is_known else None

    @property
    def price(self) -> PrivacyCost:
        """The calculator of the ε that this run spends under differential privacy."""
        return PrivacyCost.of(self.config)

    def latents(self, nodes: Sequence[str]) -> LatentSource:
        """Returns a new seeded source of the generator's random inputs for each of `nodes`."""
        seed = self.config.seed
        streams = [
            LatentStreams(
                latents=stream(seed, node, "latents"),
                labels=stream(seed, node, "labels"),
                proportions=stream(seed, node, "proportions"),
            )
            for node in nodes
        ]
        classes = self.model.classes if self.config.train.conditional else 0
        return LatentSource(streams, self.model.latent, classes=classes, device=self.device)

    @property
    def _privacy_seed(self) -> int:
        return self.config.seed if self.secret is None else self.secret

    @cached_property
    def scoring(self) -> Scoring:
        """The object that computes this run's metrics, such as FID, for its kind of model."""
        return self._scoring_class()(
            plan=replace(self),  # a copy: a reference cycle would keep the images alive
            dataset=self.dataset,
            whole=self.whole,
            shards=self.shards,
            tests=self.tests,
            privacy_seed=self._privacy_seed,
            device=self.device,
        )

    def _scoring_class(self) -> type[Scoring]:
        return LossScoring if self.model.objective else Scoring

    def load_scorer(self) -> None:
        """Loads any scorer now, so that a lack of its weights stops the run before it begins."""
        if self.scoring.can_score and self.model.objective is None:
            _ = self.scoring.scorer

    @property
    def scorer_name(self) -> str:
        return self.config.scorer if self.model.objective else self.scoring.scorer.name

    def score(self, vector_P: Tensor, node: str, everybody: Reference | None = None) -> Scores:
        return self.scoring.score(vector_P, node, everybody)

    def score_real(self) -> Scores:
        return self.scoring.real_scores

    def samples(self, vector_P: Tensor, node: str) -> Tensor | None:
        return self.scoring.samples(vector_P, node)

    def judge(self, vector_P: Tensor, judge: str) -> float:
        return self.scoring.vote(vector_P, judge)

    def merit(self, net: Net, vector_P: Tensor, own: Mapping[Net, Tensor], node: str) -> float:
        return self.scoring.merit(net, vector_P, own, node)

    @property
    def sums_bytes(self) -> int:
        return self.scoring.sums_bytes

    def gives_sums(self, node: str) -> bool:
        return self.scoring.gives_sums(node)

    def sums(self, node: str) -> bytes:
        return self.scoring.sums(node)

    def everybody(self, totals: Iterable[tuple[int, bytes]]) -> sums_module.SharedReference | None:
        return sums_module.everybody(totals)

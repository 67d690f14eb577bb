"""What a configuration stands for: shards, networks, overlay and scores, ready to run.

Simulator and daemons prepare their experiment here, from the same streams, so that a node gets the
same shard, initial weights, batches and latents in both.
"""

import hashlib
import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path

import numpy as np
import torch
from torch import Tensor

from p2pgan.config.robust import DATA_KINDS
from p2pgan.config.toml import common_settings
from p2pgan.data.batches import BatchSampler
from p2pgan.data.datasets import OWN, SITES, Dataset, to_float
from p2pgan.data.partition import poisoned
from p2pgan.errors import CheckpointError
from p2pgan.gan.asking import Asking
from p2pgan.gan.checkpoint import about_of, load
from p2pgan.gan.cohort import Cohort, Inputs
from p2pgan.gan.latents import LatentSource, LatentStreams, images
from p2pgan.gan.machine import Machine, products_in
from p2pgan.gan.models import Model
from p2pgan.gan.scoring import glance as merits
from p2pgan.gan.scoring.glance import logits, recognition
from p2pgan.gan.scoring.quality import Quality, Yardstick
from p2pgan.gan.scoring.scorer import Scorer, load_scorer
from p2pgan.gan.scoring.scores import Reference, Scores, reference, score
from p2pgan.gan.scoring.sums import bytes_of, images_min
from p2pgan.gan.stores import Rule, Store, Stores, origin_of
from p2pgan.run.batches import RealBatches, ShardBatches
from p2pgan.run.plan import RunPlan
from p2pgan.run.private_data import Price, PrivateBatches
from p2pgan.run.shared_scores import (
    MOST_IMAGES,
    Guard,
    SharedReference,
    everybody,
    most_nodes,
    sums_of,
)
from p2pgan.seeds import EVERYONE, stream
from p2pgan.types import COORDINATOR, NETS, SUMMANDS_MIN, Net
from p2pgan.user_code import identity, is_own

JUDGED_IMAGES = 1000
"""Images of a shard that a vote rests on, if there are as many."""

OWN_WITH_COORDINATOR = ("coordinator", "dataset", "allow_disconnected")
"""Beside `config.LOCAL_KEYS`: how the coordinator and its workers wait for each other, the path of
a data set, of which the name counts, and what is asked of an overlay where all run is a star."""


TRAINING_AT_ONCE = 5_000
"""Of the training images that others are held against: 16 MB of MNIST, 61 MB of CIFAR-10."""


@dataclass(frozen=True)
class Experiment(RunPlan):
    """A prepared run.

    `shards` maps each node to the positions of its training images; for pooled algorithms the one
    node holds them all.
    """

    dataset: Dataset
    shards: Mapping[str, np.ndarray]
    whole: Dataset
    """The data set with all its training images, of which `dataset` may have fewer."""
    tests: Mapping[str, np.ndarray] = field(default_factory=dict)
    """Positions of test images that only one node has; empty: all nodes share them."""
    secret: int | None = field(default=None, repr=False)
    """Seed of what privacy rests on, where others may know the run's; `None`: that one does."""
    own_classes: tuple[str, ...] = field(default=(), repr=False)
    """Names by label, where images are a node's own or in memory; peers may have others."""

    @property
    def architecture(self) -> str:
        """A short hash of what peers must have in common to exchange vectors."""
        config = self.config
        agreed: tuple[object, ...] = (
            config.train.conditional,  # the same vectors, but other latents
            [self.moments(net) for net in NETS],  # other vectors, or another use of the same
            [self.codecs[net] for net in NETS],  # other bytes
            config.final,  # to who takes another last step, its messages are faults
        )
        if self.algorithm.sends_images:
            agreed += (config.replay.images,)
        if config.train.projection:
            agreed += ("projection",)
        if config.train.tracking:
            agreed += ("tracking",)
        if self.counts_samples:
            agreed += ("samples",)
        if is_own(config.train.loss):
            agreed += (identity(config.train.loss),)
        rules = [config.robust.rule(net)[1] for net in NETS]
        agreed += tuple(identity(rule) for rule in rules if is_own(rule))
        if self.algorithm.has_coordinator:  # workers do what one model is made of
            common = common_settings(config)
            for key in OWN_WITH_COORDINATOR:
                common.pop(key)
            agreed += (self.dataset.name, self.nodes, sorted(common.items()))
        parts = (
            identity(self.model.name),
            self.model.digest(),
            identity(self.algorithm.name),
            *agreed,
        )
        return hashlib.blake2b(repr(parts).encode(), digest_size=8).hexdigest()

    def counted(self, node: str) -> int | None:
        return len(self.shards[node]) if self.counts_samples else None

    @property
    def class_names(self) -> tuple[str, ...]:
        return self.config.classes or self.dataset.class_names

    @property
    def data_name(self) -> str:
        return self.dataset.name

    @property
    def scorer_name(self) -> str:
        return self.scorer.name

    @property
    def device(self) -> torch.device:
        """Where the networks live: on a machine with several GPUs, torch's current one."""
        if self.config.device == "cuda":
            return torch.device("cuda", torch.cuda.current_device())
        return torch.device(self.config.device)

    @property
    def machine(self) -> Machine:
        """What a simulation may use."""
        engine = self.config.engine
        return Machine(
            threads=self.threads,
            block_nodes=engine.block_nodes,
            share=self.round_nodes / len(self.nodes),
            is_gpu=self.device.type == "cuda",
            precision=engine.precision,
        )

    def exchanged_size(self, net: Net) -> int:
        """Values of a network as it is exchanged: P, or 3P if Adam's moments travel with it, and P
        more for its movement, with `train.tracking`.

        Moments have the layout of a vector. Those of buffers are always 0, and are sent for the
        sake of one layout: they are a few in a thousand.
        """
        parts = (3 if self.moments(net) == "travel" else 1) + self.config.train.tracking
        return parts * self.model.networks[net].size

    @cached_property
    def first_vectors(self) -> Mapping[Net, Tensor]:
        return {**self.random_vectors, **self.given_vectors}

    @cached_property
    def given_vectors(self) -> Mapping[Net, Tensor]:
        """The networks in `start_from`; of a generator its running mean, if it has one.

        Raises:
            CheckpointError: if they cannot be read, are of another model, or have diverged.
        """
        if self.config.start_from is None:
            return {}
        path = Path(self.config.start_from).expanduser()
        try:
            saved = load(path, self.model)
        except CheckpointError as error:
            hint = "name a file such as RUN/nodes/0/best.safetensors"
            if about_of(path) is not None:
                hint = "take `model`, `classes` and `train.conditional` from its run's `run.toml`"
            raise CheckpointError(
                expected=error.expected, got=error.got, at=f"--from {path}", hint=hint
            ) from None
        vectors: dict[Net, Tensor] = {**saved.vectors, "G": saved.generator}
        if not all(vector_P.isfinite().all() for vector_P in vectors.values()):
            raise CheckpointError(
                expected="finite weights", got="networks that have diverged", at=f"--from {path}"
            )
        return vectors

    @cached_property
    def random_vectors(self) -> Mapping[Net, Tensor]:
        """Untrained networks."""
        rng = stream(self.config.seed, EVERYONE, "initial-weights")
        init = self.config.train.init
        return {net: self.model.networks[net].initial_vector(rng, init) for net in NETS}

    def initial_rows(self, nodes: int) -> dict[Net, Tensor]:
        """Networks before the first iteration, the same for all nodes.

        Each is `(N, exchanged_size)`: moments that travel are behind the network, and 0, and so is
        its movement, with `train.tracking`; `(N, P)` corrections follow. With
        `train.proximal` a network follows once more, and with `train.ema` the generator's running
        mean, `(N, P)`: itself.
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
        """These nodes, about to start, each with its streams.

        Args:
            nodes: ids.
            threads: CPU threads to train on; `None`: those of the machine.
            rows: as `initial_rows` makes them, used in place; `None`: made here.
            asking: how they judge each other's images, if they do; they are then one block.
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
        )

    def _stores(self, nodes: Sequence[str]) -> Stores | None:
        """Where these nodes have their generated images, if they learn from any."""
        config, sends = self.config, self.algorithm.sends_images
        if not (sends or self.replays):
            return None
        replay, classes = config.replay, np.arange(max(1, self.model.classes))
        images = replay.images
        if not sends:  # no more than there is use for until the next exchange
            iterations = self.exchange_every * self.period("G")
            steps = iterations * config.train.discriminator_steps
            shown = steps * (config.batch_size or 1) * (replay.share or 0.0)
            images = min(images, math.ceil(shown))
        stores = [
            Store(
                origin_of(node),
                # Whoever has trained alone knows no other classes.
                self.lessons.labels[self.shards[node]] if sends else classes,
                stream(config.seed, node, "store"),
            )
            for node in nodes
        ]
        rule = Rule(images=images, share=replay.share, passes_on=replay.alone > 0)
        return Stores(self.model, rule, stores, is_conditional=config.train.conditional)

    @cached_property
    def lessons(self) -> Dataset:
        """What the nodes train on: `dataset`, where hostile members may have put other images."""
        kind = self.config.attack.kind
        if kind not in DATA_KINDS:
            return self.dataset
        shards = {node: self.shards[node] for node in sorted(self.attackers)}
        return poisoned(self.dataset, shards, kind, self.config.seed)

    def batches(self, nodes: Sequence[str]) -> "RealBatches":
        """Real images of these nodes, each one's stream at its start."""
        config, seed = self.config, self.config.seed
        assert config.batch_size is not None
        if config.privacy.is_on:
            shards = {node: self.shards[node] for node in nodes}
            secret = seed if self.secret is None else self.secret
            return PrivateBatches(config, self.lessons, shards, secret, self.device)
        samplers = [
            BatchSampler(
                self.shards[node],
                config.batch_size,
                stream(seed, node, "batches"),
                repeats=bool(self.tests),
            )
            for node in nodes
        ]
        return ShardBatches(self.lessons, samplers, self.device)

    def epsilon(self, iterations: int, node: str | None = None) -> float | None:
        """ε that so many iterations have cost an image of a node; `None`: nothing bounds it.

        Args:
            iterations: of that node.
            node: who; `None`: the one with the smallest shard, which pays most.
        """
        if not self.config.privacy.is_on:
            return None
        sizes = [self.size_of(each) for each in self.nodes] if node is None else []
        if None in sizes:  # they count for themselves
            return None
        shard = min(map(len, self.shards.values())) if node is None else len(self.shards[node])
        return self.price.epsilon(shard, iterations)

    def size_of(self, node: str) -> int | None:
        """Images of a node's shard, if all nodes can know; `None`: it alone does."""
        is_known = self.config.dataset != OWN and node in self.shards
        return len(self.shards[node]) if is_known else None

    @property
    def can_score(self) -> bool:
        """Whether there is anything that generated images could be held against."""
        return len(self.dataset.test_images) > 1

    @property
    def price(self) -> Price:
        """What iterations cost, where there is differential privacy."""
        return Price.of(self.config, is_split=self.algorithm.is_split)

    def latents(self, nodes: Sequence[str]) -> LatentSource:
        """Latents of these nodes, each one's streams at their start."""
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
    def sums_bytes(self) -> int:
        is_shared = self.config.score.shared and self.dataset.name in (OWN, SITES)
        size = bytes_of(self.scorer.features)
        return size if is_shared and len(self.nodes) <= most_nodes(size) else 0

    def gives_sums(self, node: str) -> bool:
        return len(self.tests.get(node, ())) >= images_min(self.scorer.features)

    def sums(self, node: str) -> bytes:
        """As `RunPlan.sums`. Where there is privacy, a test image pays for this alone, and as much
        as the training costs an image of the shard in the end."""
        rng = stream(self.config.seed, node, "test-images")
        chosen = rng.permutation(self.tests[node])[:MOST_IMAGES]
        parts = _float_parts(self.dataset.test_images[np.sort(chosen)])
        epsilon = self.epsilon(self.config.iterations, node)
        guard = None if epsilon is None else Guard(epsilon, self.config.privacy.delta)
        secret = self.config.seed if self.secret is None else self.secret
        return sums_of(self.scorer, parts, guard, stream(secret, node, "privacy-sums"))

    def everybody(self, totals: Iterable[tuple[int, bytes]]) -> SharedReference | None:
        return everybody(totals)

    @cached_property
    def simulated_everybody(self) -> SharedReference | None:
        """The same where one process has the images of all nodes; `None`: it has not, or they are
        too few."""
        if self.dataset.name != SITES or not self.config.score.shared:
            return None
        givers = [node for node in self.nodes if self.gives_sums(node)]
        return everybody((1, self.sums(n)) for n in givers) if len(givers) >= SUMMANDS_MIN else None

    def score(self, vector_P: Tensor, node: str, everybody: Reference | None = None) -> Scores:
        """Scores of one node's generator.

        The latents are the same at every call, so that a curve shows the generator and not the
        draw, and they come from a stream of their own: scoring changes nothing in training. Both
        scores of a generator that has diverged are NaN.
        """
        rng = stream(self.config.seed, node, "scores")
        images_KCHW = self._generated(vector_P, self.config.score.samples, rng)
        own = self.reference_of(node) if self.can_score else everybody
        return self.score_images(images_KCHW, own, everybody)

    @cached_property
    def sampled_nodes(self) -> Sequence[str]:
        """The nodes that save images on the way."""
        config = self.config.samples
        return spread_out(self._honest_generators, config.nodes) if config.images else ()

    def samples(self, vector_P: Tensor, node: str) -> Tensor | None:
        # A coordinator holds the generator of all its workers.
        if not (self.sampled_nodes if node == COORDINATOR else node in self.sampled_nodes):
            return None
        rng = sample_noise(self.config.seed)
        return self._generated(vector_P, self.config.samples.images, rng)

    def judge(self, vector_P: Tensor, judge: str) -> float:
        """A node's vote for a generator: the FID of its images against images of the node's shard.

        The shard's images and the latents are the same for every generator that the node judges, so
        that its votes differ by the generators alone. Infinity for one that has diverged.

        Args:
            vector_P: somebody else's generator; who has seen the shard is too well off.
            judge: id of the node that judges.
        """
        rng = stream(self.config.seed, judge, "judgement")
        shard = self.dataset.images[self.shards[judge]]
        chosen = _choose(shard, JUDGED_IMAGES, rng)  # every time: the latents come after it
        if judge not in self._judged_on:
            self._judged_on[judge] = reference(self.scorer, chosen)
        real = self._judged_on[judge]
        images_KCHW = self._generated(vector_P, self.config.score.samples, rng)
        if not images_KCHW.isfinite().all():
            return math.inf
        return score(self.scorer, real, images_KCHW).fid

    def merit(self, net: Net, vector_P: Tensor, own: Mapping[Net, Tensor], node: str) -> float:
        """As `RunPlan.merit`. Images and latents are the same every time."""
        rng = stream(self.config.seed, node, "merits")
        chosen = _choose(self.dataset.images[self.shards[node]], merits.IMAGES, rng)
        if net == "D":
            tried = torch.cat([chosen, self._generated(own["G"], len(chosen), rng)])
            return merits.discriminator_merit(
                self.model, vector_P, own["D"], tried, projection=self.config.train.projection
            )
        if node not in self._real_features:
            self._real_features[node] = merits.mean_features(self.scorer, chosen)
        images_KCHW = self._generated(vector_P, len(chosen), rng)
        return merits.generator_merit(self.scorer, self._real_features[node], images_KCHW)

    @cached_property
    def _real_features(self) -> dict[str, Tensor]:
        """Of each node's shard, for merits."""
        return {}

    def recognition(
        self, generator_P: Tensor, discriminator_P: Tensor, node: str, model: Model | None = None
    ) -> list[float]:
        """What a discriminator still knows of each class (`p2pgan.gan.scoring.glance`), on
        `score.samples` test images and as many generated ones.

        Images and latents are the same every time, and come from a stream of their own.

        Args:
            generator_P: whose images the discriminator has to tell from real ones.
            discriminator_P: the discriminator.
            node: where it is.
            model: which it belongs to; `None`: the run's.
        """
        data, rng = self.dataset, stream(self.config.seed, EVERYONE, "recognition")
        chosen = rng.permutation(len(data.test_labels))[: self.config.score.samples]
        rng = stream(self.config.seed, node, "recognition")
        generated = self._generated(generator_P, self.config.score.samples, rng)
        real = torch.from_numpy(to_float(data.test_images[chosen]))
        real_M, fake_K = (
            logits(
                model or self.model,
                discriminator_P,
                images,
                projection=self.config.train.projection,
            )
            for images in (real, generated)
        )
        labels_M = torch.from_numpy(data.test_labels[chosen]).long()
        return recognition(real_M, labels_M, fake_K, data.classes)

    def score_images(
        self, images_KCHW: Tensor, real: Reference | None = None, everybody: Reference | None = None
    ) -> Scores:
        """Scores of generated images; both are NaN if a generator has diverged.

        Args:
            images_KCHW: in [-1, 1].
            real: what they are held against; `None`: test images of all nodes.
            everybody: what else.
        """
        if not images_KCHW.isfinite().all():
            return Scores(fid=math.nan, ms=math.nan, samples=len(images_KCHW))
        return score(self.scorer, real or self.reference, images_KCHW, everybody)

    def part_of_all(self, vector_P: Tensor, node: str, count: int) -> Tensor:
        """A node's images among those of all nodes' generators together, `(K, C, H, W)`."""
        return self._generated(vector_P, count, stream(self.config.seed, node, "together"))

    def score_real(self) -> Scores:
        """Scores of training images in place of generated ones: what a perfect generator gets.

        Of all training images, also where `images` leaves the nodes fewer.
        """
        return score(self.scorer, self.reference, self.real_images(self.config.score.samples))

    def real_images(self, count: int) -> Tensor:
        """So many of all training images, the same every time, `(K, C, H, W)` in [-1, 1]."""
        return _choose(self.whole.images, count, stream(self.config.seed, EVERYONE, "sample"))

    @property
    def measured_nodes(self) -> list[str]:
        """The nodes whose quality is measured at the end."""
        return spread_out(self._honest_generators, self.config.score.final_nodes)

    @property
    def _honest_generators(self) -> Sequence[str]:
        return [node for node in self.generators if node not in self.attackers]

    def quality(self, vector_P: Tensor, node: str) -> Quality:
        """Quality of one node's generator, on `score.final_samples` images.

        As with `score`, the latents are the same at every call, and a stream of their own.
        """
        rng = stream(self.config.seed, node, "quality")
        return self.yardstick.quality(
            self._generated(vector_P, self.config.score.final_samples, rng)
        )

    def quality_real(self) -> Quality:
        """Quality of training images in place of generated ones: what a perfect generator gets.

        Its `nearest` is that of test images, which nobody has copied.
        """
        rng = stream(self.config.seed, EVERYONE, "sample")
        chosen = _choose(self.whole.images, self.config.score.final_samples, rng)
        return self.yardstick.real(chosen)

    def _generated(self, vector_P: Tensor, samples: int, rng: np.random.Generator) -> Tensor:
        conditional = self.config.train.conditional
        with products_in(self.config.engine.precision):
            return images(self.model, vector_P, samples, rng, conditional=conditional)

    @cached_property
    def _judged_on(self) -> dict[str, Reference]:
        """Of each judge's shard: half of what a vote costs, and the same for all its votes."""
        return {}

    @cached_property
    def scorer(self) -> Scorer:
        return load_scorer(self.config.scorer, self.device)

    @cached_property
    def reference(self) -> Reference:
        """Of as many test images as are generated (all, if there are fewer), as in the thesis."""
        rng = stream(self.config.seed, EVERYONE, "scores")
        chosen = _choose(self.dataset.test_images, self.config.score.samples, rng)
        return reference(self.scorer, chosen)

    def reference_of(self, node: str) -> Reference:
        """What a node's generator is held against: its own test images, where it has such."""
        if node not in self.tests:
            return self.reference
        if node not in self._own_references:
            rng = stream(self.config.seed, EVERYONE, "scores")
            tests = self.dataset.test_images[self.tests[node]]
            chosen = _choose(tests, self.config.score.samples, rng)
            self._own_references[node] = reference(self.scorer, chosen)
        return self._own_references[node]

    @cached_property
    def _own_references(self) -> dict[str, Reference]:
        return {}

    @cached_property
    def yardstick(self) -> Yardstick:
        """What `quality` holds images against: test images, and all training images."""
        rng = stream(self.config.seed, EVERYONE, "quality")
        data = self.dataset
        counts = np.bincount(data.labels, minlength=data.classes)
        return Yardstick(
            self.scorer,
            _choose(data.test_images, self.config.score.final_samples, rng),
            lambda: _float_parts(data.images),
            torch.from_numpy(counts / counts.sum()),
        )


def sample_noise(seed: int) -> np.random.Generator:
    """The stream of all saved samples, the same for every node and every time."""
    return stream(seed, EVERYONE, "saved-samples")


def _choose(images_u8: np.ndarray, count: int, rng: np.random.Generator) -> Tensor:
    """`count` images without repetition (all, if there are fewer), as floats.

    They stay in the order drawn, so that whoever takes only the first of them has a fair sample:
    the first half of MNIST's test images is cleaner than the second.
    """
    chosen = rng.permutation(len(images_u8))[:count]
    return torch.from_numpy(to_float(images_u8[chosen]))


def _float_parts(images_u8: np.ndarray) -> Iterator[Tensor]:
    """All images as floats, some at a time."""
    for start in range(0, len(images_u8), TRAINING_AT_ONCE):
        yield torch.from_numpy(to_float(images_u8[start : start + TRAINING_AT_ONCE]))


def spread_out(items: Sequence[str], count: int) -> list[str]:
    """At most `count` items, evenly spaced; the first, and the last unless it is one."""
    if len(items) <= count:
        return list(items)
    last = max(1, count - 1)
    return [items[round(i * (len(items) - 1) / last)] for i in range(count)]

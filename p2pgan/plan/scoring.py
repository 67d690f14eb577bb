"""How a run scores its networks: FID and MS, votes, merits, recognition and final quality.

Every metric draws its images and latents from its own stream, which restarts at each call. A curve
therefore shows changes in the generator and not sampling noise, and scoring does not affect
training. All nodes are scored on the same latents (`draws.py`).

Shape letters: P values of a network, K generated images, M real ones, C H W image.
"""

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Final, Literal

import numpy as np
import torch
from msgspec import structs
from torch import Tensor

from p2pgan.config.scorers import TRAINED
from p2pgan.data.datasets import OWN, SITES, Dataset
from p2pgan.gan.checkpoint import with_local
from p2pgan.gan.hardware import products_in
from p2pgan.gan.latents import images
from p2pgan.gan.model import Model
from p2pgan.gan.scoring import merit
from p2pgan.gan.scoring import sums as sums_module
from p2pgan.gan.scoring.quality import MeasuredQuality, Yardstick
from p2pgan.gan.scoring.scorer import Scorer, load_scorer
from p2pgan.gan.scoring.scores import (
    KnownReference,
    Origins,
    Reference,
    Scores,
    activations,
    reference,
    score,
)
from p2pgan.pixels import as_inputs, to_float
from p2pgan.plan.draws import DRAWS_MAX, Draws, Generators, in_even_order
from p2pgan.plan.plan import Plan
from p2pgan.record import schema
from p2pgan.seeds import EVERYONE, SecretStream, stream
from p2pgan.types import COORDINATOR, SUMMANDS_MIN, Net

JUDGED_IMAGES = 1000
"""Maximum number of a shard's images that a vote uses."""

TRAINING_AT_ONCE = 5_000
"""Training images converted to floats at a time: 16 MB of MNIST, 61 MB of CIFAR-10."""

_UNTRAINED_SAMPLES = 64
"""The images from which a slow scorer rates the untrained generator, whose FID is huge anyway."""


def scores_record(
    scores: Scores,
    shared: sums_module.SharedReference | None,
    *,
    iterations: int,
    epsilon: float | None,
    round_: int = 0,
    after: Literal["average", "agree"] | None = None,
) -> schema.Scores:
    """Returns the log record of a generator's scores.

    Args:
        scores: the measured scores.
        shared: the pooled statistics of all nodes' test images that `scores.fid_all` is based on.
        iterations: the number of iterations that the node has trained.
        epsilon: the privacy budget spent, if there is one.
        round_: the number of finished rounds.
        after: `average` or `agree`, if the scores were taken after that final phase of the run.
    """
    return schema.Scores(
        round=round_,
        iterations=iterations,
        fid=scores.fid,
        ms=scores.ms,
        samples=scores.samples,
        fid_all=scores.fid_all,
        nodes_all=None if shared is None else shared.nodes,
        images_all=None if shared is None else shared.real.samples,
        epsilon=epsilon,
        after=after,
        metrics=None if scores.metrics is None else {**scores.metrics},
        uncertainty=scores.uncertainty,
        initial_fid=scores.initial_fid,
    )


def as_logged(body: schema.Scores, model: Model) -> schema.Scores:
    """Returns the scores `body` for the log; for a non-GAN network, as an `Evaluated` record."""
    return schema.Evaluated(**structs.asdict(body)) if model.objective else body


@dataclass(frozen=True, kw_only=True, eq=False, repr=False)
class Scoring:
    """Computes FID and the other metrics of a run's networks, against the run's real images.

    The feature network and the statistics of real images are computed at first use, and cached.
    """

    plan: Plan
    dataset: Dataset
    whole: Dataset
    shards: Mapping[str, np.ndarray]
    tests: Mapping[str, np.ndarray]
    privacy_seed: int
    device: torch.device
    _test_references: dict[str, Reference] = field(default_factory=dict, init=False)
    _shard_references: dict[str, Reference] = field(default_factory=dict, init=False)
    _shard_features: dict[str, Tensor] = field(default_factory=dict, init=False)
    _initial_fids: dict[str, float] = field(default_factory=dict, init=False)

    @cached_property
    def scorer(self) -> Scorer:
        return load_scorer(self.plan.config.scorer, self.device)

    @property
    def can_score(self) -> bool:
        """Whether there are test images to compare generated ones with."""
        return len(self.dataset.test_images) > 1

    @property
    def has_all_sites(self) -> bool:
        """Whether this process has all sites' test images, and scores generators against them."""
        return self.plan.config.score.all_sites and self.dataset.name == SITES

    # FID and MS.

    def score(self, vector_P: Tensor, node: str, shared: Reference | None = None) -> Scores:
        """Scores a node's generator (flat weights `vector_P`) against the node's test images.

        If `shared`, the pooled statistics of all nodes' test images, is given, the result also has
        the FID against those.
        """
        return self._scored(vector_P, node, shared, draws=1)

    def _scored(self, vector_P: Tensor, node: str, shared: Reference | None, draws: int) -> Scores:
        own = self._real_for(node, shared)

        def of(weights_P: Tensor, pooled: Reference | None) -> Scores:
            return self._draws.scores({node: weights_P}, own, pooled, draws=draws)

        if self.dataset.name != OWN or not (self.plan.config.score.all_sites and self.shards):
            return of(vector_P, shared)
        scores = of(self.plan.for_site(vector_P, node), None)
        if shared is None:
            return scores
        mixed, uncertainty = of(vector_P, shared), scores.uncertainty
        if uncertainty and mixed.uncertainty:
            uncertainty = structs.replace(uncertainty, margin_all=mixed.uncertainty.margin_all)
        return replace(
            scores, fid_all=mixed.fid_all, samples=mixed.samples, uncertainty=uncertainty
        )

    def _real_for(self, node: str, shared: Reference | None) -> Reference:
        return shared if shared and not self.can_score else self.reference_of(node)

    def _result_scores(
        self, vector_P: Tensor, node: str, shared: Reference | None = None
    ) -> Scores:
        """Scores the generator that a run ends with, after any last step."""
        if self._result_draws > 1:
            return self._scored(vector_P, node, shared, self._result_draws)
        return self.score(vector_P, node, shared)

    @cached_property
    def _result_draws(self) -> int:
        """The draws for the final score of a generator that all nodes share: one for each node.

        A simulation thus spends the time that it saves by scoring the generator once. Every daemon
        scores its own copy, so slow scorers and a user's own networks keep to one draw.
        """
        plan = self.plan
        is_exact = plan.config.final == "agree" or (plan.config.final != "none" and plan.is_paired)
        is_cheap = plan.config.scorer in TRAINED and not (plan.model.outline or plan.model.sites)
        is_wanted = is_cheap and (is_exact or plan.system.hubs)
        return min(len(plan.nodes), DRAWS_MAX) if is_wanted else 1

    def _initial_fid(self, node: str, shared: Reference | None) -> float | None:
        """Returns the FID, or else the loss, of the network with which the run began."""
        plan, whose = self.plan, node if node in self.tests else EVERYONE
        if plan.model.objective and plan.model.step == "own":
            return None  # a task's `evaluate` may need the state that its steps build up
        if whose not in self._initial_fids:
            first_P = plan.scored_start.to(self.device)
            is_rough = plan.config.scorer not in TRAINED and plan.config.start_from is None
            count = min(self._samples, _UNTRAINED_SAMPLES) if is_rough else None
            self._initial_fids[whose] = (
                self.score(first_P, node)
                if plan.model.objective
                else self._draws.scores({node: first_P}, self._real_for(node, shared), count=count)
            ).fid
        return fid if math.isfinite(fid := self._initial_fids[whose]) else None

    def _pool_scores(self, generators: Generators, draws: int) -> Scores:
        """Scores the pooled samples of some generators against the common test images."""
        return self._draws.scores(generators, self.reference, draws=draws)

    def _pool_quality(self, generators: Generators) -> MeasuredQuality:
        return self._draws.quality(generators, self.yardstick)

    def score_images(self, images_KCHW: Tensor, real: Reference | None = None) -> Scores:
        """Computes FID and Inception score (MS) of images in [-1, 1]; NaN if any is not finite.

        `real` holds the statistics to compare with, by default those of the run's test images.
        """
        if not images_KCHW.isfinite().all():
            return Scores(fid=math.nan, ms=math.nan, samples=len(images_KCHW))
        return score(self.scorer, real or self.reference, images_KCHW)

    @cached_property
    def real_scores(self) -> Scores:
        """The scores of real training images, which a perfect generator would get."""
        return score(self.scorer, self.reference, self.real_images(self._samples))

    def real_images(self, count: int) -> Tensor:
        """Returns up to `count` random training images, the same at every call.

        They come from the whole data set, even if the setting `images` limits training to a subset.
        """
        order = in_even_order(self.whole.labels, stream(self._seed, EVERYONE, "sample"))
        return torch.from_numpy(to_float(self.whole.images[order[:count]]))

    def part_of_all(
        self, vector_P: Tensor, node: str, count: int, *, _label: int | None = None
    ) -> Tensor:
        """Generates `count` images from the flat generator weights `vector_P`.

        The latents are seeded by `node`, so images from several nodes can be pooled into one
        sample.
        """
        return self._generated(vector_P, count, stream(self._seed, node, "together"), node, _label)

    @cached_property
    def reference(self) -> Reference:
        """The feature statistics of up to `score.samples` test images, which FID compares with."""
        return self._reference(np.arange(len(self.dataset.test_images)))

    def reference_of(self, node: str) -> Reference:
        """Returns the feature statistics of a node's own test images, or else the common ones."""
        if node not in self.tests or self.has_all_sites:
            return self.reference
        if node not in self._test_references:
            places = self.tests[node]
            self._test_references[node] = self._reference(np.arange(places[0], places[-1] + 1))
        return self._test_references[node]

    def _reference(self, places: np.ndarray) -> Reference:
        rng = stream(self._seed, EVERYONE, "scores")
        images_MCHW, origins = self._tests(places, self._samples, rng)
        if len(images_MCHW) < 2:
            return reference(self.scorer, images_MCHW)
        return KnownReference.with_origins(activations(self.scorer, images_MCHW)[1], origins)

    def _tests(
        self, places: np.ndarray, count: int, rng: np.random.Generator
    ) -> tuple[Tensor, Origins]:
        """Draws up to `count` of the test images at `places`, with what their margin needs."""
        data = self.dataset
        chosen = places[in_even_order(data.test_labels[places], rng)[:count]]
        patients = chosen if data.test_patients is None else data.test_patients[chosen]
        origins = Origins(data.test_labels[chosen], patients, len(chosen) / max(1, len(places)))
        images_MCHW = torch.from_numpy(to_float(data.test_images[chosen]))
        return images_MCHW, origins

    # Statistics that nodes share of their own test images.

    @property
    def sums_bytes(self) -> int:
        """The size of the test images' feature statistics that a node shares; 0 if none."""
        if not (self.plan.config.score.shared and self.dataset.name in (OWN, SITES)):
            return 0
        size = 0 if self.has_all_sites else sums_module.bytes_of(self.scorer.features)
        return size if size and len(self.plan.nodes) <= sums_module.most_nodes(size) else 0

    def gives_sums(self, node: str) -> bool:
        """Whether a node has enough test images to share statistics of them."""
        return len(self.tests.get(node, ())) >= sums_module.images_min(self.scorer.features)

    def sums(self, node: str) -> bytes:
        """Returns the feature statistics of a node's test images, in a form that can be added.

        With differential privacy they are noised, so that test images get the same (ε, δ) guarantee
        as training images.
        """
        config = self.plan.config
        chosen = stream(self._seed, node, "test-images").permutation(self.tests[node])[
            : sums_module.MOST_IMAGES
        ]
        parts = _float_parts(self.dataset.test_images[np.sort(chosen)])
        epsilon = self.plan.epsilon(config.iterations, node)
        guard = (
            None if epsilon is None else sums_module.PrivacyBudget(epsilon, config.privacy.delta)
        )
        seeded = stream(self.privacy_seed, node, "privacy-sums")
        return sums_module.sums_of(
            self.scorer,
            parts,
            guard,
            seeded if self.privacy_seed == config.seed else SecretStream(),
        )

    @cached_property
    def shared_reference(self) -> sums_module.SharedReference | None:
        """The pooled feature statistics of all simulated sites' test images, for a common FID.

        It is `None` if the run does not pool statistics, or too few sites have enough test images.
        """
        if self.dataset.name != SITES or not self.plan.config.score.shared or self.has_all_sites:
            return None
        givers = [node for node in self.plan.nodes if self.gives_sums(node)]
        return (
            sums_module.everybody((1, self.sums(n)) for n in givers)
            if len(givers) >= SUMMANDS_MIN
            else None
        )

    # Metrics on a node's own shard.

    def vote(self, vector_P: Tensor, voter: str) -> float:
        """Returns a generator's FID against the training images of `voter`; infinity if diverged.

        The generator must be another node's, since one trained on those images would be favored.
        """
        rng = stream(self._seed, voter, "judgement")
        # Draw even if the reference is cached, because the latents follow in the same stream.
        chosen = _choose(self.dataset.images, JUDGED_IMAGES, rng, self.shards[voter])
        if voter not in self._shard_references:
            self._shard_references[voter] = reference(self.scorer, chosen)
        images_KCHW = self._generated(vector_P, self._samples, rng, voter)
        if not images_KCHW.isfinite().all():
            return math.inf
        return score(self.scorer, self._shard_references[voter], images_KCHW).fid

    def merit(self, net: Net, vector_P: Tensor, own: Mapping[Net, Tensor], node: str) -> float:
        """Quickly rates the flat weights `vector_P` of `net` on a node's training images.

        Higher is better. `own` holds the node's own networks. Nodes use the rating to reject
        harmful received networks.
        """
        rng = stream(self._seed, node, "merits")
        chosen = _choose(self.dataset.images, merit.IMAGES, rng, self.shards[node])
        if net == "D":
            tried = torch.cat([chosen, self._generated(own["G"], len(chosen), rng)])
            projection = self.plan.config.train.projection
            return merit.discriminator_merit(
                self.plan.model, vector_P, own["D"], tried, projection=projection
            )
        if node not in self._shard_features:
            self._shard_features[node] = merit.mean_features(self.scorer, chosen)
        images_KCHW = self._generated(vector_P, len(chosen), rng, node)
        return merit.generator_merit(self.scorer, self._shard_features[node], images_KCHW)

    # Diagnostics: recognition, saved samples and the final quality.

    def recognition(
        self, generator_P: Tensor, discriminator_P: Tensor, node: str, model: Model | None = None
    ) -> list[float]:
        """Returns, per class, how well a discriminator separates test images from generated ones.

        `model` is that of the discriminator, if it differs from the run's.
        """
        data, rng = self.dataset, stream(self._seed, EVERYONE, "recognition")
        chosen = rng.permutation(len(data.test_labels))[: self._samples]
        real = torch.from_numpy(to_float(data.test_images[chosen]))
        fake = self._generated(generator_P, self._samples, stream(self._seed, node, "recognition"))
        projection = self.plan.config.train.projection
        real_M, fake_K = (
            merit.logits(model or self.plan.model, discriminator_P, shown, projection=projection)
            for shown in (real, fake)
        )
        labels_M = torch.from_numpy(data.test_labels[chosen]).long()
        return merit.recognition(real_M, labels_M, fake_K, data.classes)

    @cached_property
    def sampled_nodes(self) -> Sequence[str]:
        """The nodes that save preview images from their generators during the run."""
        config = self.plan.config.samples
        return spread_out(self._honest_generators, config.nodes) if config.images else ()

    def samples(self, vector_P: Tensor, node: str) -> Tensor | None:
        """Generates a node's preview images from fixed latents; `None` if it saves no previews.

        A coordinator saves previews if any node is set to.
        """
        if not (self.sampled_nodes if node == COORDINATOR else node in self.sampled_nodes):
            return None
        count = self.plan.config.samples.images
        return self._generated(vector_P, count, sample_noise(self._seed), node)

    @property
    def measured_nodes(self) -> list[str]:
        """The nodes whose generators get the full quality evaluation at the end of the run."""
        return spread_out(self._honest_generators, self.plan.config.score.final_nodes)

    def quality(self, vector_P: Tensor, node: str) -> MeasuredQuality:
        """Computes FID, precision, recall and more from `score.final_samples` generated images."""
        return self._draws.quality({node: vector_P}, self.yardstick)

    def quality_real(self) -> MeasuredQuality:
        """Returns the quality metrics of real training images, as a perfect generator's baseline.

        The distance to the nearest training image is measured on test images instead, since it
        would be 0 for training images.
        """
        return self.yardstick.real(self.real_images(self.plan.config.score.final_samples))

    @cached_property
    def yardstick(self) -> Yardstick:
        """The evaluator that compares images with the run's test and training images."""
        data, rng = self.dataset, stream(self._seed, EVERYONE, "quality")
        counts = np.bincount(data.labels, minlength=data.classes)
        places = np.arange(len(data.test_images))
        images_MCHW, origins = self._tests(places, self.plan.config.score.final_samples, rng)
        return Yardstick(
            self.scorer,
            images_MCHW,
            lambda: _float_parts(data.images),
            torch.from_numpy(counts / counts.sum()),
            origins,
            None if data.patients is None else torch.from_numpy(data.patients),
        )

    @cached_property
    def _draws(self) -> Draws:
        return Draws(self.plan, self.scorer)

    @property
    def _seed(self) -> int:
        return self.plan.config.seed

    @property
    def _samples(self) -> int:
        return self.plan.config.score.samples

    @property
    def _honest_generators(self) -> Sequence[str]:
        return [node for node in self.plan.generators if node not in self.plan.attackers]

    def _generated(
        self,
        vector_P: Tensor,
        count: int,
        rng: np.random.Generator,
        node: str = EVERYONE,
        label: int | None = None,
    ) -> Tensor:
        config, model = self.plan.config, with_local(self.plan.model, self.plan.local_state(node))
        with products_in(config.engine.precision):
            conditional = config.train.conditional
            return images(model, vector_P, count, rng, conditional=conditional, label=label)


def sample_noise(seed: int) -> np.random.Generator:
    """Returns the RNG for the latents of preview images, equal for all nodes and rounds."""
    return stream(seed, EVERYONE, "saved-samples")


def _choose(
    images_u8: np.ndarray, count: int, rng: np.random.Generator, among: np.ndarray
) -> Tensor:
    """Draws up to `count` of the images at the indices `among`, and returns them as floats."""
    return torch.from_numpy(to_float(images_u8[rng.permutation(among)[:count]]))


def _float_parts(images_u8: np.ndarray) -> Iterator[Tensor]:
    """Yields all images as floats, in chunks."""
    for start in range(0, len(images_u8), TRAINING_AT_ONCE):
        yield torch.from_numpy(to_float(images_u8[start : start + TRAINING_AT_ONCE]))


def spread_out(items: Sequence[str], count: int) -> list[str]:
    """Returns at most `count` evenly spaced items: the first and, if `count` > 1, the last."""
    if len(items) <= count:
        return list(items)
    last = max(1, count - 1)
    return [items[round(i * (len(items) - 1) / last)] for i in range(count)]


AT_ONCE: Final = 500
"""The number of examples that are scored in one pass."""


class LossScoring(Scoring):
    """Scores a non-GAN network, such as a classifier, by its mean loss and its accuracy.

    The result reuses the fields for GANs: `fid` holds the loss, and `ms` the accuracy.
    """

    def score(self, vector_P: Tensor, node: str, shared: Reference | None = None) -> Scores:
        """Returns loss and accuracy on the node's own test examples, or else the common ones."""
        data = self.dataset
        is_common = node not in self.tests and not self.plan.model.outline
        key = vector_P.detach().cpu().numpy().tobytes() if is_common else None
        if key in self._latest:
            return self._latest[key]
        own = self.tests.get(node, np.arange(len(data.test_images)))
        chosen = stream(self._seed, EVERYONE, "scores").permutation(own)[: self._samples]
        scores = self._tested(vector_P, data.test_images[chosen], data.held_out_targets[chosen])
        if key is not None:
            self._latest.clear()
            self._latest[key] = scores
        return scores

    @cached_property
    def _latest(self) -> dict[bytes, Scores]:
        """The latest scores of a built-in network on the common test examples, by its weights.

        Under a coordinator, all nodes of a simulation hold the same network.
        """
        return {}

    def vote(self, vector_P: Tensor, voter: str) -> float:
        """Returns a network's loss on the training data of `voter`; infinity if it has diverged."""
        chosen = stream(self._seed, voter, "judgement").permutation(self.shards[voter])
        chosen, data = chosen[:JUDGED_IMAGES], self.dataset
        loss = self._tested(vector_P, data.images[chosen], data.training_targets[chosen]).fid
        return loss if math.isfinite(loss) else math.inf

    def merit(self, net: Net, vector_P: Tensor, own: Mapping[Net, Tensor], node: str) -> float:
        """Rates a network by 1 / its loss on the node's training data, so higher is better."""
        if net == "D":
            return 1.0
        loss = self.vote(vector_P, node)
        return 1 / loss if loss > 0 else math.inf

    @cached_property
    def real_scores(self) -> Scores:
        """A placeholder with NaN scores, since only GANs have a baseline from real images."""
        return Scores(math.nan, math.nan, min(self._samples, len(self.dataset.test_images)))

    @property
    def sums_bytes(self) -> int:
        return 0

    def gives_sums(self, node: str) -> bool:
        return False

    @cached_property
    def sampled_nodes(self) -> Sequence[str]:
        return ()

    def _tested(self, vector_P: Tensor, inputs: np.ndarray, targets: np.ndarray) -> Scores:
        model, count, loss, right = self.plan.model, len(inputs), 0.0, 0.0
        assert model.objective is not None
        if model.objective.classifies and (targets < 0).any():  # the loss ignores these examples
            inputs, targets = inputs[targets >= 0], targets[targets >= 0]
            if not (count := len(inputs)):
                return Scores(math.nan, math.nan, 0)
        views = model.generator.views(vector_P[None].to(self.device, copy=True))
        for start in range(0, count, AT_ONCE):
            x, wanted = (
                torch.from_numpy(part[start : start + AT_ONCE]).to(self.device)
                for part in (inputs, targets)
            )
            with torch.no_grad():
                x = as_inputs(x).view(1, -1, *model.image_shape)
                y = model.generator.apply(views, x, training=False)[0]
                if not y.isfinite().all():
                    return Scores(math.nan, math.nan, count)
                loss += float(model.objective.value(y, wanted)) * len(y)
            right += int((y.argmax(1) == wanted).sum()) if model.objective.classifies else math.nan
        return Scores(loss / count if math.isfinite(loss) else math.nan, right / count, count)

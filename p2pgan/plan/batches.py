"""Batches of real images for a cohort: plain ones, or Poisson samples for DP-SGD with their cost.

A private batch carries its clipping and noise terms, so no training step can bypass them.
"""

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import ClassVar

import msgspec
import numpy as np
import torch
from torch import Tensor

from p2pgan.config.model_kind import model_kind
from p2pgan.config.run import RunConfig
from p2pgan.config.training import PrivacyConfig
from p2pgan.data.samplers import BatchSampler, PoissonSampler
from p2pgan.devices import to_device
from p2pgan.errors import ConfigError
from p2pgan.gan import privacy as privacy_module
from p2pgan.gan.family import ShardedImages
from p2pgan.gan.latents import GPU_AT_ONCE
from p2pgan.gan.training_step import Batch
from p2pgan.pixels import as_inputs, scaled
from p2pgan.plan.systems import system_of
from p2pgan.seeds import NoiseSource, SecretStream, stream


class PrivateBatches:
    """Draws Poisson-sampled batches of real images for DP-SGD, for several nodes at once.

    Each batch carries the clipping bound and noise source that its training step must use.
    """

    STATE: ClassVar = {"streams": "streams"}

    def __init__(
        self,
        config: RunConfig,
        data: ShardedImages,
        device: torch.device,
        *,
        is_secret: bool = False,
    ) -> None:
        """Creates a sampler for each node of `data`.

        With `is_secret`, batches and noise come from a cryptographic generator. Otherwise they come
        from the run's seed, so anyone who knows it can subtract the noise.
        """
        assert config.batch_size is not None
        shards, patients, seed = data.shards, data.patients, config.seed
        self._privacy, self._batch = config.privacy, config.batch_size
        self._images = torch.from_numpy(data.images).to(device)
        self._labels = torch.from_numpy(data.labels).to(device)
        self.streams = [
            []
            if is_secret
            else [stream(seed, node, "privacy-batches"), stream(seed, node, "privacy-noise")]
            for node in shards
        ]
        """Each node's seeded streams of batches and noise, which simulations save."""
        sources: list[Sequence[NoiseSource]] = [
            pair or [SecretStream()] * 2 for pair in self.streams
        ]
        self.samplers = [
            PoissonSampler(shard, self._batch, rng, None if patients is None else patients[shard])
            for shard, (rng, _) in zip(shards.values(), sources, strict=True)
        ]
        self._noise = [noise for _, noise in sources]

    def __call__(self, nodes: Sequence[int], count: int) -> Iterator[Batch]:
        """Yields `count` batches, each with one row of images for every node index in `nodes`.

        Poisson samples differ in size, so shorter rows are padded and the padding is masked out.
        """
        for _ in range(count):
            drawn = [self.samplers[node].next() for node in nodes]
            index_NB = np.full((len(drawn), max(map(len, drawn))), -1)
            for row_B, own in zip(index_NB, drawn, strict=True):
                row_B[: len(own)] = own
            yield self._gather(to_device(index_NB, self._images.device), nodes)

    def _gather(self, index_NB: torch.Tensor, nodes: Sequence[int]) -> Batch:
        somewhere = index_NB.clamp(min=0)  # padding is masked out, so any image will do
        privacy = self._privacy
        terms = privacy_module.PrivacyTerms(
            present_NB=(index_NB >= 0).float(),
            streams=[self._noise[node] for node in nodes],
            clip=privacy.clip,
            noise=privacy.noise,
            batch=self._batch,
        )
        return Batch(scaled(self._images[somewhere].float()), self._labels[somewhere], terms)


@dataclass(frozen=True)
class PrivacyCost:
    """Computes the ε that DP training spends, given a node's image count and its iterations."""

    privacy: PrivacyConfig
    batch: int
    steps: int
    """The number of discriminator steps per iteration (L)."""
    is_split: bool
    """Whether all steps of an iteration see the same batch, as in MD-GAN."""
    is_once: bool = False
    """Whether the first iteration releases statistics, and later ones cost nothing."""

    @classmethod
    def of(cls, config: RunConfig) -> PrivacyCost:
        """Builds the ε calculator for `config`, whose `batch_size` must be set."""
        assert config.batch_size is not None
        is_split = system_of(config).steps_per_batch > 1
        steps = config.train.discriminator_steps
        is_once = model_kind(config.model).traits.is_private
        return cls(config.privacy, config.batch_size, steps, is_split, is_once)

    def spending(self, shard: int, iterations: int) -> privacy_module.Spending:
        """Returns the noise, sampling rate and step count from which ε is computed.

        They describe `iterations` iterations at a node with `shard` images. If L discriminator
        steps reuse one batch, they count as one step with noise `σ / √L`, the noise of their mean.
        """
        noise, rate = self.privacy.noise, self.batch / shard
        if self.is_once:
            return privacy_module.Spending(noise=noise, rate=1.0, steps=min(1, iterations))
        if self.is_split:
            return privacy_module.Spending(
                noise=noise / math.sqrt(self.steps), rate=rate, steps=iterations
            )
        return privacy_module.Spending(noise=noise, rate=rate, steps=iterations * self.steps)

    def epsilon(self, shard: int, iterations: int) -> float:
        return privacy_module.epsilon([self.spending(shard, iterations)], self.privacy.delta)

    def noise(self, shard: int, iterations: int) -> float:
        """Returns the noise multiplier σ at which training spends exactly `privacy.epsilon`.

        The training is `iterations` iterations at a node with `shard` images.
        """
        assert self.privacy.epsilon is not None
        rate, delta = self.batch / shard, self.privacy.delta
        if self.is_once:
            return privacy_module.noise_for(self.privacy.epsilon, delta, 1.0, 1)
        if self.is_split:
            sigma = privacy_module.noise_for(self.privacy.epsilon, delta, rate, iterations)
            return sigma * math.sqrt(self.steps)
        return privacy_module.noise_for(self.privacy.epsilon, delta, rate, iterations * self.steps)


def with_noise(config: RunConfig, shard: int) -> RunConfig:
    """Returns `config` with its target `privacy.epsilon` converted to a `privacy.noise`.

    The target also becomes `privacy.budget`, unless a budget is set. Without a target, `config` is
    returned unchanged.

    Args:
        config: a configuration whose `batch_size` is set.
        shard: the number of images at the node that has the fewest.
    Raises:
        ConfigError: if no amount of noise achieves that ε.
    """
    if config.privacy.epsilon is None:
        return config
    noise = PrivacyCost.of(config).noise(shard, config.iterations)
    budget = config.privacy.budget or config.privacy.epsilon
    privacy = msgspec.structs.replace(config.privacy, noise=noise, epsilon=None, budget=budget)
    return msgspec.structs.replace(config, privacy=privacy)


BATCHES_AT_ONCE = 200
"""Batches drawn at a time, to bound the memory of their indices. It does not change the draws."""


PIXELS_AT_ONCE = 200_000
"""Pixels converted to floats at a time: enough to amortize calls, few enough to fit the cache."""


_ON_GPU_BYTES_MAX = 2**30
"""Larger data sets stay in host memory, and each batch is copied to the GPU."""


class ShardBatches:
    """Draws batches of real images for several nodes that train in one process.

    Each node has its own sampler of indices into one shared copy of the images.
    """

    STATE: ClassVar = {"samplers": "samplers"}

    def __init__(
        self, data: ShardedImages, samplers: Sequence[BatchSampler], device: torch.device
    ) -> None:
        home = device if data.images.nbytes <= _ON_GPU_BYTES_MAX else torch.device("cpu")
        self._images = torch.from_numpy(data.images).to(home)
        targets = data.labels if data.targets is None else data.targets
        self._labels = torch.from_numpy(targets).to(home)
        self.samplers, self._device = samplers, device
        self._pixels_at_once = PIXELS_AT_ONCE * (1 if device.type == "cpu" else GPU_AT_ONCE)

    def __call__(self, nodes: Sequence[int], count: int) -> Iterator[Batch]:
        """Yields `count` batches, each with one row of images for every node index in `nodes`."""
        for start in range(0, count, BATCHES_AT_ONCE):
            taken = min(BATCHES_AT_ONCE, count - start)
            index_KNB = np.stack([self.samplers[node].take(taken) for node in nodes], 1)
            pixels = index_KNB[0].size * self._images[0].numel()
            index = to_device(index_KNB, self._images.device)
            for part in torch.split(index, max(1, self._pixels_at_once // pixels)):
                yield from self._gather(part)

    def _gather(self, index_KNB: Tensor) -> Iterator[Batch]:
        chosen = index_KNB.flatten()
        images: Tensor = as_inputs(to_device(self._images.index_select(0, chosen), self._device))
        labels = to_device(self._labels.index_select(0, chosen), self._device)
        labels_KNB = torch.unflatten(labels, 0, index_KNB.shape)
        images = images.view(*index_KNB.shape, *images.shape[1:])
        yield from map(Batch, images.unbind(), labels_KNB.unbind(), strict=True)


RealBatches = ShardBatches | PrivateBatches


def over_budget(cost: float, config: RunConfig, repeated: int = 0) -> ConfigError:
    """Returns the error for a run that would spend ε = `cost`, more than `privacy.budget`.

    The cost includes the `repeated` iterations, which earlier starts have lost.
    """
    needed, budget = f"{cost + 0.005:.2f}", config.privacy.budget
    granted = "none is set" if budget is None else f"it is {budget:g}"
    again = f"; that includes {repeated:,} which must be repeated" if repeated else ""
    return ConfigError(
        message=f"{config.iterations:,} iterations need a privacy budget of ε = {needed}, "
        f"but {granted}{again}",
        at="privacy.budget",
        hint=f"allow it with `--set privacy.budget={needed}`, or run fewer iterations",
    )

"""The family of the `mixture-` models, which are the default under differential privacy.

Shape letter: V values of the generator.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial

import numpy as np
import torch
from torch import Tensor, nn

from p2pgan.config.model_kind import ModelKind
from p2pgan.gan.building import model_from
from p2pgan.gan.family import Setup, ShardedImages
from p2pgan.gan.model import Family, Model
from p2pgan.gan.tasks import Losses
from p2pgan.gan.training_step import Block, Feed
from p2pgan.images.mixture import release
from p2pgan.images.mixture.generator import MixtureGenerator
from p2pgan.images.mixture.release import resized
from p2pgan.seeds import SecretStream, stream


@dataclass(frozen=True)
class MixtureTask:
    """Stands in for training: copies each node's privately fitted Gaussians into its generator.

    `releases` holds each node's Gaussians, and `slots` the section of the generator's table of
    components that each node owns.
    """

    slots: Sequence[int]
    releases: list[Tensor]

    def train(self, block: Block, feed: Feed, nodes: Sequence[int], iterations: int) -> Losses:
        del feed, iterations
        (index,) = nodes
        own = block.generator.tensors[-1][0, 0, self.slots[index]]
        if not own[0] > 0:  # a resumed simulation must not mix in a second release
            own.copy_(self.releases[index])
        return Losses(*np.zeros((2, 1), np.float32))


class MixtureFamily(Family):
    """A Gaussian mixture for each class, which is fitted once to noisy statistics."""

    @staticmethod
    def build(kind: ModelKind, classes: int) -> Model:
        unused = partial(nn.Linear, 1, 1)
        latent = MixtureGenerator.CHOOSERS + MixtureGenerator.NOISE + classes
        return model_from(
            kind, classes, MixtureGenerator, unused, latent=latent, batch_size=2, learning_rate=1e-3
        )

    def task(self, data: ShardedImages, setup: Setup) -> MixtureTask:
        releases = [self._release(data, setup, node) for node in data.shards]
        return MixtureTask([*map(setup.table.slot, data.shards)], releases)

    def _release(self, data: ShardedImages, setup: Setup, node: str) -> Tensor:
        """Fits the model to a node's images with noise, and returns its values."""
        model, shard = self.model, data.shards[node]
        units = shard if data.patients is None else data.patients[shard]
        _, patients, counts = np.unique(units, return_inverse=True, return_counts=True)
        return release.released(
            self._shape(model.sites[1]),
            data.images[shard],
            data.labels[shard] * bool(model.classes),
            1 / counts[patients],
            setup.config.privacy.noise,
            SecretStream() if setup.is_secret else stream(setup.config.seed, node, "privacy-noise"),
        )

    def _shape(self, slots: int) -> MixtureGenerator:
        return MixtureGenerator(*self.model.image_shape[:2], self.model.classes, slots)

    def blank_release(self, slots: int) -> Tensor:
        """Returns as many zeros as a site releases for a model with room for `slots` sites."""
        return self._shape(slots).table[0, 0]

    def resized_release(self, earlier: Tensor) -> Tensor:
        """Fits what a site has released for any number of sites into this model."""
        return resized(earlier, self._shape(self.model.sites[1]))

    def _components(self, generator_V: Tensor) -> Tensor:
        """Returns each slot's rows. A row starts with its presence, and then the sizes by class."""
        classes, slots = self.model.classes, self.model.sites[1]
        return self.sizes(generator_V).view(slots, MixtureGenerator.rows_of(classes, slots), -1)

    def class_sizes(self, generator_V: Tensor) -> Tensor:
        return self._components(generator_V).flatten(0, 1).T[1:]

    def erasure(self, *, has_rotated: bool) -> tuple[str, str]:
        return "the site's statistics", ""

    def anonymize(self, generator_V: Tensor, digest: Callable[[Tensor], str]) -> None:
        table = self._components(generator_V)
        table /= table[..., :1].where(table[..., :1] > 0, 1)  # the weights from averaging
        table.copy_(torch.stack(sorted(table, key=lambda rows: digest(rows.flatten()))))

"""Attacks a run's generator of the default model, as whoever holds its export can.

These are the three attacks of `p2pgan audit`. A study has far more unseen images than a site has,
so its figures vary less.
"""

from functools import partial

import numpy as np
import torch
from sklearn.metrics import roc_auc_score
from torch import Tensor

import p2pgan
from p2pgan.gan.scoring.membership import by_likelihood
from p2pgan.images.audit.joint import details_of
from p2pgan.images.joint.conditioning import Describer
from p2pgan.images.joint.features import Features, frozen_network
from p2pgan.images.joint.networks import JointGenerator
from p2pgan.pixels import to_float
from tools.studies.gossip import Images

_CPU = torch.device("cpu")

_DRAWS, _SAMPLES, _AT_ONCE = 2000, 300, 50
"""The prior's draws and the described samples of each class, and the images in a batch."""


class Attacker:
    """Scores images by how likely they are to have trained a generator."""

    def __init__(self, run: p2pgan.Run) -> None:
        modules = run.generator().cpu().modules()
        self._generator = next(one for one in modules if isinstance(one, JointGenerator))
        self._weights = dict(self._generator.weights.items())
        self._offered_KS = self._generator.offered(self._generator.sizes[..., 0])
        frozen = Features(frozen_network(run.settings["model"], _CPU))
        self._describe = Describer(self._generator, lambda views: frozen(*views), _CPU)

    def labels_of(self, images: Images) -> Tensor:
        """Returns the images' classes as the generator numbers them, which may know only one."""
        return torch.from_numpy(images.labels).long() * (len(self._offered_KS) > 1)

    def knows(self, images: Images) -> np.ndarray:
        """Returns for each image whether the generator makes its class."""
        return self._offered_KS.any(1)[self.labels_of(images)].numpy()

    def scores(self, images: Images) -> dict[str, Tensor]:
        batches = np.array_split(images.pixels, 1 + len(images.pixels) // _AT_ONCE)
        described, labels = torch.cat([*map(self._describe, batches)]), self.labels_of(images)
        wanted = details_of(torch.from_numpy(to_float(images.pixels)))
        return {
            "prior": self._fit(described, labels, *self._draws(_DRAWS)),
            "samples": self._fit(described, labels, *self._described_samples()),
            "decoder": (details_of(self._decoded(described, labels)) * wanted).sum(1),
        }

    def _fit(self, real: Tensor, labels: Tensor, made: Tensor, made_labels: Tensor) -> Tensor:
        return by_likelihood(real[:, : made.shape[1]].double(), labels, made.double(), made_labels)

    def _draws(self, each: int) -> tuple[Tensor, Tensor]:
        """Returns descriptions from the prior, and their classes."""
        labels = self._offered_KS.any(1).nonzero().flatten().repeat_interleave(each)
        slots = self._generator.pick(self._offered_KS[labels], torch.rand(len(labels)))
        noise = torch.randn(len(labels), self._generator.described)
        return self._generator.draw(self._weights, noise, labels, slots), labels

    def _described_samples(self) -> tuple[Tensor, Tensor]:
        drawn, labels = self._draws(_SAMPLES)
        batches = self._decoded(drawn, labels).split(_AT_ONCE)
        return torch.cat([*map(self._describe.of_floats, batches)]), labels

    def _decoded(self, descriptions: Tensor, labels: Tensor) -> Tensor:
        noise = torch.randn(len(labels), self._generator.NOISE)
        batches = (one.split(_AT_ONCE) for one in (noise, descriptions, labels))
        decode = partial(self._generator.decode, self._weights)
        return torch.cat([*map(decode, *batches, strict=True)])


@torch.no_grad()
def aucs(run: p2pgan.Run, members: Images, strangers: Images) -> dict[str, float]:
    """Returns the AUC with which each attack tells the run's training images from others."""
    torch.manual_seed(0)
    attacker = Attacker(run)
    members, strangers = (one.some(attacker.knows(one)) for one in (members, strangers))
    asked = Images(*map(np.concatenate, zip(members, strangers, strict=True)))
    is_member = np.arange(len(asked.labels)) < len(members.labels)
    scores = attacker.scores(asked)
    return {name: float(roc_auc_score(is_member, one)) for name, one in scores.items()}

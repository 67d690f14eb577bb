"""The groups of a site's images, and the table of group sizes that travels in the generator.

Shape letters: M images, D values of a thumbnail, K classes, S slots, J clusters, A axes.
"""

import hashlib
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Final

import numpy as np
import torch
from torch import Tensor
from torch.nn import functional

from p2pgan.gan.sites.networks import SiteGenerator
from p2pgan.pixels import to_float

_CLUSTERED_MAX: Final = 2000
"""Images of a class that its clusters are fitted to."""

_AT_ONCE: Final = 100
"""Images that are held as floats at their full size."""

_CLUSTER_USUAL, _CLUSTER_MIN = 100, 16
"""Mean and least images of a cluster. A smaller one would give its few images away."""

_AXES: Final = 12
_SIZE_UNIT: Final = 10_000
"""Images that count as 1 in the table, which keeps its values as small as weights."""


def _thumbnails(images_MCHW: Tensor) -> Tensor:
    return functional.adaptive_avg_pool2d(images_MCHW, 16).flatten(1).double()


@dataclass(frozen=True)
class Groups:
    """The k-means clusters of each class at one site. Only their sizes leave the site."""

    centres_KJD: Tensor
    axes_KJDA: Tensor
    """The first principal axes of each cluster, each divided by its standard deviation."""
    sizes_KJ: Tensor
    """Images, rounded to a quarter of an octave; 0 where there is no cluster."""

    @classmethod
    def of(
        cls,
        images: np.ndarray,
        labels: np.ndarray,
        shard: np.ndarray,
        shape_KJ: tuple[int, int],
        rng: np.random.Generator,
    ) -> "Groups":
        """Clusters the byte images at the positions `shard`."""
        values = 256 * images.shape[1]
        centres, sizes = torch.zeros(*shape_KJ, values).double(), torch.zeros(shape_KJ)
        axes = torch.zeros(*shape_KJ, values, _AXES).double()
        for label in np.unique(labels[shard]):
            places = rng.permutation(shard[labels[shard] == label])
            fitted = places[:_CLUSTERED_MAX]
            parts = np.split(fitted, range(_AT_ONCE, len(fitted), _AT_ONCE))
            x_MD = torch.cat([_thumbnails(torch.from_numpy(to_float(images[p]))) for p in parts])
            for cluster, own_MD in enumerate(_clusters(x_MD, shape_KJ[1])):
                centres[label, cluster] = centre_D = own_MD.mean(0)
                sizes[label, cluster] = len(own_MD) * len(places) / len(x_MD)
                _, spread, rows = torch.linalg.svd(own_MD - centre_D, full_matrices=False)
                count = min(_AXES, len(own_MD) // 4, int((spread > 1e-6).sum()))
                scale = len(own_MD) ** 0.5 / spread[:count]
                axes[label, cluster, :, :count] = rows[:count].T * scale
        return cls(centres, axes, (4 * sizes.log2()).round().div(4).exp2())

    def to(self, device: torch.device) -> "Groups":
        """Returns the same on a device."""
        return Groups(*(tensor.to(device) for tensor in vars(self).values()))

    def locate(self, images_BCHW: Tensor, labels_B: Tensor) -> tuple[Tensor, Tensor]:
        """Each image's cluster `(B,)` and its standardised place in it `(B, A)`."""
        offsets_BJD = _thumbnails(images_BCHW)[:, None] - self.centres_KJD[labels_B]
        distances_BJ = offsets_BJD.norm(dim=2).masked_fill(self.sizes_KJ[labels_B] == 0, torch.inf)
        clusters_B = distances_BJ.argmin(1)
        offsets_BD = offsets_BJD[torch.arange(len(labels_B), device=labels_B.device), clusters_B]
        places_BA = torch.einsum("bd,bda->ba", offsets_BD, self.axes_KJDA[labels_B, clusters_B])
        return clusters_B, places_BA.to(images_BCHW)


def _clusters(x_MD: Tensor, most: int) -> list[Tensor]:
    """Lloyd's algorithm on shuffled rows. It drops clusters that stay too small, one at a time."""
    centres_JD, steps = x_MD[: max(1, min(most, len(x_MD) // _CLUSTER_USUAL))], 0
    while True:
        nearest_M, steps = torch.cdist(x_MD, centres_JD).argmin(1), steps + 1
        members = sorted(
            (x_MD[nearest_M == j] for j in {*nearest_M.tolist()}), key=len, reverse=True
        )
        if steps > 10:
            if len(members[-1]) >= _CLUSTER_MIN or len(members) == 1:
                return members
            members.pop()
        centres_JD = torch.stack([own.mean(0) for own in members])


@dataclass(frozen=True)
class SizeTable:
    """Reads and writes `SiteGenerator.sizes` in a generator's vector, whose last values it is.

    A site writes its own slot before every training, and averaging carries it to all others.
    """

    shape: tuple[int, ...]
    slots: Mapping[str, int]
    is_trusting: bool
    """If not, all sites count equally, and a node takes a slot only from the site that owns it."""

    @classmethod
    def of(cls, shape: tuple[int, ...], nodes: Iterable[str], *, is_trusting: bool) -> "SizeTable":
        """Gives each node the slot of its id's hash, or the next free one while there is any."""
        slots, free = dict[str, int](), set(range(shape[1]))
        for node in nodes:
            slots[node] = _hashed(node) % shape[1]
            while free and slots[node] not in free:
                slots[node] = (slots[node] + 1) % shape[1]
            free.discard(slots[node])
        return cls(shape, slots, is_trusting)

    def slot(self, node: str) -> int:
        return self.slots.get(node, _hashed(node) % self.shape[1])

    def view(self, vector: Tensor) -> Tensor:
        """The table `(K, S, J)` of a generator's vector, sharing its memory."""
        return vector[-int(np.prod(self.shape)) :].view(self.shape)

    def write(self, table_KSJ: Tensor, node: str, images_KJ: Tensor) -> None:
        """Sets the sizes of a node's groups."""
        images_KJ = images_KJ.nan_to_num(0, 0, 0).clamp(min=0)
        unit = _SIZE_UNIT if self.is_trusting else images_KJ.sum().clamp(min=1e-9)
        table_KSJ[:, self.slot(node)] = images_KJ / unit

    @contextmanager
    def guarded(self, own_P: Tensor, arrivals: Mapping[str, Tensor]) -> Iterator[None]:
        """Replaces what a robust rule makes of the table by the old one and the senders' slots.

        A median would drop what only one site knows, and clipping would let a lie in slowly.
        """
        table_KSJ = self.view(own_P).clone()
        yield
        for sender, vector_P in arrivals.items():
            self.write(table_KSJ, sender, self.view(vector_P)[:, self.slot(sender)].to(own_P))
        self.view(own_P).copy_(table_KSJ)

    def only(self, vector_P: Tensor, node: str) -> Tensor:
        """A copy of a generator that makes the images of one node's site alone."""
        own_P, slot = vector_P.clone(), self.slot(node)
        self.view(own_P).zero_()[:, slot] = self.view(vector_P)[:, slot]
        return own_P


def _hashed(node: str) -> int:
    return int.from_bytes(hashlib.sha256(node.encode()).digest()[:4]) % SiteGenerator.SLOTS

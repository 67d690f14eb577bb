"""Clusters a site's images into groups, and keeps the table of group sizes inside the generator.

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

from p2pgan._devices import beside_float64, float64_device
from p2pgan.gan.sites._shared.clusters import AT_ONCE, CLUSTER_MIN, CLUSTER_USUAL, Clustering
from p2pgan.gan.sites.networks import SiteGenerator
from p2pgan.pixels import to_float

_CLUSTERED_MAX: Final = 2000
"""The most images per class that are used to fit its clusters."""

_AXES: Final = 24
SIZE_UNIT: Final = 10_000
"""The number of images that counts as 1 in the table, to keep its values as small as weights."""


def _thumbnails(images_MCHW: Tensor) -> Tensor:
    return functional.adaptive_avg_pool2d(beside_float64(images_MCHW), 16).flatten(1).double()


@dataclass(frozen=True)
class Groups:
    """The k-means clusters of one data owner's (site's) images, computed separately per class.

    Other sites learn only the clusters' sizes and, in a `parts-` model, their sketches and
    flat backgrounds.
    """

    centres_KJD: Tensor
    axes_KJDA: Tensor
    """The first principal axes of each cluster, each divided by its standard deviation."""
    sizes_KJ: Tensor
    """The number of images per cluster, rounded to a quarter octave; 0 for unused clusters."""

    @classmethod
    def of(
        cls,
        images: np.ndarray,
        labels: np.ndarray,
        shard: np.ndarray,
        shape_KJ: tuple[int, int],
        rng: np.random.Generator,
        *,
        _clustering: Clustering | None = None,
    ) -> "Groups":
        """Clusters the uint8 images whose indices are in `shard`, separately for each class.

        `shape_KJ` is the number of classes and the maximum number of clusters per class.
        """
        values, way = 256 * images.shape[1], _clustering or Clustering()
        centres, sizes = torch.zeros(*shape_KJ, values).double(), torch.zeros(shape_KJ)
        axes = torch.zeros(*shape_KJ, values, _AXES).double()
        for label in np.unique(labels[shard]):
            places = rng.permutation(shard[labels[shard] == label])
            fitted = places[:_CLUSTERED_MAX]
            parts = np.split(fitted, range(AT_ONCE, len(fitted), AT_ONCE))
            x_MD = torch.cat([_thumbnails(torch.from_numpy(to_float(images[p]))) for p in parts])
            found = way.merged((way.divide or _clusters)(x_MD, shape_KJ[1]), x_MD, fitted)
            for cluster, own_MD in enumerate(found):
                centres[label, cluster] = centre_D = own_MD.mean(0)
                sizes[label, cluster] = len(own_MD) * len(places) / len(x_MD)
                _, spread, rows = torch.linalg.svd(own_MD - centre_D, full_matrices=False)
                count = min(_AXES, len(own_MD) // 4, int((spread > 1e-6).sum()))
                scale = len(own_MD) ** 0.5 / spread[:count]
                axes[label, cluster, :, :count] = rows[:count].T * scale
        return cls(centres, axes, (4 * sizes.log2()).round().div(4).exp2())

    def to(self, device: torch.device) -> "Groups":
        """Returns these groups for images on `device`."""
        exact = float64_device(device)
        return Groups(
            self.centres_KJD.to(exact), self.axes_KJDA.to(exact), self.sizes_KJ.to(device)
        )

    def locate(self, images_BCHW: Tensor, labels_B: Tensor) -> tuple[Tensor, Tensor]:
        """Assigns each image to the nearest cluster of its class.

        Returns the cluster indices, and each image's whitened PCA coordinates within its cluster.
        """
        is_unused_BJ = beside_float64(self.sizes_KJ[labels_B] == 0)
        labels_B = beside_float64(labels_B)
        offsets_BJD = _thumbnails(images_BCHW)[:, None] - self.centres_KJD[labels_B]
        distances_BJ = offsets_BJD.norm(dim=2).masked_fill(is_unused_BJ, torch.inf)
        clusters_B = distances_BJ.argmin(1)
        offsets_BD = offsets_BJD[torch.arange(len(labels_B), device=labels_B.device), clusters_B]
        places_BA = torch.einsum("bd,bda->ba", offsets_BD, self.axes_KJDA[labels_B, clusters_B])
        return clusters_B.to(images_BCHW.device), places_BA.to(images_BCHW)


def _clusters(x_MD: Tensor, most: int) -> list[Tensor]:
    """Runs k-means with at most `most` clusters, and returns the rows of `x_MD` in each cluster.

    The rows must be shuffled, since the first ones are the initial centers. Clusters with fewer
    than `CLUSTER_MIN` rows are dissolved one at a time, unless only one is left.
    """
    centres_JD, steps = x_MD[: max(1, min(most, len(x_MD) // CLUSTER_USUAL))], 0
    while True:
        nearest_M, steps = torch.cdist(x_MD, centres_JD).argmin(1), steps + 1
        members = sorted(
            (x_MD[nearest_M == j] for j in {*nearest_M.tolist()}), key=len, reverse=True
        )
        if steps > 10:
            if len(members[-1]) >= CLUSTER_MIN or len(members) == 1:
                return members
            members.pop()
        centres_JD = torch.stack([own.mean(0) for own in members])


@dataclass(frozen=True)
class SizeTable:
    """Reads and writes the table of image counts at the end of a `SiteGenerator`'s flat weights.

    The table has a count per class, site (data owner) and image cluster, which sets how often the
    generator samples that cluster. Each site writes its own section (slot) before it trains, and
    weight averaging spreads the counts to the other sites.
    """

    shape: tuple[int, ...]
    slots: Mapping[str, int]
    is_trusting: bool
    """Whether reported sizes are trusted. If not, all sites count equally, and a node accepts a
    slot only from the site that owns it."""
    is_relayed: bool = False
    """Whether a node that does not trust still fills the empty slot of a known site from any
    sender. Otherwise it could sample only its neighbors' images."""
    _withdrawn: tuple[int, ...] = ()
    """The slots for which the weights may still make the images of a site that has withdrawn."""

    @classmethod
    def of(
        cls,
        shape: tuple[int, ...],
        nodes: Iterable[str],
        *,
        is_trusting: bool,
        _withdrawn: tuple[int, ...] = (),
    ) -> "SizeTable":
        """Assigns each node its own section (slot) of the table of image counts, by hashing its id.

        On a collision the next free slot is used. Nodes share slots only once all are taken.
        """
        slots = dict[str, int]()
        table = cls(shape, slots, is_trusting, _withdrawn=_withdrawn)
        for node in nodes:
            slots[node] = table.slot(node)
        return table

    def slot(self, node: str) -> int:
        """Returns a node's slot. An unknown node gets the first free one from its hash on."""
        if node in self.slots:
            return self.slots[node]
        taken, count = {*self.slots.values()}, self.shape[1]
        first = _hashed(node)
        places = [(first + step) % count for step in range(count)]
        free = (place for place in places if place not in taken)
        return min(free, key=lambda place: place in self._withdrawn, default=places[0])

    def view(self, vector: Tensor) -> Tensor:
        """Returns a (class, site, cluster) view of the image counts in a generator's weights."""
        return vector[-int(np.prod(self.shape)) :].view(self.shape)

    def write(self, table_KSJ: Tensor, node: str, images_KJ: Tensor) -> None:
        """Writes a node's image counts per class and cluster into its section of `table_KSJ`."""
        images_KJ = images_KJ.nan_to_num(0, 0, 0).clamp(min=0)
        unit = SIZE_UNIT if self.is_trusting else images_KJ.sum().clamp(min=1e-9)
        table_KSJ[:, self.slot(node)] = images_KJ / unit

    @contextmanager
    def guarded(self, own_P: Tensor, arrivals: Mapping[str, Tensor]) -> Iterator[None]:
        """Keeps robust aggregation from corrupting the image counts in the weights `own_P`.

        On exit it restores the table, and then updates each sender's own section from the weights
        that it sent (`arrivals`). Otherwise a median would erase counts that only one site knows,
        and clipping would slowly let forged counts in.
        """
        table_KSJ = self.view(own_P).clone()
        yield
        for sender, vector_P in arrivals.items():
            self.write(table_KSJ, sender, self.view(vector_P)[:, self.slot(sender)].to(own_P))
        for node, slot in self.slots.items() if self.is_relayed else ():
            for vector_P in arrivals.values():
                if not table_KSJ[:, slot].any():
                    self.write(table_KSJ, node, self.view(vector_P)[:, slot].to(own_P))
        self.view(own_P).copy_(table_KSJ)

    def only(self, vector_P: Tensor, node: str) -> Tensor:
        """Returns a copy of a generator's weights that samples only images like `node`'s.

        The image counts of all other nodes are set to 0.
        """
        own_P, slot = vector_P.clone(), self.slot(node)
        self.view(own_P).zero_()[:, slot] = self.view(vector_P)[:, slot]
        return own_P


def _hashed(node: str) -> int:
    return int.from_bytes(hashlib.sha256(node.encode()).digest()[:4]) % SiteGenerator.SLOTS

"""Pools the classes of which a site has too few patients with the same classes at other sites.

For such a group, a site's row holds its *share*: its patients as a fraction of the site's limit.

| the table shows | the site's images of the class train |
| --- | --- |
| shares that sum to 1 | both networks, and the prior under a code that all sites share |
| less, but a site with enough patients | the decoder and the discriminator |
| neither | nothing |

The groups' profiles are shared like any others (`prior/sharing.py`). Each has the noise that its
own few patients need, so the prior knows a pooled class only roughly.

Every site also tells its share of each mask label, which is 1 if it has enough. A site that pools
leaves out the images that show a label until the shares of that label sum to 1.

Shape letters: K classes, S slots, L mask labels, M images.
"""

from dataclasses import replace
from functools import cached_property
from typing import NamedTuple

import numpy as np
import torch
from torch import Tensor

from p2pgan.devices import to_device
from p2pgan.images.joint.examples import SiteExamples
from p2pgan.images.joint.networks import JointGenerator


class _Waiting(NamedTuple):
    """The classes and the mask labels, from 0, of which all sites together have too few."""

    classes: tuple[int, ...] = ()
    mask_labels: tuple[int, ...] = ()


class SmallGroups:
    """Decides what a site trains on. It changes nothing for a site that pools no class."""

    def __init__(self, examples: SiteExamples, slot: int) -> None:
        self.whole, self._slot = examples, slot
        self._admitted: dict[_Waiting, SiteExamples] = {_Waiting(): examples}
        """The site's images without some classes and mask labels."""

    def _kept_M(self, waiting: _Waiting) -> np.ndarray:
        is_of_class_M = np.isin(self.whole.labels[self.whole.shard], waiting.classes)
        kept_M: np.ndarray = ~is_of_class_M & ~self.whole.shows_ML[:, waiting.mask_labels].any(1)
        return kept_M

    def _label_shares_L(self, waiting: _Waiting) -> Tensor:
        """Returns the site's share of each mask label, among the images that are not waiting."""
        shows_LM = self.whole.shows_ML.T & self._kept_M(waiting)
        patients = [len(np.unique(self.whole.patients[shows_M])) for shows_M in shows_LM]
        return (torch.tensor(patients) / self.whole.least).clamp(max=1)

    @cached_property
    def _whole_shares_L(self) -> Tensor:
        return self._label_shares_L(_Waiting())

    def _short_labels(self, own_L: Tensor, shares_SL: Tensor) -> tuple[int, ...]:
        """Returns the site's mask labels whose `own_L` shares and the others' sum to below 1."""
        known_SL = shares_SL.clamp(max=0) / JointGenerator.SHARE
        is_short_L = known_SL.sum(0) - known_SL[self._slot] + own_L < 0.999
        return tuple((is_short_L & (own_L > 0)).nonzero().flatten().tolist())

    def announce(self, sizes_KS: Tensor) -> None:
        """Replaces the image counts of the small classes in the site's row by their shares."""
        for label, share in self.whole.shares.items():
            sizes_KS[label, self._slot] = share * JointGenerator.SHARE

    def announce_labels(self, shares_SL: Tensor) -> None:
        """Writes the site's share of each mask label. Only a site that pools tells a small one."""
        own_L = self._whole_shares_L
        if not self.whole.pools:
            own_L = own_L.floor()
        elif short := self._short_labels(own_L, shares_SL):
            # Small labels keep their shares, or two that occur together would wait for each other.
            own_L = own_L.where(own_L < 1, self._label_shares_L(_Waiting((), short)))
        shares_SL[self._slot] = JointGenerator.SHARE * own_L

    def admitted(self, sizes_KS: Tensor, shares_SL: Tensor | None = None) -> SiteExamples | None:
        """Returns the images of the groups of which all sites together have enough, if any."""
        whole, is_offered_K = self.whole, JointGenerator.offered(sizes_KS).sum(1) > 0
        waiting = _Waiting(tuple(label for label in whole.shares if not is_offered_K[label]))
        if whole.pools and whole.masks is not None and shares_SL is not None:
            waiting = self._with_shrunk(waiting, shares_SL)
        if waiting not in self._admitted:
            self._admitted = {_Waiting(): whole, waiting: self._without(waiting)}
        return self._admitted[waiting] if len(self._admitted[waiting].shard) else None

    def _with_shrunk(self, waiting: _Waiting, shares_SL: Tensor) -> _Waiting:
        """Adds the classes and mask labels that are too small without the waiting images."""
        classes = self._without(waiting).shares.keys() - self.whole.shares.keys()
        labels = self._short_labels(self._label_shares_L(waiting), shares_SL)
        if not (classes or labels):
            return waiting
        more = _Waiting((*waiting.classes, *classes), (*waiting.mask_labels, *labels))
        return self._with_shrunk(more, shares_SL)

    def _without(self, waiting: _Waiting) -> SiteExamples:
        whole, kept_M = self.whole, self._kept_M(waiting)
        return replace(whole, shard=whole.shard[kept_M], patients=whole.patients[kept_M])

    def slots(self, labels: Tensor) -> Tensor:
        """Returns the slots under which the site teaches the prior these classes."""
        pooled = to_device(np.array([*self.whole.shares], np.int64), labels.device)
        is_pooled = torch.isin(labels, pooled)
        return torch.full_like(labels, self._slot).masked_fill(is_pooled, JointGenerator.SLOTS)


def merge_shares(sizes_KS: Tensor) -> None:
    """Replaces the sites' shares by their sum for each full pool, in the slot of no site."""
    is_full_K = JointGenerator.offered(sizes_KS)[:, -1] > 0
    sums_K = sizes_KS.clamp(max=0).sum(1)
    sizes_KS.clamp_(min=0)
    for label in is_full_K.nonzero().flatten().tolist():
        uses_S = sizes_KS.gt(0).sum(0) + len(sizes_KS) * sizes_KS[label].gt(0)
        sizes_KS[label, uses_S.argmin()] = sums_K[label]

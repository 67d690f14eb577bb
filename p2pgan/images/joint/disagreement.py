"""Finds sites whose images contradict the other sites': exchanged classes, or negatives.

It compares the mean description of each class at each site. `data check` takes these means from the
images. A run takes them from the prior, which every node holds anyway, so nothing more is sent.

Sites may differ as a whole, as scanners do. Two sites' classes are therefore compared after the
sites' mean difference is removed, which no exchange of labels changes.

Shape letters: M images, K classes, S slots, D description.
"""

import math
from collections import defaultdict
from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

import numpy as np
import torch
from torch import Tensor

from p2pgan.gan.family import OddSite
from p2pgan.images.joint.networks import JointGenerator, Weights
from p2pgan.images.joint.prior.flow import are_sound, normal
from p2pgan.images.joint.prior.profiles import mean_error

ITERATIONS_MIN: Final = 128
"""The iterations of a site after which the prior knows its classes well enough."""

_NEARER, _MUCH_NEARER = 0.7, 0.35
"""A class looks like another if its distance from that one is at most this share of the distance
from its namesake. The second share applies if the sites' mean difference is not removed."""

_EVIDENCE: Final = 3.0
"""The standard errors by which it must be nearer too."""

_COUNT_MAX: Final = 100
"""More images make a mean no more certain, since they are seldom independent."""

_VARIANCE_FLOOR: Final = 0.01

_WITNESSES: Final = 8
"""The most sites that one site is compared with."""

_DRAWS: Final = 32


class Summary(NamedTuple):
    """The descriptions of one class at one site."""

    mean_D: Tensor
    covariance_DD: Tensor
    size: float

    @classmethod
    def of(cls, descriptions_MD: Tensor, size: float) -> Summary:
        """Summarizes some descriptions of a class that has `size` images."""
        return cls(descriptions_MD.mean(0), descriptions_MD.T.cov(correction=0), size)


Classes = Mapping[int, Summary]
"""A site's classes, by label."""


@torch.no_grad()
def taught_classes(
    generator: JointGenerator, weights: Weights, sizes_K: Tensor, slot: int
) -> Classes:
    """Summarizes what the prior has learned of a site, whose classes have these sizes.

    Pooled classes are left out, since the prior does not know them by their site. The noise in a
    profile makes each mean as uncertain as that of fewer images.
    """
    labels = (sizes_K > 0).nonzero().flatten()
    noise_MD = normal(np.random.default_rng(0), _DRAWS // 2, generator.described, like=sizes_K)
    noise_MD = torch.cat([noise_MD, -noise_MD]).repeat(len(labels), 1) / generator.TEMPERATURE
    asked = labels.repeat_interleave(_DRAWS)
    drawn = generator.draw(weights, noise_MD, asked, torch.full_like(asked, slot))
    sound = [one[are_sound(one)] for one in torch.split(drawn, _DRAWS)]
    return {
        label: Summary.of(one, 1 / mean_error(generator.described, float(sizes_K[label])))
        for label, one in zip(labels.tolist(), sound, strict=False)
        if len(one) > _DRAWS // 2
    }


def findings(sites: Mapping[str, Classes], channels: int) -> list[OddSite]:
    """Returns the sites that contradict the others.

    Of two sites that contradict only each other, either may be right, and the later one is named.
    """
    witnesses = {site: _witnesses(site, sites) for site in sites}
    found = []
    for site, others in witnesses.items():
        opposed = [one for one in others if _are_negatives(sites[site], sites[one], channels)]
        if 2 * len(opposed) > len(others):
            found.append(OddSite(site, opposed, {}))
    negatives = {one.site for one in found}
    for site in (site for site in sites if site not in negatives):
        others = [one for one in witnesses[site] if one not in negatives]
        found += _mislabeled(site, others, sites)
    # A site is cleared if all that it contradicts are sites which more others contradict.
    found.sort(key=lambda one: len(one.others))
    return [
        one
        for place, one in enumerate(found)
        if not {*one.others} <= {later.site for later in found[place + 1 :]}
    ]


def _witnesses(site: str, sites: Mapping[str, Classes]) -> list[str]:
    """Returns the other sites with the most classes in common with this one."""
    common = {one: len(sites[site].keys() & sites[one].keys()) for one in sites if one != site}
    return sorted(filter(common.get, common), key=lambda one: -common[one])[:_WITNESSES]


def _mislabeled(site: str, others: list[str], sites: Mapping[str, Classes]) -> Iterator[OddSite]:
    """Yields a finding if a class looks like another at most of the sites that have both."""
    votes = defaultdict[tuple[int, int], list[str]](list)
    for other in others:
        for pair in _lookalikes(sites[site], sites[other]):
            votes[pair].append(other)
    agreed = {
        pair: voters
        for pair, voters in sorted(votes.items())
        if 2 * len(voters) > sum(sites[one].keys() >= {*pair} for one in others)
    }
    if agreed:
        voters = [one for one in others if any(one in some for some in agreed.values())]
        yield OddSite(site, voters, dict(agreed.keys()))


class _Scale:
    """Measures differences between two sites by the usual spread within their classes."""

    def __init__(self, own: Classes, other: Classes) -> None:
        covariances = [one.covariance_DD for one in (*own.values(), *other.values())]
        covariance_DD = torch.stack(covariances).mean(0)
        covariance_DD += _VARIANCE_FLOOR * torch.eye(len(covariance_DD))
        self.units_D = covariance_DD.diagonal().sqrt()
        self._correlations_DD = covariance_DD / self.units_D / self.units_D[:, None]

    def margin(self, difference_KD: Tensor, *compared: Summary) -> float:
        """Returns how much of a difference, in `units_D`, may be chance in the `compared` means.

        Values that vary together count once, so it goes by the spread along the difference.
        """
        along = (difference_KD @ self._correlations_DD * difference_KD).sum()
        variance = float(along / (difference_KD.square().sum() + 1e-12))
        return _EVIDENCE * math.sqrt(
            variance * sum(1 / min(one.size, _COUNT_MAX) for one in compared)
        )


def _lookalikes(own: Classes, other: Classes) -> Iterator[tuple[int, int]]:
    """Yields each of the `own` classes that is far nearer to another class of the `other` site
    than to its namesake there, with that class."""
    shared, labels, scale = sorted(own.keys() & other.keys()), [*other], _Scale(own, other)
    theirs_KD = torch.stack([one.mean_D for one in other.values()])
    offset_D = torch.stack([own[label].mean_D - other[label].mean_D for label in shared]).mean(0)
    for label in shared:
        for removed_D, share in ((offset_D, _NEARER), (0 * offset_D, _MUCH_NEARER)):
            differences_KD = (own[label].mean_D - removed_D - theirs_KD) / scale.units_D
            place = int(differences_KD.norm(dim=1).argmin())
            near_D, far_D = differences_KD[place], differences_KD[labels.index(label)]
            margin = scale.margin(far_D - near_D, own[label], other[labels[place]])
            if _is_nearer(near_D, far_D, share, margin):
                yield label, labels[place]
                break


def _are_negatives(own: Classes, other: Classes, channels: int) -> bool:
    """Returns whether a site's classes have the opposite colors and shapes of their namesakes'.

    A site that is merely brighter has opposite colors too, so the test must also hold without the
    sites' mean colors.
    """
    shared, scale = sorted(own.keys() & other.keys()), _Scale(own, other)
    means_2KD = torch.stack([torch.stack([one[k].mean_D for k in shared]) for one in (own, other)])
    whole_2KD = means_2KD / scale.units_D
    columns = JointGenerator.columns_of(channels)
    # A negative has the same contrast, and a texture that no rule predicts.
    whole_2KD[..., columns["contrast"]] = whole_2KD[..., columns["texture"].start :] = 0
    pattern_2KD = whole_2KD.clone()
    pattern_2KD[..., columns["color"]] -= pattern_2KD[..., columns["color"]].mean(1, keepdim=True)
    least = [min((one[k] for k in shared), key=lambda each: each.size) for one in (own, other)]
    return all(
        _is_nearer(own_KD + other_KD, own_KD - other_KD, _NEARER, scale.margin(other_KD, *least))
        for own_KD, other_KD in (whole_2KD, pattern_2KD)
    )


def _is_nearer(near: Tensor, far: Tensor, share: float, margin: float) -> bool:
    return float(near.norm()) < min(share * float(far.norm()), float(far.norm()) - margin)

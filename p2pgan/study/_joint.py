"""What a site contributes to a study of a `joint-` model, and the networks that all sites share.

The weights and the age are sums over all contributions. The rest of the generator's site table is
put together from the member list, with one row from each member. So a removed site has no row, and
a contribution keeps its size while the sites settle the study's classes.

Shape letters: P trained values of the generator, D values of the discriminator, K classes.
"""

from collections.abc import Mapping
from typing import NamedTuple

import torch
from torch import Tensor

from p2pgan.compression.codec import Part
from p2pgan.compression.formats import Exact
from p2pgan.data.images._plan import CLASSES_MAX
from p2pgan.gan.sites._joint.site_table import SiteTable
from p2pgan.gan.sites._shared.ages import AGE_UNIT
from p2pgan.run.experiment import Experiment
from p2pgan.study.replica import Replica
from p2pgan.types import Net


def joint_formats(plan: Experiment) -> list[Part]:
    """Returns the number formats of a contribution."""
    trained, _, *exact = _sizes(plan)
    of_judge = plan.codecs["D"].parts if "D" in plan.algorithm.mixed else ()
    return [Part(trained, plan.codecs["G"].parts[0].format), *of_judge, Part(sum(exact), Exact())]


def _sizes(plan: Experiment) -> list[int]:
    model = plan.model
    judge = model.discriminator.size if "D" in plan.algorithm.mixed else 0
    return [model.generator.parameters, judge, 1, 1, max(CLASSES_MAX, model.classes)]


class Portion(NamedTuple):
    """Views of a contribution, or of a change to it. `JointGenerator` describes the last three."""

    generator_P: Tensor
    judge_D: Tensor
    age: Tensor
    clock: Tensor
    """Negative if the row is not its first edition. A study needs no order among editions."""
    sizes_K: Tensor

    @classmethod
    def of(cls, contribution: Tensor, plan: Experiment) -> "Portion":
        return cls(*torch.split(contribution, _sizes(plan)))

    @property
    def averaged(self) -> tuple[Tensor, ...]:
        """The values of which the sites take the mean."""
        return self.generator_P, self.judge_D, self.age


def as_contribution(vectors: Mapping[Net, Tensor], plan: Experiment, node: str) -> Tensor:
    """Returns flat networks in the layout of a contribution, with only the row of `node`."""
    assert plan.size_table is not None
    contribution, generator_V = torch.zeros(sum(_sizes(plan))), vectors["G"].cpu()
    own, slot = Portion.of(contribution, plan), plan.size_table.slot(node)
    site_table = SiteTable.of(generator_V, plan.model.sites)
    own.generator_P.copy_(generator_V[: len(own.generator_P)])
    if len(own.judge_D):
        own.judge_D.copy_(vectors["D"])
    own.age.copy_(site_table.age)
    own.clock.copy_(
        -site_table.clocks_S[slot] if site_table.editions_S[slot] else site_table.clocks_S[slot]
    )
    own.sizes_K[: len(site_table.sizes_KS1)] = site_table.sizes_KS1[:, slot, 0]
    return contribution


def shared_networks(replica: Replica, plan: Experiment) -> Tensor:
    """Returns the flat generator, followed by the discriminator if the sites share it."""
    total = Portion.of(replica.networks(), plan)
    return torch.cat([with_site_table(total.generator_P, replica, plan), total.judge_D])


def with_site_table(weights_P: Tensor, replica: Replica, plan: Experiment) -> Tensor:
    """Returns the flat generator that has these trained weights, and the members' site table."""
    model = plan.model
    generator_V = torch.cat([weights_P, torch.zeros(model.generator.size - len(weights_P))])
    site_table, table = (
        SiteTable.of(generator_V, model.sites),
        replica.members.size_table(model.sites),
    )
    for site, contribution in sorted(replica.contributions.items()):
        own, slot = Portion.of(contribution.sum_P, plan), table.slot(site)
        site_table.age.add_(own.age)
        if site in replica.members.current and own.sizes_K.gt(0).any():
            site_table.sizes_KS1[:, slot, 0] = own.sizes_K[: len(site_table.sizes_KS1)]
            site_table.clocks_S[slot], site_table.presence_S[slot] = own.clock[0].abs(), 1
            if own.clock < 0:
                site_table.editions_S[slot] = 1 / AGE_UNIT
    return generator_V

"""What a site contributes to a study of a `joint-` model, and the networks that all sites share.

The weights and the age are sums over all contributions. The rest of the generator's site table is
put together from the member list, with one row from each member. So a removed site has no row, and
a contribution keeps its size while the sites settle the study's classes.

Shape letters: P trained values of the generator, D values of the discriminator, K classes,
L mask labels.
"""

from collections.abc import Mapping
from typing import NamedTuple

import torch
from torch import Tensor

from p2pgan.compression.codec import Part
from p2pgan.compression.formats import Exact
from p2pgan.data.images._plan import CLASSES_MAX
from p2pgan.gan.sites._joint.site_table import SiteTable
from p2pgan.gan.sites._joint.step import JointTask
from p2pgan.gan.sites._shared.ages import AGE_UNIT
from p2pgan.node.work.gossip import CohortWork
from p2pgan.run.experiment import Experiment
from p2pgan.study._families.summed import SummedStudy, Trained
from p2pgan.study.replica import Replica
from p2pgan.types import Net


def _sizes(plan: Experiment) -> list[int]:
    model = plan.model
    judge = model.discriminator.size if "D" in plan.algorithm.mixed else 0
    classes, mask_labels = max(CLASSES_MAX, model.classes), model.sites[2] - 1
    return [model.generator.parameters, judge, 1, 1, classes, mask_labels]


class Portion(NamedTuple):
    """Views of a contribution, or of a change to it. `JointGenerator` describes the last four."""

    generator_P: Tensor
    judge_D: Tensor
    age: Tensor
    clock: Tensor
    """Negative if the row is not its first edition. A study needs no order among editions."""
    sizes_K: Tensor
    label_shares_L: Tensor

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
    table = SiteTable.of(generator_V, plan.model.sites)
    own.generator_P.copy_(generator_V[: len(own.generator_P)])
    if len(own.judge_D):
        own.judge_D.copy_(vectors["D"])
    own.age.copy_(table.age)
    own.clock.copy_(-table.clocks_S[slot] if table.editions_S[slot] else table.clocks_S[slot])
    own.sizes_K[: len(table.sizes_KS1)] = table.sizes_KS1[:, slot, 0]
    own.label_shares_L.copy_(table.label_shares_SL[slot])
    return contribution


class JointStudy(SummedStudy):
    """A site contributes its changes to the trained weights, and its own row of the site table."""

    KEEPS_TEACHERS = False  # the step keeps its own
    REPORTS_GAPS = True

    def formats(self) -> list[Part]:
        (trained, judge, *exact), codecs = _sizes(self._plan), self._plan.codecs
        of_judge = codecs["D"].parts if judge else ()
        return [Part(trained, codecs["G"].parts[0].format), *of_judge, Part(sum(exact), Exact())]

    def first_contribution(self, node: str) -> Tensor:
        return as_contribution(self._plan.first_vectors, self._plan, node)

    def first_age(self) -> int | None:
        # Sites of earlier releases must get the same generator.
        if not self._plan.config._has.inherited_history:
            return None
        return SiteTable.of(self._plan.first_vectors["G"], self._plan.model.sites).iterations()

    def followed(self) -> int:
        return self._plan.model.generator.parameters

    def assemble(self, mean_P: Tensor, replica: Replica) -> Tensor:
        model = self._plan.model
        generator_V = torch.cat([mean_P, torch.zeros(model.generator.size - len(mean_P))])
        table = SiteTable.of(generator_V, model.sites)
        slots = replica.members.size_table(model.sites)
        for site, contribution in sorted(replica.contributions.items()):
            own, slot = Portion.of(contribution.sum_P, self._plan), slots.slot(site)
            table.age.add_(own.age)
            if site in replica.members.current and own.sizes_K.any():
                table.sizes_KS1[:, slot, 0] = own.sizes_K[: len(table.sizes_KS1)]
                table.label_shares_SL[slot] = own.label_shares_L
                table.clocks_S[slot], table.presence_S[slot] = own.clock[0].abs(), 1
                if own.clock < 0:
                    table.editions_S[slot] = 1 / AGE_UNIT
        # Sites that train at different times each add their whole rounds to the sum.
        if (first_age := replica.members.terms.first_age) is not None:
            longest = max(replica.iterations().values(), default=0)
            table.age.clamp_(max=(first_age + longest) / AGE_UNIT)
        return generator_V

    def round_start(self, replica: Replica) -> Tensor:
        total = Portion.of(replica.networks(), self._plan)
        return torch.cat([self.assemble(total.generator_P, replica), total.judge_D])

    def train(
        self, work: CohortWork, node: str, start_P: Tensor, steps: int, sites: int
    ) -> Trained:
        vectors, task = self._loaded(work, start_P), getattr(work.row.cohort, "task", None)
        assert isinstance(task, JointTask)
        before = as_contribution(vectors, self._plan, node)
        task.begin_round(steps)
        losses, _ = self._train_in_pieces(work, steps, steps, lambda: False)
        change = as_contribution(vectors, self._plan, node) - before
        for values in Portion.of(change, self._plan).averaged:
            values.div_(sites)
        return change, losses

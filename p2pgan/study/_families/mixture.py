"""A study of a `mixture-` model."""

from torch import Tensor

from p2pgan.study._families.summed import SlotStudy
from p2pgan.study.replica import Replica


class MixtureStudy(SlotStudy):
    """A site contributes a mixture that holds only its own release."""

    def assemble(self, mean_P: Tensor, replica: Replica) -> Tensor:
        # A release moves to its site's present slot, which may not be the one it was made in.
        table = replica.members.size_table(self._plan.model.sites)
        table.view(mean_P).zero_()
        for site in replica.contributions.keys() & table.slots:
            # The algorithm may put the discriminator behind the generator.
            (rows_SV,) = table.view(replica.contributions[site].sum_P[: len(mean_P)])
            table.view(mean_P)[0, table.slot(site)] = rows_SV[rows_SV[:, 0].argmax()]
        return super().assemble(mean_P, replica)

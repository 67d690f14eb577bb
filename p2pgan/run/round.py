"""What happens to networks at the start and the end of a round, under every clock."""

from collections.abc import Collection

from p2pgan.gan.cohort import Trainees
from p2pgan.mixing.drift import Tracking
from p2pgan.run.plan import RunPlan


class Round:
    """The steps between an exchange and the training, for consecutive rows of a cohort.

    Lockstep has one for all rows; a node that keeps its own pace has one for its row.
    """

    STATE = ("tracked",)

    def __init__(self, plan: RunPlan, cohort: Trainees, rows: range) -> None:
        self._plan, self._cohort, self._rows = plan, cohort, rows
        self._slice = slice(rows.start, rows.stop)
        self.tracked = {
            net: Tracking(cohort.exchanged[net][self._slice], corrections[self._slice])
            for net, corrections in cohort.corrections.items()
        }
        """Gradient tracking of each network; empty without `train.tracking`."""

    def start(self, finished: int, replaying: Collection[int]) -> None:
        """Resets Adam, refills replay stores, and updates corrections and anchors, as configured.

        Args:
            finished: rounds that are over, their exchanges included.
            replaying: rows that train in this round and have trained before.
        """
        plan, cohort = self._plan, self._cohort
        exchanged = plan.exchanged(finished)
        if forgotten := plan.forgotten(finished):
            cohort.forget(self._rows, forgotten)
        if plan.replays and "G" in exchanged and replaying:
            cohort.replay(replaying)
        for tracking in self.tracked.values():
            tracking.depart()
        for net in cohort.anchors.keys() & exchanged:
            cohort.anchors[net][self._slice].copy_(cohort.vectors[net][self._slice])

    def end(self, iterations: int) -> None:
        """Makes the rows ready to be sent, after so many iterations since `start`."""
        for tracking in self.tracked.values():
            tracking.arrive(iterations)

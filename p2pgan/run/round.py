"""The steps that all simulators and daemons apply to networks as a round starts and ends."""

from collections.abc import Collection

from p2pgan.gan.cohort import Trainees
from p2pgan.mixing.drift import Tracking
from p2pgan.run.plan import RunPlan


class Round:
    """The steps between exchanging and training, for consecutive rows of a cohort.

    Lockstep has one instance for all rows, and an asynchronous node has one for its own row.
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
            finished: the number of completed rounds, including their exchanges.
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
        """Prepares the rows for sending, `iterations` iterations after `start`."""
        for tracking in self.tracked.values():
            tracking.arrive(iterations)

"""The steps that all simulators and daemons apply to networks as a round starts and ends."""

from collections.abc import Collection, Sequence
from typing import ClassVar

from torch import Tensor

from p2pgan.gan.cohort import Trainees
from p2pgan.mixing.attacks import strength_of
from p2pgan.mixing.drift import Tracking
from p2pgan.run.plan import RunPlan


class Round:
    """Does the bookkeeping before and after each round of local training, for some nodes.

    `cohort` holds the networks of several nodes, one per row, and `rows` selects the nodes. A
    lockstep simulation uses one instance for all nodes; an asynchronous node has its own.
    """

    STATE: ClassVar = {"tracked": "tracked"}

    def __init__(
        self, plan: RunPlan, cohort: Trainees, rows: range, nodes: Sequence[str] = ()
    ) -> None:
        """`nodes` are the ids of the `rows`, by which simulated attackers are known."""
        self._plan, self._cohort, self._rows = plan, cohort, rows
        self._slice = slice(rows.start, rows.stop)
        self.tracked = {
            net: Tracking(cohort.exchanged[net][self._slice], corrections[self._slice])
            for net, corrections in cohort.corrections.items()
        }
        """Gradient tracking of each network; empty without `train.tracking`."""
        attack = plan.config.attack
        self._overshooting = [
            cohort.vectors[net][row, : plan.model.networks[net].parameters].detach()
            for row, node in zip(rows, nodes, strict=False)
            for net in attack.poisoned
            if attack.kind == "long-steps" and node in plan.attackers
        ]
        """The weights of the attackers whose steps are too long."""
        self._before: list[Tensor] = []

    def start(self, finished: int, replaying: Collection[int]) -> None:
        """Prepares the nodes for a round of training, after an exchange.

        Depending on the settings, it resets Adam's moments, generates new images for replay,
        updates gradient tracking, and saves the weights that FedProx pulls toward.

        Args:
            finished: the number of completed rounds, including their exchanges.
            replaying: the row indices of the nodes that train in this round and have trained
                before.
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
        self._before = [own_P.clone() for own_P in self._overshooting]

    def end(self, iterations: int) -> None:
        """Updates gradient tracking after a round of `iterations` steps, before the exchange."""
        for own_P, before_P in zip(self._overshooting, self._before, strict=False):
            own_P.copy_(before_P.lerp_(own_P, strength_of(self._plan.config.attack)))
        for tracking in self.tracked.values():
            tracking.arrive(iterations)

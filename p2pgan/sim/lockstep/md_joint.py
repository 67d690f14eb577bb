"""The lockstep engine of MD-GAN for a `joint-` model, whose workers train one after another.

It passes the daemons' own payloads between the two sides. Moves, lost workers, scores and the log
are those of `md_gan`.
"""

from typing import Any, ClassVar

import numpy as np

from p2pgan.plan.md_joint import JointCoordinator, JointPayloads, joint_workers, judge_of
from p2pgan.sim.lockstep.md_gan import MdGanLockstep


class JointLockstep(MdGanLockstep):
    """Simulates MD-GAN with a `joint-` model. Its arguments are those of `Simulation`."""

    STATE: ClassVar = {
        **MdGanLockstep.STATE,
        "coordinator": "_coordinator",
        "workers": "_workers",
        "batches": "_batches",
    }

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        payloads = JointPayloads.of(self.parties)
        self._sizes = payloads.batches_bytes, payloads.feedback_bytes
        self._coordinator = JointCoordinator(self.parties, self._source.player)
        self._workers = joint_workers(self.parties, self.workers)
        self._batches: dict[str, bytes] = {}
        """The batch that each worker has not answered yet."""

    def _iterate(self, count: int) -> None:
        judges = {
            slot: judge_of(player)
            for panel in self._panels
            for slot, player in zip(panel.slots, panel.players, strict=True)
        }
        places = sorted(self.places.items())
        self._batches = {w: self._batches[w] for _, w in places if w in self._batches}
        for _ in range(count):
            feedback = {}
            for slot, worker in places:
                batch = self._batches.pop(worker, None) or self._coordinator.generate(worker)
                feedback[worker], *losses = self._workers[worker].criticise(
                    judges[slot], batch, self._attackers.get(worker)
                )
                self._losses[slot] = self._losses.get(slot, 0) + np.array([1.0, *losses])
            self._answered(feedback)
        self._count_iterations(count)

    def _answered(self, feedback: dict[str, bytes]) -> None:
        if not self.experiment.config.md.asynchronous:
            self._coordinator.learn(feedback)
            return
        for worker in self._arrivals.permutation([*feedback]).tolist():
            self._coordinator.learn({worker: feedback[worker]})
            self._batches[worker] = self._coordinator.generate(worker)

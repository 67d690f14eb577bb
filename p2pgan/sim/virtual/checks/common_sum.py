"""What nodes learn of each other's test images: sums that are right, and of enough of them."""

from collections.abc import Mapping

import numpy as np

from p2pgan.mixing.common_sum import WORD
from p2pgan.protocol import instructions as do
from p2pgan.protocol.messages import Summing
from p2pgan.record import schema
from p2pgan.sim.virtual.checks.ground import Ground, Invariant, Obey, Read, handlers
from p2pgan.sim.virtual.world import MachineStep
from p2pgan.types import SUMMANDS_MIN


class CommonSums(Invariant):
    """Every total of statistics is the exact sum over at least `SUMMANDS_MIN` nodes.

    No node is in two different totals, whose difference would reveal a smaller group, and no node
    announces two keys.
    """

    def __init__(self, ground: Ground) -> None:
        super().__init__(ground)
        self._rosters: dict[str, tuple[str, ...]] = {}
        """By node: all nodes of its total."""
        self._keys: dict[str, tuple[int, bytes]] = {}
        """By node: the roster number and key that it announced."""

    def records(self) -> Mapping[str, Read]:
        return handlers({schema.StatisticsShared: self._adds_up})

    def orders(self) -> Mapping[type[do.Instruction], Obey]:
        return {do.Send: self._tells}

    def _adds_up(self, step: MachineStep, record: schema.StatisticsShared) -> None:
        machine = self.ground.peer(step.node)
        for total in machine.totals():
            words = [np.frombuffer(self.ground.design.sums(node), WORD) for node in total.nodes]
            if np.sum(words, axis=0, dtype=np.uint64).tobytes() != total.data:
                self._fail(step, "the sum of what its nodes have", f"another of {total.nodes}")
            if len(total.nodes) < SUMMANDS_MIN:
                self._fail(step, f"a sum of {SUMMANDS_MIN} nodes", f"one of {total.nodes}")
            for node in total.nodes:
                known = self._rosters.setdefault(node, total.nodes)
                if known != total.nodes:
                    got = f"`{node}` in those of {known} and of {total.nodes}"
                    self._fail(step, "every node in one sum", got)

    def _tells(self, step: MachineStep, order: do.Send) -> None:
        for row in order.message.rows if isinstance(order.message, Summing) else ():
            if row.key:
                known = self._keys.setdefault(row.node, (row.roster, row.key))
                if known != (row.roster, row.key):
                    self._fail(step, f"one key of `{row.node}`", "a second one")

    def _fail(self, step: MachineStep, expected: str, got: str) -> None:
        self.ground.fail(step.node, expected=expected, got=got)

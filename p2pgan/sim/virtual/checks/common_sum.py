"""What nodes learn of each other's test images: sums that are right, and of enough of them."""

from collections.abc import Mapping

import numpy as np

from p2pgan.mixing.common_sum import WORD
from p2pgan.protocol import instructions as do
from p2pgan.protocol.messages import Summing
from p2pgan.sim.virtual.checks.ground import Ground, Invariant, Obey, Read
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
        return {"statistics_shared": self._adds_up}

    def orders(self) -> Mapping[type[do.Instruction], Obey]:
        return {do.Send: self._tells}

    def _adds_up(self, moment: MachineStep, record: do.Record) -> None:
        del record
        machine = self.ground.member(moment.node).machine
        assert machine is not None
        for total in machine.totals():
            words = [np.frombuffer(self.ground.design.sums(node), WORD) for node in total.nodes]
            if np.sum(words, axis=0, dtype=np.uint64).tobytes() != total.data:
                self._fail(moment, "the sum of what its nodes have", f"another of {total.nodes}")
            if len(total.nodes) < SUMMANDS_MIN:
                self._fail(moment, f"a sum of {SUMMANDS_MIN} nodes", f"one of {total.nodes}")
            for node in total.nodes:
                known = self._rosters.setdefault(node, total.nodes)
                if known != total.nodes:
                    got = f"`{node}` in those of {known} and of {total.nodes}"
                    self._fail(moment, "every node in one sum", got)

    def _tells(self, moment: MachineStep, order: do.Instruction) -> None:
        assert isinstance(order, do.Send)
        for row in order.message.rows if isinstance(order.message, Summing) else ():
            if row.key:
                known = self._keys.setdefault(row.node, (row.roster, row.key))
                if known != (row.roster, row.key):
                    self._fail(moment, f"one key of `{row.node}`", "a second one")

    def _fail(self, moment: MachineStep, expected: str, got: str) -> None:
        self.ground.fail(moment.node, expected=expected, got=got)

"""A node's privacy ledger, which holds the budget that it has spent across restarts.

A killed node may have sent results that it had not saved. Resuming from its checkpoint would forget
those steps and overstate its privacy. So steps are reserved on disk in advance, and each save
releases the unused ones.
"""

from bisect import bisect_right
from pathlib import Path
from typing import Final

import msgspec
from torch import Tensor

from p2pgan.compression.formats import numbers, words
from p2pgan.errors import CheckpointError, ConfigError
from p2pgan.files import is_file, write_atomic
from p2pgan.gan import privacy
from p2pgan.guarantee import LEDGER, read_ledger, stored
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.plan import Plan
from p2pgan.plan.promise import recorded_in

AHEAD: Final = 200
"""Maximum number of iterations reserved at a time.

A killed node is charged for reserved iterations that it never ran, but each reservation waits for a
disk write.
"""


def ledger_beside(checkpoint: Path) -> Path:
    """Returns the path of the privacy ledger that belongs to a checkpoint."""
    return checkpoint.parent / LEDGER


RELEASED: Final = "released.bin"
"""The file beside a ledger with the noisy statistics that a node has released once."""


class Ledger:
    """Tracks the privacy budget that one node has spent, across restarts."""

    def __init__(self, plan: LoadedPlan, node: str, path: Path) -> None:
        """Loads the privacy spending already recorded in the file `path`, if it exists.

        The node's guarantee is recorded beside that file, and the ledger never spends more.

        Raises:
            CheckpointError: if it cannot be read.
            ConfigError: if an earlier start has recorded another guarantee.
        """
        guarantee = recorded_in(path.parent, plan, node)
        assert guarantee is not None, "only a private node with images has a ledger"
        self._path, self._delta = path, plan.config.privacy.delta
        self._price, self._shard = plan.price, plan.units(node)
        self._before, self.is_once = read_ledger(path), self._price.is_once
        self._used = self._booked = 0
        total, budget = plan.config.iterations, plan.config.privacy.budget
        self._budget = budget or guarantee.epsilon * (1 + 1e-9)
        self._ahead = min(AHEAD, total // 50)
        self.left = bisect_right(range(1, 2**40), self._budget, key=self._after)
        """Number of iterations that the budget still covers.

        If no budget is set, it defaults to the cost of the whole run.
        """

    def _after(self, iterations: int) -> float:
        return privacy.epsilon([*self._before, self._spending(iterations)], self._delta)

    def once(self, release: Tensor) -> Tensor:
        """Returns the noisy statistics of the node's data, which may be published only once.

        On first use, it stores `release` in a file and charges it to the privacy budget. After a
        restart it returns the stored values instead, so that no more budget is spent.

        Raises:
            CheckpointError: if the earlier statistics are missing or damaged.
        """
        path = self._path.with_name(RELEASED)
        if not self._before:
            write_atomic(path, words(release), CheckpointError)
            self.spend(1)
            self._before, self._used, self._booked = read_ledger(self._path), 0, 0
        if not is_file(path) or path.stat().st_size != 4 * len(release):
            message = (
                "the file with this node's differentially private statistics is missing or damaged"
            )
            hint = "restore it from a backup; computing them again would spend more privacy budget"
            raise CheckpointError(message=message, at=str(path), hint=hint)
        return numbers(path.read_bytes())

    def spend(self, iterations: int) -> None:
        """Charges iterations to the budget before they run.

        Raises:
            CheckpointError: if the write fails; no step may run without being recorded.
            ConfigError: if the budget does not cover them.
        """
        if iterations > self.left:
            hint = "to train further, use `--resume` with a larger `privacy.budget`"
            message = f"the privacy budget of ε = {self._budget:.3g} is spent"
            raise ConfigError(message=message, at=str(self._path), hint=hint)
        self._used, self.left = self._used + iterations, self.left - iterations
        if self._used > self._booked:
            self._book(self._used + min(self._ahead, self.left))

    def settle(self) -> None:
        """Lowers the privacy spending on disk to the iterations that actually ran.

        `spend` records some iterations in advance, in case the process is killed.

        Raises:
            CheckpointError: if the write fails.
        """
        if self._booked > self._used:
            self._book(self._used)

    @property
    def epsilon(self) -> float:
        """The ε spent on all iterations that may have run."""
        return self._after(self._used)

    def _book(self, iterations: int) -> None:
        entries = [*self._before, self._spending(iterations)]
        write_atomic(self._path, msgspec.json.encode(entries), CheckpointError)
        self._booked = iterations

    def _spending(self, iterations: int) -> privacy.Spending:
        return self._price.spending(self._shard, iterations)


def ledger_of(plan: Plan, node: str, checkpoint: Path) -> Ledger | None:
    """Returns the tracker of a node's spent privacy budget, stored beside its checkpoint.

    The result is `None` if differential privacy is off, or if the plan `plan` has no real data.

    Raises:
        CheckpointError: if the tracker's file cannot be read, or if privacy is now off although
            that file or the record of a guarantee exists.
    """
    path = ledger_beside(checkpoint)
    if not plan.config.privacy.is_on and (is_file(path) or stored(path.parent)):
        message = "this node was trained with differential privacy and cannot resume without it"
        raise CheckpointError(
            message=message, at=str(path), hint="resume without `privacy.noise=0`"
        )
    if not plan.config.privacy.is_on or not isinstance(plan, LoadedPlan):
        return None
    return Ledger(plan, node, ledger_beside(checkpoint))

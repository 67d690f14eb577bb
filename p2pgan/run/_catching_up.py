"""Brings received `joint-` networks up to date before a peer averages them with its own.

Networks arrive after their sender and their receiver have trained on. A plain mean with them would
undo half of that training, so a slow link would slow all learning down. The receiver therefore adds
its own latest changes to them, for as many iterations as they lag behind.
"""

from collections import deque
from collections.abc import Mapping
from typing import Final

from torch import Tensor

from p2pgan.gan.models import Model
from p2pgan.gan.sites._parts import AGE_UNIT
from p2pgan.gan.sites._roll import Roll
from p2pgan.run.plan import RunPlan
from p2pgan.types import Net

LAG_MAX: Final = 64
"""The most iterations that are made up for. Older changes say too little about the other sites'."""

SHARES: Final[Mapping[Net, float]] = {"G": 0.5, "D": 1.0}
"""The share of its changes that the receiver adds. The generator's have been stretched on the
assumption of a prompt average, and count without that."""


class CatchUp:
    """One node's latest changes to its networks. They are not saved, as a few rounds renew them."""

    def __init__(self, model: Model, networks: Mapping[Net, Tensor]) -> None:
        """Takes views of the node's flat networks."""
        self._model, self._generator = model, networks["G"]
        self._trained = {
            net: one[: model.networks[net].parameters] for net, one in networks.items()
        }
        self._before: dict[Net, Tensor] = {}
        self._changes = deque[tuple[int, dict[Net, Tensor]]]()
        """The iterations and the changes of each piece of training, the latest first."""
        self._lags: dict[str, int] = {}
        """How far each peer's last generator lagged. A discriminator has no age of its own."""

    def begin(self) -> None:
        """Notes the networks before a piece of training."""
        self._before = {net: one.clone() for net, one in self._trained.items()}

    def end(self, iterations: int) -> None:
        """Notes what these `iterations` have changed since `begin`."""
        changes = {net: one - self._before[net] for net, one in self._trained.items()}
        self._changes.appendleft((iterations, changes))
        while self._kept - self._changes[-1][0] >= LAG_MAX:
            self._changes.pop()

    @property
    def _kept(self) -> int:
        return sum(count for count, _ in self._changes)

    def apply(self, peer: str, net: Net, vector: Tensor) -> int:
        """Updates a peer's flat network in place, and returns by how many iterations."""
        if net == "G":
            own, other = (
                Roll.of(one[: len(self._generator)], self._model.sites)
                for one in (self._generator, vector)
            )
            lag = own.iterations() - other.iterations()
            self._lags[peer] = max(0, min(lag, LAG_MAX, self._kept))
            other.age.add_(self._lags[peer] / AGE_UNIT)
        left = lag = self._lags.get(peer, 0)
        for count, changes in self._changes:
            if left > 0:
                share = SHARES[net] * min(1, left / count)
                vector[: len(changes[net])].add_(changes[net], alpha=share)
            left -= count
        return lag


def catch_up_of(plan: RunPlan, networks: Mapping[Net, Tensor]) -> CatchUp | None:
    """Returns what updates a node's arrivals, if the run takes plain means of a `joint-` model."""
    chosen = plan.algorithm
    is_plain = chosen.merging == "average" and chosen.mixes_linearly(plan.config)
    if plan.model.kind.is_joint and is_plain and chosen.mixed and not chosen.has_coordinator:
        return CatchUp(plan.model, {net: networks[net] for net in chosen.mixed})
    return None

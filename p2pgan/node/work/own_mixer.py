"""A user's mixer at one node that keeps its own pace: what it knows, and what it remembers."""

from collections.abc import Mapping

import torch
from torch import Tensor

from p2pgan.mixing.own import Arrival as OwnArrival
from p2pgan.mixing.own_calls import Adjacency
from p2pgan.mixing.rules import Incoming, shares
from p2pgan.protocol.instructions import OwnMix
from p2pgan.run.plan import RunPlan
from p2pgan.types import NETS, Net


class OwnMixer:
    """Runs a user's mixer for one node, and keeps its memory."""

    def __init__(self, plan: RunPlan, node: str) -> None:
        self._plan, self._node = plan, node
        self._overlay: Adjacency | None = None
        self._memory: dict[Net, dict[str, Tensor]] = {net: {} for net in NETS}

    def __call__(
        self, order: OwnMix, net: Net, own_E: Tensor, incoming: Mapping[str, Incoming]
    ) -> list[float]:
        """As `OwnExchange.mix`, of one network's arrivals by exchange id."""
        exchange = self._plan.own_exchange
        self._overlay = order.overlay or self._overlay or exchange.first
        came = {arrival.exchange: arrival for arrival in order.arrivals}
        weights = shares(order.own, [part.weight for part in incoming.values()])[1:].tolist()
        arrivals = [
            OwnArrival(
                sender=came[key].peer, vector=part.vector_P, round=came[key].round, weight=weight
            )
            for (key, part), weight in zip(incoming.items(), weights, strict=True)
        ]
        at = exchange.at(self._node, order.round, (net,), order.ready, self._overlay)
        return exchange.mix(at, own_E, arrivals, self._memory[net])

    def memory(self) -> dict[str, Tensor]:
        """Copies of the mixer's memory, by their names in a checkpoint."""
        return {
            f"{net}.memory.{name}": kept.detach().clone(memory_format=torch.contiguous_format)
            for net, memory in self._memory.items()
            for name, kept in memory.items()
        }

    def recall(self, net: Net, saved: Mapping[str, Tensor], device: torch.device) -> None:
        """Restores the memory from a checkpoint."""
        prefix = f"{net}.memory."
        self._memory[net] = {
            name.removeprefix(prefix): kept.to(device, copy=True)
            for name, kept in saved.items()
            if name.startswith(prefix)
        }

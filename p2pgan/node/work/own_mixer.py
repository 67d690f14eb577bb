"""Runs a user's mixer in a daemon, and keeps the memory of its hooks in checkpoints."""

from collections.abc import Callable, Mapping

import torch
from torch import Tensor

from p2pgan.mixing.averaging import Incoming
from p2pgan.mixing.own_calls import Adjacency, Came, OwnState
from p2pgan.plan.plan import RunPlan
from p2pgan.protocol.instructions import Mix
from p2pgan.types import Net


class OwnMixer:
    """Calls the user's `mix` for one node, whose draw shares the `state`."""

    def __init__(self, plan: RunPlan, node: str, state: OwnState) -> None:
        self._plan, self._node, self._state = plan, node, state
        self._overlay: Adjacency | None = None

    def __call__(
        self,
        order: Mix,
        net: Net,
        own_E: Tensor,
        incoming: Mapping[str, Incoming],
        merit: Callable[[Tensor], float],
    ) -> list[float]:
        """Merges `incoming`, keyed by message id, into `own_E`. Returns each message's share."""
        exchange, scene = self._plan.own_exchange, order.scene
        assert scene is not None
        self._overlay = scene.overlay or self._overlay or exchange.first
        sent = {arrival.exchange: arrival for arrival in order.arrivals}
        came = [Came(sent[key].peer, sent[key].round, one) for key, one in incoming.items()]
        at = exchange.at(self._node, scene.round, (net,), scene.ready, self._overlay, self._state)
        return exchange.mix(at, own_E, came, order.own, merit)

    def memory(self) -> dict[str, Tensor]:
        """Returns copies of all entries of the memory, keyed by their names in a checkpoint."""
        tensors = {}
        for net, memory in self._state.memories.items():
            for name, kept in memory.items():
                if isinstance(kept, Tensor):
                    copy = kept.detach().clone(memory_format=torch.contiguous_format)
                    tensors[f"{net}.memory.{name}"] = copy
                else:
                    dtype = torch.float64 if isinstance(kept, float) else None
                    tensors[f"{net}.number.{name}"] = torch.tensor(kept, dtype=dtype)
        return tensors

    def recall(self, net: Net, saved: Mapping[str, Tensor], device: torch.device) -> None:
        """Restores the memory for `net` from a checkpoint's tensors."""
        memory = self._state.memories[net]
        memory.clear()
        for key, kept in saved.items():
            if key.startswith(prefix := f"{net}.memory."):
                memory[key.removeprefix(prefix)] = kept.to(device, copy=True)
            elif key.startswith(prefix := f"{net}.number."):
                memory[key.removeprefix(prefix)] = kept.item()

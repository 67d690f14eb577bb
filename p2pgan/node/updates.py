"""Encodes the updates of workers that send changes: sparse, asynchronous or fair (q-FFL) runs.

An update holds the change of each network, then the worker's loss. Daemons and lockstep use the
same format.

Shape letters: P values of a network, T the trained ones among them.
"""

import struct
from collections.abc import Mapping, Sequence
from typing import ClassVar, Final, NamedTuple

import torch
from torch import Tensor

from p2pgan.compression.formats import WORD_BYTES
from p2pgan.compression.sparse import change_of, changed, joined, parted
from p2pgan.gan.model import Model
from p2pgan.mixing.coordinator import ParameterServer
from p2pgan.plan.plan import Plan
from p2pgan.types import NETS, Net

LOSS: Final = struct.Struct("<f")

Vectors = Mapping[Net, Tensor]


class Update(NamedTuple):
    """What a worker sends its coordinator after training: each network's change, and a loss."""

    changes: Vectors
    loss: float
    """The loss of the coordinator's model on the worker's shard; 0 without `fl.fairness`."""


class UpdateWriter:
    """Encodes the weight changes that one worker sends to its coordinator.

    With `codec.feedback`, each message's compression error is added to the next one.
    """

    STATE: ClassVar = {"left": "_left"}

    def __init__(self, plan: Plan) -> None:
        self._plan = plan
        self._left: dict[Net, Tensor] = {}
        """The compression error of the last update, `(T,)` for each network."""

    def __call__(self, own: Vectors, base: Vectors, loss: float = 0.0) -> bytes:
        """Encodes the difference between the worker's weights `own` and the received `base`.

        `loss` is appended for `fl.fairness`.
        """
        plan, parts = self._plan, []
        for net in NETS:
            trained = plan.model.networks[net].parameters
            change_P = change_of(own[net], base[net], trained)
            if net in self._left:
                change_P[:trained] += self._left[net]
            if plan.sparse:
                parts.append(plan.sparse[net]._encoded(change_P, with_errors=False))
            else:
                parts.append(plan.codecs[net].to_bytes(change_P))
            if plan.config.codec.feedback:
                sent_P = _decoded(plan, net, parts[-1]).to(change_P)
                self._left[net] = (change_P - sent_P)[:trained].nan_to_num_(0.0, 0.0, 0.0)
        return joined([*parts, LOSS.pack(torch.tensor(loss).item() if loss else 0.0)])


def read_update(plan: Plan, data: bytes) -> Update:
    """Decodes a worker's weight changes and loss; raises `ValueError` if they are malformed."""
    *parts, loss = parted(data, len(NETS) + 1)
    if len(loss) != LOSS.size:
        raise ValueError("no loss")
    changes = {net: _decoded(plan, net, part) for net, part in zip(NETS, parts, strict=True)}
    return Update(changes, *LOSS.unpack(loss))


def _decoded(plan: Plan, net: Net, data: bytes) -> Tensor:
    if plan.sparse:
        return torch.from_numpy(plan.sparse[net]._values(data))
    return plan.codecs[net].from_bytes(data)


def most_update_bytes(plan: Plan) -> int:
    """Returns the maximum size in bytes of a worker's encoded weight changes and loss."""
    sizes = [plan.sparse[net].most_bytes if plan.sparse else plan.codecs[net].bytes for net in NETS]
    return sum(WORD_BYTES + size for size in (*sizes, LOSS.size))


def parameter_servers(plan: Plan, models: Vectors) -> dict[Net, ParameterServer]:
    """Returns the parameter servers of an asynchronous run, which change `models` in place."""
    fl, networks = plan.config.fl, plan.model.networks
    rule = plan.algorithm.staleness if fl.staleness == "auto" else fl.staleness
    return {
        net: ParameterServer(models[net], networks[net].parameters, rule, fl.buffer, fl.step_size)
        for net in NETS
    }


def applied(model: Model, updates: Sequence[Update], net: Net, model_P: Tensor) -> list[Tensor]:
    """Returns one weight vector per update: `model_P` with that worker's changes to `net` added."""
    trained = model.networks[net].parameters
    return [changed(model_P, one.changes[net].to(model_P), trained) for one in updates]


def push(
    servers: Mapping[Net, ParameterServer], worker: str, update: Update, version: int
) -> float:
    """Applies a worker's asynchronous update to the parameter servers of both networks.

    `version` is the model version that the worker started from. Returns the factor by which the
    update was scaled down for being late.
    """
    factors = [
        server.push(worker, update.changes[net].to(server.model_P), version)
        for net, server in servers.items()
    ]
    return factors[-1]

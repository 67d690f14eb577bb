"""Takes a node's local state from a trained `Task`, and gives it to the task's model."""

from dataclasses import replace
from typing import Any, cast

import torch

from p2pgan.gan.model import Model as Built
from p2pgan.gan.modules._contents import settings_of
from p2pgan.gan.modules.attributes import saved_module
from p2pgan.gan.modules.task import Task
from p2pgan.gan.modules.task_network import TaskLayer, TaskNetwork
from p2pgan.seeds import EVERYONE, stream
from p2pgan.user_code import blamed


def layer_of(model: Built) -> TaskLayer:
    return cast(TaskNetwork, model.generator).layers[0]


def with_state(model: Built, state: bytes) -> Built:
    """Returns the model of a task with a node's local state, for sampling and scoring."""
    layer = replace(layer_of(model), state=state)
    vars(layer)["entries"] = layer_of(model).entries  # fills the cache
    return replace(model, generator=replace(model.generator, layers=(layer,)))


def local_state_of(layer: TaskLayer, task: Task) -> dict[str, Any]:
    """Returns all of a trained copy of the layer's task that its vector does not hold exactly."""
    exact = {name for one in layer.entries if one.dtype == torch.float32 for name in one.names}
    first, now = settings_of(layer.task), settings_of(task)
    constant = [name for name in now if name in first and first[name] == now[name]]
    with blamed("a task whose state can be saved", layer.place):
        return {"modules": saved_module(task, exact), "constant": constant}


def as_started(model: Built, seed: int) -> Built:
    """Returns the model whose task a run with this seed starts from, local state included."""
    network = cast(TaskNetwork, model.generator)
    return replace(model, generator=network.started(stream(seed, EVERYONE, "initial-weights")))

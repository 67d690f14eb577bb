"""Gives the lazy layers of a user's `Task` their shapes, from a real batch or from a checkpoint."""

import re
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import lru_cache, partial
from typing import Any, cast

import torch
from torch import Tensor, nn
from torch.nn.modules.lazy import LazyModuleMixin
from torch.utils._pytree import tree_map_only

from p2pgan.errors import ConfigError
from p2pgan.gan.model import Completion, Model
from p2pgan.gan.models import OWN_MODELS
from p2pgan.gan.modules._local_state import layer_of
from p2pgan.gan.modules._randomness import all_seeded
from p2pgan.gan.modules._shared import part_at
from p2pgan.gan.modules._task_calls import lazy_names
from p2pgan.gan.modules.copies import copy_of
from p2pgan.gan.modules.task import Task
from p2pgan.gan.modules.task_network import TaskNetwork, with_layer
from p2pgan.text.wording import names_text


def pending(model: Model) -> Model:
    """Returns the model of a task, with the means to complete it if it has lazy layers."""
    if not lazy_names(layer_of(model).task):
        return model
    completion = Completion(partial(_from_data, model), partial(_from_outline, model))
    return replace(model, completion=completion)


def _from_data(model: Model, use: Callable[[Task], object] | None) -> Model:
    """Completes a model by watching `use` run a copy of its task on real examples."""
    tried, inputs = copy_of(layer_of(model).task), dict[str, Any]()

    def note(name: str, _: nn.Module, args: Any, kwargs: Any) -> None:
        blank = tree_map_only(Tensor, partial(torch.zeros_like, device="cpu"), (args, kwargs))
        inputs.setdefault(name, blank)

    for name, part in tried.named_modules():
        if isinstance(part, LazyModuleMixin):
            cast(nn.Module, part).register_forward_pre_hook(partial(note, name), with_kwargs=True)
    if use is not None:
        use(tried)
    if names := lazy_names(tried):
        raise ConfigError(
            message=f"the lazy tensors {names_text(names)} got no shape from a trial on the data",
            at=model.place,
            hint="give these layers their sizes, as with `nn.Linear` for `nn.LazyLinear`",
        )

    def fill(task: Task) -> None:
        for name, (args, kwargs) in inputs.items():
            part = task.get_submodule(name)
            was_training = part.training
            part.eval()(*args, **kwargs)  # in this mode, batch norm keeps its statistics
            part.train(was_training)

    return _completed(model, fill)


def _from_outline(model: Model, outline: Sequence[str]) -> Model:
    """Completes a model with the shapes in a checkpoint's outline; its weights follow later."""
    matches = (re.fullmatch(r"task: (\S+) of \(([\d, ]*)\)", line) for line in outline)
    shapes = {one[1]: [*map(int, re.findall(r"\d+", one[2]))] for one in matches if one}

    def fill(task: Task) -> None:
        for name in lazy_names(task):
            if name in shapes:
                part_at(task, name).materialize(shapes[name])
                part_at(task, name).zero_()

    return _completed(model, fill)


def _completed(model: Model, fill: Callable[[Task], None]) -> Model:
    network = cast(TaskNetwork, model.generator)

    @lru_cache(maxsize=1)
    def made(seed: int) -> Task:
        with torch.inference_mode(False), torch.no_grad(), all_seeded(seed + 1):
            fill(task := copy_of(network.made(seed)))
        return task

    head = network.outline[: len(network.outline) - len(layer_of(model).entries)]
    whole = with_layer(model, replace(layer_of(model), task=made(0)), head, made)
    OWN_MODELS.add(whole.name, whole)
    return whole

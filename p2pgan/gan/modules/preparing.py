"""Gets a user's modules from their factory, and prepares them for training."""

import re
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import lru_cache, partial
from typing import Any, Final, cast

import torch
from torch import Tensor, nn
from torch.nn.modules.batchnorm import _LazyNormBase
from torch.nn.modules.lazy import LazyModuleMixin
from torch.utils._pytree import tree_map_only

from p2pgan.errors import ConfigError
from p2pgan.gan.model import OWN_MODELS, Completion, Model
from p2pgan.gan.modules import trial
from p2pgan.gan.modules.adapters import HOOKS, Adapter
from p2pgan.gan.modules.copies import all_seeded, copy_of, in_training
from p2pgan.gan.modules.layer import ModuleLayer, ModuleTraits
from p2pgan.gan.modules.learner import has_hooks
from p2pgan.gan.modules.model import Task
from p2pgan.gan.modules.state import copied, fix_frozen
from p2pgan.gan.modules.task_network import TaskNetwork, layer_of, lazy_names, part_at, with_layer
from p2pgan.gan.modules.trial import trial_inputs
from p2pgan.text.wording import names_text
from p2pgan.user_code import Brought, blamed

FROZEN: Final = "frozen weights"


def is_function(value: object) -> bool:
    return callable(value) and not isinstance(value, nn.Module)


def called(code: Brought) -> Any:
    """Returns the user's model object, calling it first if it is a factory function."""
    value: Any = code.value
    if not is_function(value):
        return value
    with blamed("a function without arguments that returns the model", code.place):
        return value()


def for_training(module: nn.Module) -> nn.Module:
    """Returns a float32 copy on the CPU, unwrapped from `torch.compile` or `DataParallel`.

    The copy is in training mode, except for submodules that the user had put in evaluation mode
    while the module itself was training.
    """
    module = getattr(module, "_orig_mod", module)
    if isinstance(module, nn.DataParallel | nn.parallel.DistributedDataParallel):
        return for_training(module.module)
    if any(t.is_complex() for t in (*module.parameters(), *module.buffers())):
        raise TypeError(
            "complex tensors are not supported; use `torch.view_as_complex` on real ones"
        )
    own = copied(module).cpu().float()
    hooks = {
        k: [*v._backward_hooks.values()] for k, v in module.named_parameters() if v._backward_hooks
    }
    vars(own).update({HOOKS: hooks} if hooks else {})
    return in_training(own)


def filled(adapter: Adapter, shape: trial.Shape, *, sends_frozen: bool) -> Adapter:
    """Finishes setting up a wrapped module whose inputs have this shape, and returns it.

    It initializes lazy layers with one forward pass. Unless `sends_frozen` is set, it also marks
    large frozen weights as constants that are neither exchanged nor saved.
    """
    x, tensors = trial_inputs((trial.batch(),), shape), (*adapter.parameters(), *adapter.buffers())
    with torch.no_grad():
        if any(map(nn.parameter.is_lazy, tensors)):
            before = {one: one.clone() for one in tensors if not nn.parameter.is_lazy(one)}
            norms = [one for one in adapter.modules() if isinstance(one, _LazyNormBase)]
            adapter(x.clone())
            for one, values in before.items():  # the trial's inputs must leave no trace
                one.copy_(values)
            for norm in norms:
                norm.reset_running_stats()
        vars(adapter)["frozen"] = "" if sends_frozen else fix_frozen(adapter, lambda one: one(x))
    return adapter


def frozen_names(adapter: Adapter) -> list[str]:
    digest = vars(adapter)["frozen"]
    return [f"{FROZEN} {digest}, which are not sent or saved"] if digest else []


def layer_for(module: Adapter, shape: trial.Shape, place: str, title: str) -> ModuleLayer:
    layer, x = trial.tried_layer(module, shape, place), trial_inputs((trial.batch(),), shape)
    trial.warn_of_idle(module, x, title, place)
    is_plain = not has_hooks(module, x)
    layer = layer if is_plain else replace(layer, traits=ModuleTraits(), chain=None)
    return replace(layer, chain=None) if frozen_names(module) else layer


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

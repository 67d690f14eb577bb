"""Gets a user's modules from their factory, and prepares them for training."""

from dataclasses import replace
from typing import Any, Final

import torch
from torch import nn
from torch.nn.modules.batchnorm import _LazyNormBase

from p2pgan.gan.modules import trial
from p2pgan.gan.modules.adapters import HOOKS, Adapter
from p2pgan.gan.modules.copies import in_training
from p2pgan.gan.modules.layer import ModuleLayer, ModuleTraits
from p2pgan.gan.modules.learner import has_hooks
from p2pgan.gan.modules.state import copied, fix_frozen
from p2pgan.gan.modules.trial import trial_inputs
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
    if any(isinstance(part, torch.jit.ScriptModule) for part in module.modules()):
        raise TypeError("TorchScript modules need a `p2pgan.Task`; or pass the original module")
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

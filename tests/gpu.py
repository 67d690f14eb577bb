"""A stand-in for a GPU. It computes on the CPU, and objects to what CUDA would refuse.

As Apple's GPU (`mps`), it also refuses float64 and the gradient of antialiased resizing.

A tensor counts as on the GPU while its memory is listed in `Gpu.memories`. The stand-in sees the
calls that Python makes, and not those inside PyTorch's kernels or its backward pass.
"""

import functools
import sys
import traceback
from contextlib import ExitStack, contextmanager
from typing import ClassVar
from unittest import mock

import torch
from torch import Tensor
from torch.multiprocessing.reductions import StorageWeakRef
from torch.overrides import TorchFunctionMode
from torch.utils._pytree import tree_map

from p2pgan.gan import graphs
from p2pgan.plan import device_check

SHAPE_ONLY = ("view_as", "expand_as", "reshape_as", "_has_compatible_shallow_copy_type")
ACROSS = ("copy_", "__set__", "__deepcopy__", "backward", "grad", *SHAPE_ONLY)
WAITING = ("item", "tolist", "__float__", "__int__", "__bool__", "nonzero", "unique", "equal")


class DeviceError(AssertionError):
    pass


def _memory(tensor):
    while torch._C._functorch.is_functorch_wrapped_tensor(tensor):
        tensor = torch._C._functorch.get_unwrapped(tensor)
    return tensor.untyped_storage()


def _tensors(*values):
    """Returns the tensors at any depth. Every call comes here, and `tree_leaves` is far slower."""
    found = []
    for value in values:
        if isinstance(value, Tensor):
            found.append(value)
        elif isinstance(value, list | tuple):
            found += _tensors(*value)
        elif isinstance(value, dict):
            found += _tensors(*value.values())
    return found


def _names_gpu(value):
    return isinstance(value, torch.device | str) and str(value).split(":")[0] in ("cuda", "mps")


class Gpu(TorchFunctionMode):
    memories: ClassVar = {}
    """Shared by all stand-ins, since the package caches some tensors by device."""

    def __init__(self, kind="cuda", defect=None):
        """`defect` gets the name and the result of each call on the GPU, and returns the result."""
        super().__init__()
        self.device, self._defect = torch.device(kind, 0), defect
        self.waits, self.replays, self.faults = 0, 0, []

    def holds(self, tensor):
        known = self.memories.get(_memory(tensor)._cdata)
        return known is not None and not known.expired()

    def take(self, result):
        for tensor in _tensors(result):
            if self.device.type == "mps" and tensor.dtype in (torch.float64, torch.complex128):
                self.refuse("Apple's GPU has no float64")
            self.memories[_memory(tensor)._cdata] = StorageWeakRef(_memory(tensor))
        return result

    def refuse(self, why):
        """Faults are also kept, because the package turns some exceptions into its own."""
        self.faults.append(why + "\n" + "".join(traceback.format_stack(limit=7)[:-2]))
        raise DeviceError(why)

    def recorded(self, work, *_):
        """Stands in for a CUDA graph. The first replay is the call that recording has made."""
        waits, result = self.waits, work()
        if self.waits > waits:
            self.refuse("a recorded function waits for the GPU")

        def replay():
            self.replays += 1
            for own, new in zip(_tensors(result), _tensors(work()), strict=True):
                with torch.inference_mode():
                    own.copy_(new)

        kernels = mock.Mock()
        kernels.replay = lambda: setattr(kernels, "replay", replay)
        return kernels, result

    def __torch_function__(self, func, types, args=(), kwargs=None):
        name, kwargs = getattr(func, "__name__", ""), kwargs or {}
        if name == "__get__":
            return self._attribute(func, args[0])
        if name in ("device", "_parse_to"):
            return func(*args, **kwargs)
        if name == "pin_memory":
            return args[0].clone()
        if name in ("to", "cpu", "cuda", "type_as") or kwargs.get("device") is not None:
            return self._placed(func, name, args, kwargs)
        given = _tensors(args, kwargs)
        there = [*map(self.holds, given)]
        if not any(there):
            return func(*args, **kwargs)
        self.waits += name in (*WAITING, "numpy") or (name == "copy_" and not all(there))
        if name in ("numpy", "__array__") and not kwargs.get("force"):
            self.refuse("NumPy cannot read the GPU")
        if name == "numpy":
            return func(args[0].detach().clone())
        self._check(name, args, kwargs, given, there)
        result = func(*args, **kwargs)
        if self.device.type == "mps" and kwargs.get("antialias") and result.requires_grad:
            self.refuse("Apple's GPU has no gradient of antialiased resizing")
        if self._defect:
            result = self._defect(name, result)
        return result if name in ("copy_", *SHAPE_ONLY) and not there[0] else self.take(result)

    def _attribute(self, getter, tensor):
        name, value = getattr(getter.__self__, "__name__", ""), getter(tensor)
        if name in ("device", "is_cuda", "is_cpu", "grad") and self.holds(tensor):
            facts = {"device": self.device, "is_cuda": self.device.type == "cuda", "is_cpu": False}
            return facts.get(name, self.take(value))
        return value

    def _placed(self, func, name, args, kwargs):
        """Moves a tensor, or creates one on a named device."""
        was = bool(args) and isinstance(args[0], Tensor) and self.holds(args[0])
        goal = {"cpu": False, "cuda": True}.get(name, was)
        for value in (*args[1:], kwargs.get("device")):
            if isinstance(value, torch.device | str):
                goal = _names_gpu(value)
            elif isinstance(value, Tensor) and name in ("to", "type_as"):
                goal = self.holds(value)
        if goal and kwargs.get("generator") is not None:
            self.refuse("a generator of the CPU cannot draw on the GPU")
        args, kwargs = tree_map(lambda v: "cpu" if _names_gpu(v) else v, (args, kwargs))
        result = args[0] if name == "cuda" else func(*args, **kwargs)
        if goal != was and name in ("to", "cpu", "cuda", "type_as", "tensor", "as_tensor"):
            self.waits += was or not kwargs.get("non_blocking")
            result = result.clone()
        return self.take(result) if goal else result

    def _check(self, name, args, kwargs, given, there):
        strays = [one for one, is_there in zip(given, there, strict=True) if not is_there]
        if name in ("__getitem__", "__setitem__"):
            indices = _tensors(args[1])
            if not there[0] and any(self.holds(one) and one.dim() for one in indices):
                self.refuse("an index on the GPU cannot select from the CPU")
            self.waits += any(one.dtype == torch.bool or not self.holds(one) for one in indices)
            values = _tensors(args[2:]) if indices else []
            if any(one.dim() and self.holds(one) != there[0] for one in values):
                self.refuse("indexed values must be on the tensor's device")
        elif kwargs.get("generator") is not None:
            self.refuse("a generator of the CPU cannot draw on the GPU")
        elif strays and name not in ACROSS:
            changes_cpu = not there[0] and name.endswith("_") and not name.endswith("__")
            if changes_cpu or name in ("cat", "stack") or any(one.dim() for one in strays):
                self.refuse(f"`{name}` gets tensors of two devices")


@contextmanager
def stand_in(kind="cuda", *, defect=None, cards=1, is_checked=False):
    """While entered, this thread has a GPU. PyTorch's own code is told that there is none.

    Unless it `is_checked`, runs trust it without the trials that precede their training.
    """

    def outside_torch(true, answer):
        @functools.wraps(true)
        def function(*args, **kwargs):
            is_torch = sys._getframe(1).f_globals["__name__"].split(".")[0] == "torch"
            return true(*args, **kwargs) if is_torch else answer

        return function

    answers = {"is_available": True, "is_initialized": True, "device_count": cards}
    answers |= {"current_device": 0, "synchronize": None, "is_bf16_supported": False}
    with ExitStack() as stack:
        patches = [(torch.cuda, name, answer) for name, answer in answers.items()]
        if kind == "mps":
            patches = [
                (torch.backends.mps, "is_available", True),
                (torch.mps, "synchronize", None),
                (torch.mps, "_get_default_mps_generator", torch.default_generator),
            ]
        for module, name, answer in patches:
            function = outside_torch(getattr(module, name), answer)
            stack.enter_context(mock.patch.object(module, name, function))
        generators = (torch.default_generator,) * cards
        stack.enter_context(mock.patch.object(torch.cuda, "default_generators", generators))
        stack.callback(device_check._fault.cache_clear)
        stack.callback(device_check._roomy.clear)
        if not is_checked:
            stack.enter_context(mock.patch.object(device_check, "fault_of", return_value=""))
            stack.enter_context(mock.patch.object(device_check, "with_room", lambda plan, _: plan))
        gpu = Gpu(kind, defect)
        stack.enter_context(mock.patch.object(graphs, "_recorded", gpu.recorded))
        yield stack.enter_context(gpu)

"""Serializes the mutable state of objects as plain data, and restores it.

A class lists what changes during a run in `STATE`, which maps each stored name to its attribute.
The stored names are a file format: an attribute may be renamed, but a stored name may change only
with a conversion in `p2pgan.stored.state`. The values are restored into an object that was built
from the same settings: the data names no class and holds no code.
"""

from typing import Any, Final

import msgspec
import numpy as np
import torch
from torch import Tensor

from p2pgan.gan.model import Model
from p2pgan.seeds import go_to, position
from p2pgan.stored.discriminators import Lengths
from p2pgan.stored.state import FORMAT, current

ARRAY: Final = 1
TENSOR: Final = 2
"""The MessagePack extension types for arrays and tensors. Both hold dtype, shape and bytes."""


def packed(value: object) -> bytes:
    """Serializes nested data as MessagePack, including arrays, tensors and random generators.

    Of an object with a `STATE` attribute, only the attributes listed in it are saved. Of a batch
    sampler, only its position is saved.
    """
    return msgspec.msgpack.encode(_plain(value))


def unpacked(data: bytes, device: torch.device) -> Any:
    """Decodes the bytes from `packed` into plain data, with its tensors on `device`."""

    def array(code: int, content: memoryview) -> np.ndarray | Tensor:
        dtype, shape, raw = msgspec.msgpack.decode(content, type=tuple[str, list[int], bytes])
        values = np.frombuffer(raw, dtype).reshape(shape)
        return torch.tensor(values, device=device) if code == TENSOR else values.copy()

    return msgspec.msgpack.decode(data, ext_hook=array)


def current_piece(data: bytes, model: Model) -> bytes:
    """Returns bytes from `packed`, in which all that follows a network's layout fits `model`."""
    lengths = Lengths(model.discriminator.parameters, model.discriminator.size)
    if not model.sites or lengths.trained == lengths.whole:
        return data
    return packed(lengths.current(unpacked(data, torch.device("cpu"))))


def restored(value: Any, saved: Any) -> Any:
    """Loads the state `saved` (from `unpacked`) into the object `value`, and returns the result.

    Tensors, containers and objects are updated in place where possible, so that views of them stay
    valid. Otherwise `saved` itself is returned.
    """
    if hasattr(value, "STATE"):
        for name, entry in current(saved, value).items():
            before = getattr(value, value.STATE[name])
            if (after := restored(before, entry)) is not before:
                setattr(value, value.STATE[name], after)
    elif isinstance(value, np.random.Generator):
        go_to(value, saved)
    elif hasattr(value, "go_to"):
        value.go_to(saved)
    elif isinstance(value, Tensor) and value.numel():
        with torch.inference_mode():
            value.copy_(saved)
    elif isinstance(value, dict):
        items = {key: restored(value.get(key), item) for key, item in saved.items()}
        value.clear()
        value.update(items)
    elif isinstance(value, list) and len(value) == len(saved):
        value[:] = map(restored, value, saved, strict=False)
    else:
        return saved
    return value


def _plain(value: Any) -> Any:
    if hasattr(value, "STATE"):
        entries = {name: getattr(value, attribute) for name, attribute in value.STATE.items()}
        value = {"format": FORMAT, **entries}
    if isinstance(value, dict):
        return {key: _plain(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return [_plain(item) for item in value]
    if isinstance(value, Tensor | np.ndarray):
        values = value.detach().cpu().numpy() if isinstance(value, Tensor) else value
        content = msgspec.msgpack.encode([values.dtype.str, values.shape, values.tobytes()])
        return msgspec.msgpack.Ext(TENSOR if isinstance(value, Tensor) else ARRAY, content)
    if isinstance(value, np.random.Generator):
        return position(value)
    if isinstance(value, np.generic):
        return value.item()
    return value.position if hasattr(value, "go_to") else value

"""Converts the argument `data` to settings, and to images or the streams of a `Task`."""

import os
import warnings
from collections.abc import Mapping
from typing import Any, Final, cast

import numpy as np
import torch
from torch import Tensor
from torch.utils._pytree import tree_leaves
from torch.utils.data import DataLoader, Dataset, TensorDataset

from p2pgan import image_product
from p2pgan.data.arrays import SUFFIXES, ArrayPart
from p2pgan.data.datasets import DATASETS, FOLDER, OWN, SITES, load
from p2pgan.data.examples import Examples
from p2pgan.data.memory import MemoryImages, Site, Stream, class_names, hold, place_of
from p2pgan.errors import DataError, unknown_name
from p2pgan.gan.model import Model
from p2pgan.gan.modules.copies import own_randomness
from p2pgan.gan.modules.state import CPU
from p2pgan.gan.modules.task_network import TaskNetwork
from p2pgan.paths import absolute, data_dir
from p2pgan.pixels import to_float, to_uint8
from p2pgan.user_code import blamed


def dataset(name: str) -> tuple[torch.Tensor, torch.Tensor, torch.Tensor, torch.Tensor]:
    """Returns `digits`, `mnist` or `cifar10` as tensors `x, y, x_test, y_test`.

    Images are `(M, C, H, W)` in [-1, 1] and labels `(M,)`. A `Learner` takes the tuple as `data`.

    >>> [tuple(part.shape) for part in dataset("digits")]
    [(1600, 1, 8, 8), (1600,), (197, 1, 8, 8), (197,)]
    """
    if name not in DATASETS:
        raise unknown_name(DataError, "a built-in data set", str(name), DATASETS, "dataset")
    data = load(name, data_dir())
    x, x_test = (torch.from_numpy(to_float(part)) for part in (data.images, data.test_images))
    return x, torch.tensor(data.labels), x_test, torch.tensor(data.test_labels)


def settings_of(
    data: object, *, is_own: bool, is_exact: bool = False
) -> tuple[dict[str, str], MemoryImages | None]:
    """Converts the argument `data` to settings that refer to it, and any images held in memory.

    The settings are valid only as long as the caller keeps a reference to those images.

    Args:
        data: the user's argument.
        is_own: whether the data are for a single node rather than for all nodes.
        is_exact: whether to keep floats as they are, for a user's non-GAN network.
    Raises:
        DataError: if the data are unreadable or ambiguous.
    """
    if isinstance(data, str) and data.partition(":")[0] in (*DATASETS, FOLDER, SITES, OWN):
        return {"dataset": data}, None
    if isinstance(data, str | os.PathLike):
        return ({"data": str(absolute(data))}, None) if is_own else _of_path(data, is_exact)
    if not isinstance(data, list | Mapping):
        images = image_product.held_data({"": data}, is_exact)
        return {"data" if is_own else "dataset": images.name}, images
    if is_own or not data:
        raise DataError(
            expected="one node's images, as an array, a data set or a path"
            if is_own
            else "one set of images for each node",
            got=f"a `{type(data).__name__}` of length {len(data)}",
            at="data",
        )
    sites = data.items() if isinstance(data, Mapping) else enumerate(data)
    images = image_product.held_data({str(node): site for node, site in sites}, is_exact)
    return {"dataset": f"{SITES}:{images.name}"}, images


def _of_path(
    data: str | os.PathLike[str], is_exact: bool
) -> tuple[dict[str, str], MemoryImages | None]:
    path = absolute(data)
    if path.suffix.lower() in SUFFIXES:
        images = image_product.held_data({"": path}, is_exact)
        return {"dataset": images.name}, images
    is_name = isinstance(data, str) and data == path.name and not path.exists()
    return {"dataset": path.name if is_name else f"{FOLDER}:{path}"}, None


_KEPT: Final = {False: 2000, True: 250}
"""The number of training (`False`) and held-out (`True`) images that are kept for scoring."""


def is_streamed(data: object) -> bool:
    """Returns whether `data` holds Python objects, and not only names or paths."""
    parts = (
        data.values() if isinstance(data, Mapping) else data if isinstance(data, list) else [data]
    )
    return not all(isinstance(part, str | os.PathLike) for part in parts)


def streamed(data: object, model: Model, *, is_own: bool) -> tuple[dict[str, str], MemoryImages]:
    """Registers the `data` of a user's `Task`, which is read batch by batch during training.

    Returns the settings that refer to the data, and an object that the caller must keep for as long
    as they are used. `is_own` says that the data are for a single node rather than for all.
    """
    given: Mapping[Any, Any] = {"": data}
    if isinstance(data, list | Mapping) and not is_own:
        given = data if isinstance(data, Mapping) else dict(enumerate(data))
    streams = {}
    for node, one in given.items():
        source = _source(one, place_of(str(node)))
        examples = source.dataset if isinstance(source, DataLoader) else source
        streams[str(node)] = Stream(source, classes=class_names(examples))
    sites = {node: _stand_in(one, model, place_of(node)) for node, one in streams.items()}
    held = hold(sites, (), streams)
    name = held.name if "" in streams else f"{SITES}:{held.name}"
    return {"data" if is_own else "dataset": name}, held


def _source(value: Any, at: str) -> Any:
    if isinstance(value, np.ndarray | Tensor):
        return torch.as_tensor(value)
    with blamed("a data set, a loader, a tensor, or a tuple of tensors of one length", at):
        if isinstance(value, tuple):
            return TensorDataset(*map(torch.as_tensor, value))
        is_indexed = hasattr(value, "__len__") and hasattr(value, "__getitem__")
        if isinstance(value, str) or not (is_indexed or isinstance(value, Dataset | DataLoader)):
            raise TypeError(f"a `{type(value).__name__}` is none of these")
    return value


def _stand_in(stream: Stream, model: Model, at: str) -> Site:
    """Returns the small in-memory data set that represents a `Task`'s streamed data.

    If the task generates images, it holds some real images to score against. Otherwise it holds
    zeros, and only its size matters.
    """
    if model.objective is not None:
        zeros = np.zeros((stream.size + 2, 1), np.float32)
        return Examples(zeros, zeros, tests=2)
    low, high = cast(TaskNetwork, model.generator).layers[0].task.range
    parts = []
    for is_held_out, count in _KEPT.items():
        with own_randomness(CPU) as seed, blamed("data that can be read", at):
            seed(is_held_out)
            batches = stream.some(model.batch_size, count, is_held_out=is_held_out)
            image_batches = [_images(batch, model.image_shape, at) for batch in batches]
        if not image_batches:
            raise DataError(message="the data has no examples", at=at)
        images = (2 * (torch.cat(image_batches).float() - low) / (high - low) - 1).numpy(force=True)
        if np.abs(images).max() > 1.5:
            message = (
                f"the images have pixel values outside the task's `range`, {low:g} to {high:g}"
            )
            raise DataError(
                message=message,
                at=at,
                hint="set `range` to your pixel range, or `images = False` for non-image data",
            )
        parts.append(ArrayPart(to_uint8(images), (), is_test=is_held_out))
    return parts


def _images(batch: Any, shape: tuple[int, ...], at: str) -> Tensor:
    """Returns the real images in a batch: the last of its tensors whose items have `shape`."""
    alike = [
        one for one in tree_leaves(batch) if isinstance(one, Tensor) and one.shape[1:] == shape
    ]
    if not alike:
        message = f"no tensor in a batch holds images of shape {shape}, like those from `sample`"
        raise DataError(message=message, at=at, hint="put real images in each batch, for scoring")
    if len(alike) > 1:
        line = "several parts of a batch have the shape of the samples; FID uses the last one"
        warnings.warn(line, stacklevel=1)
    return alike[-1]

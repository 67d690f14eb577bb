"""Arrays, tensors and torch data sets as one array of images and one of labels."""

from collections.abc import Iterable, Mapping, Sized
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt
import torch
from torch.utils.data import DataLoader, Dataset, IterableDataset, Subset

from p2pgan.data.arrays import IMAGES, LABELS
from p2pgan.errors import DataError
from p2pgan.gan.modules.state import seeded
from p2pgan.user_code import blamed


class Stack(NamedTuple):
    """Images with the values and the layout that they came in."""

    images: npt.NDArray[Any]
    labels: npt.NDArray[Any] | None = None
    classes: tuple[str, ...] = ()
    """Names by label, if a data set has them."""


def stack_of(value: object, at: str) -> Stack:
    """The images of an array, a tensor, a pair of images and labels, or a data set.

    Raises:
        DataError: for anything else, and for items of different shapes or types.
        ConfigError: with file and line, if a data set raises.
    """
    if isinstance(value, np.ndarray | torch.Tensor):
        return Stack(_array(value))
    if isinstance(value, tuple) and len(value) == 2:
        images = stack_of(value[0], at).images
        with blamed("a label for each image", at):
            return Stack(images, _array(value[1]))
    is_indexed = isinstance(value, Sized) and hasattr(value, "__getitem__")
    is_plain = isinstance(value, str | bytes | tuple | Mapping)
    if isinstance(value, Dataset) or (is_indexed and not is_plain):
        # Random transforms give the same images every time, and leave the user's draws alone.
        with blamed("a data set whose items can be read", at), seeded(0):
            return _of_dataset(value, at)
    raise DataError(
        expected="an array, a tensor, a `Dataset`, `(images, labels)`, a name or a path",
        got=f"`{type(value).__name__}`",
        at=at,
        hint="pass `loader.dataset`"
        if isinstance(value, DataLoader)
        else "a list has one of them for each node",
    )


def _array(value: Any) -> npt.NDArray[Any]:
    if isinstance(value, torch.Tensor):
        return (value.float() if value.dtype == torch.bfloat16 else value).numpy(force=True)
    if hasattr(value, "getbands") and value.mode not in ("1", "L", "I", "I;16", "F", "RGBA"):
        value = value.convert("RGB")  # Pillow's palettes and other colour spaces
    return np.asarray(value)


def _of_dataset(dataset: Any, at: str) -> Stack:
    items: Iterable[Any] = dataset
    if not isinstance(dataset, IterableDataset):
        items = (dataset[place] for place in range(len(dataset)))
    images: list[npt.NDArray[Any]] = []
    labels = []
    for place, item in enumerate(items):
        image, *label = (_array(part).copy() for part in _parts(item, at))
        if images and (image.shape, image.dtype) != (images[0].shape, images[0].dtype):
            raise DataError(
                expected=f"images like the first, {images[0].shape} {images[0].dtype}",
                got=f"{image.shape} {image.dtype}",
                at=f"{at}, item {place}",
                hint="give the data set a transform that resizes and converts them",
            )
        images.append(image)
        labels += label
    if not images:
        raise DataError(expected="images", got="an empty data set", at=at)
    if not labels:
        return Stack(np.stack(images))
    return Stack(np.stack(images), np.stack(labels), _class_names(dataset))


def _parts(item: Any, at: str) -> list[Any]:
    """The image of an item, and its label if it has one."""
    if not isinstance(item, Mapping):
        return [*item[:2]] if isinstance(item, tuple | list) else [item]
    images = [item[key] for key in (*IMAGES, "pixel_values") if key in item]
    labels = [item[key] for key in LABELS if key in item]
    if len(images) != 1 or len(labels) > 1:
        got = ", ".join(f"`{key}`" for key in item)
        raise DataError(expected="items with one `image`, and perhaps one `label`", got=got, at=at)
    return images + labels


def _class_names(dataset: Any) -> tuple[str, ...]:
    """As torchvision's data sets have them, unless a transform gives labels another meaning."""
    if isinstance(dataset, Subset):
        return _class_names(dataset.dataset)
    names = getattr(dataset, "classes", None)
    if not isinstance(names, list | tuple) or getattr(dataset, "target_transform", None):
        return ()
    are_names = all(isinstance(name, str) and name for name in names)
    return tuple(names) if are_names and len({*names}) == len(names) else ()

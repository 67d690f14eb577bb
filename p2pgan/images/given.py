"""Reads the arrays, tensors and data sets that a program passes as `data`."""

import os
from collections.abc import Iterable, Mapping, Sized
from dataclasses import replace
from pathlib import Path
from typing import Any, Final, NamedTuple

import numpy as np
import numpy.typing as npt
import torch
from torch.utils.data import DataLoader, Dataset, IterableDataset

from p2pgan.data.arrays import SUFFIXES, ArrayPart
from p2pgan.data.examples import NAMES, Examples, examples_of, read_examples
from p2pgan.data.memory import MemoryImages, Site, class_names, hold, place_of
from p2pgan.errors import DataError
from p2pgan.gan.modules.state import seeded
from p2pgan.images.reading import arrays, levels
from p2pgan.images.reading.arrays import IMAGES, LABELS, MASKS, scaled_part
from p2pgan.images.reading.fitting import DARK
from p2pgan.images.reading.levels import OVERSHOOT
from p2pgan.images.reading.own import CLASSES_MAX
from p2pgan.images.reading.rules import Rules
from p2pgan.paths import absolute
from p2pgan.text.notes import warn
from p2pgan.user_code import blamed


class Stack(NamedTuple):
    """An array of images as the user gave them, not yet rescaled, with optional labels."""

    images: npt.NDArray[Any]
    labels: npt.NDArray[Any] | None = None
    classes: tuple[str, ...] = ()
    """Names by label, if a data set has them."""
    masks: npt.NDArray[Any] | None = None
    needs_masks: bool = False


def stack_of(value: object, at: str) -> Stack:
    """Reads an array, a tensor, an `(images, labels)` pair or a data set into NumPy arrays.

    `at` names the argument in errors.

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
        # The seed makes random transforms repeatable, and the user's random state is preserved.
        with blamed("a data set whose items can be read", at), seeded(0):
            return _of_dataset(value, at)
    raise DataError(
        expected="an array, a tensor, a `Dataset`, `(images, labels)`, a name or a path",
        got=f"`{type(value).__name__}`",
        at=at,
        hint="pass `loader.dataset` instead of the loader"
        if isinstance(value, DataLoader)
        else "to give each node its own data, pass a list of these",
    )


def _array(value: Any) -> npt.NDArray[Any]:
    if isinstance(value, torch.Tensor):
        return (value.float() if value.dtype == torch.bfloat16 else value).numpy(force=True)
    if hasattr(value, "getbands") and value.mode not in ("1", "L", "I", "I;16", "F", "RGBA"):
        value = value.convert("RGB")  # Pillow's palettes and other color spaces
    return np.asarray(value)


def _of_dataset(dataset: Any, at: str) -> Stack:
    items: Iterable[Any] = dataset
    if not isinstance(dataset, IterableDataset):
        items = (dataset[place] for place in range(len(dataset)))
    images: list[npt.NDArray[Any]] = []
    labels, masks = [], []
    for place, item in enumerate(items):
        image, *label = (_array(part).copy() for part in _parts(item, at))
        if images and (image.shape, image.dtype) != (images[0].shape, images[0].dtype):
            raise DataError(
                expected=f"the first image's shape and type, {images[0].shape} {images[0].dtype}",
                got=f"{image.shape} {image.dtype}",
                at=f"{at}, item {place}",
                hint="give the data set a transform that resizes and converts them",
            )
        images.append(image)
        labels += label
        masks += _mask_of(item)
    if not images:
        raise DataError(message="the data set is empty", at=at)
    if not isinstance(dataset, IterableDataset):
        again = (_array(_parts(dataset[place], at)[0]) for place in range(min(8, len(images))))
        if not all(
            np.array_equal(*pair, equal_nan=True) for pair in zip(again, images, strict=False)
        ):
            warn(f"the random transforms of {at} are drawn once; a `p2pgan.Task` redraws them")
    are_masks = len(masks) == len(images) and len({mask.shape for mask in masks}) == 1
    stack = Stack(np.stack(images), masks=np.stack(masks) if are_masks else None)
    return (
        stack._replace(labels=np.stack(labels), classes=class_names(dataset)) if labels else stack
    )


def _mask_of(item: Any) -> list[npt.NDArray[Any]]:
    """Returns the mask that an item has beside its image and label, if it has one."""
    others = item[2:3] if isinstance(item, tuple | list) else []
    if isinstance(item, Mapping):
        others = [item[key] for key in MASKS if key in item][:1]
    pictures = (one for one in others if hasattr(one, "getbands") or getattr(one, "ndim", 0) > 1)
    return [_array(one).copy() for one in pictures]


def _parts(item: Any, at: str) -> list[Any]:
    """Returns the image of a data set's item, and its label if it has one."""
    if not isinstance(item, Mapping):
        return [*item[:2]] if isinstance(item, tuple | list) else [item]
    images = [item[key] for key in (*IMAGES, "pixel_values") if key in item]
    labels = [item[key] for key in LABELS if key in item]
    if len(images) != 1 or len(labels) > 1:
        got = ", ".join(f"`{key}`" for key in item)
        raise DataError(
            expected="dict items with one `image` and at most one `label`", got=got, at=at
        )
    return images + labels


PALE: Final = -0.5
"""If the lowest value lies between this and 0, the images are probably not scaled to -1 … 1."""

SCALE_HINT: Final = "scale them to 0 … 1 or -1 … 1, without normalizing by mean and deviation"


def _examples(value: object, node: str) -> Examples | None:
    """Reads one node's data as raw inputs and targets for a user's non-GAN network.

    Returns `None` if the data should be read as images instead.
    """
    at = place_of(node)
    if isinstance(value, str | os.PathLike):
        return read_examples(absolute(value))
    if isinstance(value, tuple) and len(value) == len(NAMES[1]):
        with blamed("four arrays: `x, y, x_test, y_test`", at):
            parts = [*map(_array, value)]
    else:
        inputs, targets, *_ = stack_of(value, at)
        parts = [inputs] if targets is None else [inputs, targets]
    return examples_of(dict(zip(NAMES[1], parts, strict=False)), at)


def _of_file(path: Path) -> Site:
    if path.suffix.lower() not in SUFFIXES:
        return path
    parts, passed_over = arrays.read_arrays(Rules(), path)
    if passed_over:
        warn(f"ignored arrays in {path}: {', '.join(sorted(passed_over))}")
    _warn_of_dark(max(int(part.images.max()) for part in parts), str(path))
    return parts


def held_data(given: Mapping[str, Any], is_exact: bool) -> MemoryImages:
    """Converts each node's data, and holds them in memory. `is_exact` keeps floats as they are."""
    exact = {
        node: examples for node in given if is_exact and (examples := _examples(given[node], node))
    }
    if exact and (others := given.keys() - exact.keys()):
        message = f"this node's data are images, but {place_of(min(exact))} holds numeric arrays"
        raise DataError(message=message, at=place_of(min(others)), hint="use one format for all")
    if exact:
        return hold(exact)
    stacks = {
        node: _stack(value, node)
        for node, value in given.items()
        if not isinstance(value, str | os.PathLike)
    }
    ends = _common_ends(stacks)
    parts = {node: _part(stack, ends[node], place_of(node)) for node, stack in stacks.items()}
    sites = {
        node: [parts[node]] if node in parts else _of_file(absolute(value))
        for node, value in given.items()
    }
    return hold(sites, _classes(stacks) if len(stacks) == len(given) else ())


def _stack(value: object, node: str) -> Stack:
    """Returns one node's images in the layout `[M, C, H, W]`."""
    at = place_of(node)
    if isinstance(value, tuple) and len(value) == 3:
        with blamed("`(images, labels, masks)`", at):
            stack = stack_of(value[:2], at)._replace(masks=_array(value[2]))
    else:
        stack = stack_of(value, at)
    # Masks and labels may come in either order, since only masks have rows and columns.
    if stack.labels is not None and stack.labels.ndim > 2:
        stack = stack._replace(labels=stack.masks, masks=stack.labels, needs_masks=True)
    shape = stack.images.shape
    is_single = len(shape) == 3 and bool({shape[0], shape[2]} & {*arrays.CHANNELS})
    if is_single or (node and len(shape) < 3):
        raise DataError(
            expected="several images, such as an array of shape (N, C, H, W)",
            got=f"shape {shape}",
            at=at,
            hint="a list is read as one data set per node, so join single images with "
            "`torch.stack`, and pass labels in a tuple `(images, labels)`",
        )
    return stack._replace(images=arrays.channels_first(stack.images, at))


def _common_ends(stacks: Mapping[str, Stack]) -> dict[str, tuple[float, float]]:
    """Returns the minimum and maximum pixel value by which to rescale each site's images.

    Sites of the same dtype get the same pair, so that a dark site stays darker than the others.
    """
    ends = {node: arrays.ends_of(stack.images, place_of(node)) for node, stack in stacks.items()}
    types = {node: stack.images.dtype for node, stack in stacks.items()}
    ranges = {
        node: _range(stack.images, ends[node], place_of(node)) for node, stack in stacks.items()
    }
    common = {}
    for kind in {*types.values()}:
        nodes = [node for node in stacks if types[node] == kind]
        odd = [node for node in nodes if ranges[node] != ranges[nodes[0]]]
        if odd and kind.kind == "f":
            raise DataError(
                expected=f"pixels scaled as in {place_of(nodes[0])} ({_text(ends[nodes[0]])})",
                got=_text(ends[odd[0]]),
                at=place_of(odd[0]),
                hint="scale the images of all nodes to 0 … 1",
            )
        values = [value for node in nodes for value in ends[node]]
        common[kind] = min(values), max(values)
    return {node: common[types[node]] for node in stacks}


def _range(images: npt.NDArray[Any], ends: tuple[float, float], at: str) -> tuple[float, ...]:
    """Returns the values of black and white, and rejects images that seem to be normalized."""
    try:
        part, kind = scaled_part(Rules(), images, ends, at), images.dtype
    except DataError as error:
        raise error.changed(at=at, hint=SCALE_HINT) from None
    if kind != np.uint8 and 1 + OVERSHOOT < ends[1] < DARK:
        expected = "pixel values that span most of 0 … 1, -1 … 1 or 0 … 255"
        raise DataError(expected=expected, got=_text(ends), at=at, hint=SCALE_HINT)
    windows = levels.agreed([part.levels]).values()
    if ends[0] >= PALE and (-1, 1) in windows:
        warn(f"{at} has values in {_text(ends)}, and is read with -1 as black and 1 as white")
    return tuple(end for black, white in windows for end in (black, max(1, white)))


def _part(stack: Stack, ends: tuple[float, float], at: str) -> ArrayPart:
    # The user may change that array later.
    part = scaled_part(Rules(), stack.images.copy(), ends, at)
    if stack.masks is not None:
        part = replace(part, masks=stack.masks.copy(), needs_masks=stack.needs_masks)
    pixels = part.images
    _warn_of_dark(int(pixels.max()), at)
    if stack.labels is None:
        return part
    labels = stack.labels
    if labels.dtype == object:  # pandas stores strings as objects
        labels = np.array(labels.tolist())
    if labels.dtype.kind in "iuf" and not ((labels >= 0) & (labels < CLASSES_MAX)).all():
        raise DataError(
            expected=f"labels that are names, or numbers from 0 to {CLASSES_MAX - 1:,}",
            got=_text((labels.min(), labels.max())),
            at=at,
        )
    named = {"labels": labels, "classes": np.array(stack.classes)}
    classes = "classes" if stack.classes else None
    return replace(part, labels=arrays.label_names(named, "labels", len(pixels), at, classes))


def _classes(stacks: Mapping[str, Stack]) -> tuple[str, ...]:
    """Returns the class names in label order, so that the generator's class 3 is label 3."""
    labels = [stack.labels for stack in stacks.values() if stack.labels is not None]
    kinds = {node: _kind_of_labels(stack) for node, stack in stacks.items()}
    first, *_ = kinds
    for node, kind in kinds.items():
        if kind != kinds[first]:
            expected = f"{kinds[first]}, as in {place_of(first)}"
            raise DataError(expected=expected, got=kind, at=place_of(node))
    if kinds[first] == "numbered classes":
        return tuple(map(str, range(1 + max(int(each.max()) for each in labels))))
    names = {stack.classes for stack in stacks.values()}
    return names.pop() if len(names) == 1 else ()


def _kind_of_labels(stack: Stack) -> str:
    if stack.labels is None:
        return "no labels"
    is_named = stack.classes or stack.labels.dtype.kind in "USO"
    return "named classes" if is_named else "numbered classes"


def _warn_of_dark(brightest: int, at: str) -> None:
    if brightest < DARK:
        warn(f"the images of {at} are dark: nothing is brighter than {brightest} of 255")


def _text(ends: tuple[float, float]) -> str:
    return f"{ends[0]:.8g} … {ends[1]:.8g}"

"""Finds the class names of a torch data set."""

from typing import Any

from torch.utils.data import Subset


def class_names(dataset: Any) -> tuple[str, ...]:
    """Returns a data set's class names from its `classes` attribute, as in torchvision.

    The result is empty if it has no valid names, or a `target_transform` changes the labels.
    """
    if isinstance(dataset, Subset):
        return class_names(dataset.dataset)
    names = getattr(dataset, "classes", None)
    if not isinstance(names, list | tuple) or getattr(dataset, "target_transform", None):
        return ()
    are_names = all(isinstance(name, str) and name for name in names)
    return tuple(names) if are_names and len({*names}) == len(names) else ()

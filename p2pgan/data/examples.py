"""Inputs and targets of a user's single network, as float32 of any shape and never rescaled."""

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import numpy as np
import numpy.typing as npt

from p2pgan.data.arrays import arrays_of
from p2pgan.errors import DataError
from p2pgan.pixels import to_float

Array = npt.NDArray[Any]

NAMES: Final = (("x", "y"), ("x", "y", "x_test", "y_test"))
"""The arrays of a file, without and with test examples."""

ALIASES: Final = {"arr_0": "x", "arr_1": "y", "x_train": "x", "y_train": "y"}


@dataclass(frozen=True, eq=False)
class Examples:
    """The `M` examples of a supervised task: float32 inputs, and float32 or int64 targets."""

    inputs: Array
    targets: Array
    tests: int = 0
    """The number of trailing examples that are held out; 0 if no split is given."""


def examples_of(arrays: Mapping[str, Array], at: str) -> Examples | None:
    """Builds `Examples` from arrays named `x` and `y`, and optionally `x_test` and `y_test`.

    Without `y`, the inputs are their own targets, as for an autoencoder.
    Returns `None` if the arrays have other names, or if they are 8-bit images with class labels or
    none, and no test arrays. Errors give `at` as their location.

    Raises:
        DataError: if values are not finite numbers, or shapes do not match.
    """
    arrays = {ALIASES.get(name.lower(), name.lower()): array for name, array in arrays.items()}
    if {*arrays} in ({"x"}, {"x", "x_test"}) and not _are_pixels(arrays["x"]):
        arrays = {name: _numbers(array, name, at) for name, array in arrays.items()}
        arrays |= {name.replace("x", "y"): array for name, array in arrays.items()}
    if {*arrays} not in map(set, NAMES):
        return None
    x, y = arrays["x"], arrays["y"]
    if _are_pixels(x) and y.dtype.kind != "f" and y.size == len(x) and "x_test" not in arrays:
        return None
    parts = [
        (_numbers(arrays[f"x{end}"], f"x{end}", at), _numbers(arrays[f"y{end}"], f"y{end}", at))
        for end in ("", "_test")
        if f"x{end}" in arrays
    ]
    for inputs, targets in parts:
        forms = inputs.shape[1:], targets.shape[1:], targets.dtype
        is_alike = forms == (x.shape[1:], y.shape[1:], parts[0][1].dtype)
        if (
            inputs.ndim < 2
            or not inputs.size
            or targets.shape[:1] != inputs.shape[:1]
            or not is_alike
        ):
            raise DataError(
                expected="inputs of shape (examples, ...) with one target per example, and the "
                "same shapes and target type in the training and test arrays",
                got=", ".join(f"`{name}` {a.shape} {a.dtype}" for name, a in arrays.items()),
                at=at,
            )
    inputs, targets = map(np.concatenate, zip(*parts, strict=True))
    return Examples(inputs, targets, len(inputs) - len(x))


def read_examples(path: Path) -> Examples | None:
    """Reads inputs and targets from an `.npz` file (see `examples_of`); `None` for other paths."""
    is_arrays = path.suffix.lower() == ".npz" and path.is_file()
    arrays = arrays_of(path) if is_arrays else {}
    examples = examples_of(arrays, str(path))
    if examples is None and any(a.dtype.kind == "f" and a.ndim > 1 for a in arrays.values()):
        expected = "arrays `x` and `y`, and optionally `x_test` and `y_test`"
        raise DataError(expected=expected, got=", ".join(f"`{n}`" for n in arrays), at=str(path))
    return examples


def digests(examples: Examples) -> list[bytes]:
    """Returns a digest of each input."""
    return [hashlib.blake2b(row.tobytes(), digest_size=16).digest() for row in examples.inputs]


def _are_pixels(array: Array) -> bool:
    return array.dtype == np.uint8 and array.ndim > 2


def _numbers(array: Array, name: str, at: str) -> Array:
    if array.dtype.kind not in "biuf":
        raise DataError(expected="an array of numbers", got=f"{array.dtype}", at=f"{at}: `{name}`")
    if name.startswith("y") and array.dtype.kind != "f":
        return array.astype(np.int64)
    with np.errstate(over="ignore"):
        floats = to_float(array) if _are_pixels(array) else array.astype(np.float32)
    if not np.isfinite(floats).all():
        raise DataError(expected="finite numbers", got="NaN or infinity", at=f"{at}: `{name}`")
    return floats

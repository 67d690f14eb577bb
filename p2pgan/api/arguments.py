"""Converts the arguments of Python calls to the names and plain values of a configuration."""

import functools
import inspect
import os
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any, NamedTuple, cast

import numpy as np

from p2pgan.api.data import is_streamed, settings_of, streamed
from p2pgan.api.settings import Settings
from p2pgan.config.image_form import sample_size
from p2pgan.config.run import RunConfig
from p2pgan.data.memory import MemoryImages
from p2pgan.errors import ConfigError, DataError, OverlayError, P2PGanError
from p2pgan.gan.models import is_single, model, task_of
from p2pgan.overlay import files
from p2pgan.overlay.resolve import keep, overlay_of_graph
from p2pgan.paths import PathLike, absolute, temporary
from p2pgan.plan.own_code.loading import admit
from p2pgan.plan.reading import picture_shape
from p2pgan.request.sources import Sources
from p2pgan.text.notes import warn
from p2pgan.user_code import is_own as is_users


def with_settings[Function: Callable[..., object]](function: Function) -> Function:
    """Decorates a function that takes every setting as a keyword argument.

    Its signature lists them, so that notebooks can complete the names, which they cannot do from
    `**settings: Unpack[...]`. Its errors get a note with the arguments for the options they name.
    """

    @functools.wraps(function)
    def called(*arguments: Any, **keywords: Any) -> Any:
        with arguments_noted():
            return function(*arguments, **keywords)

    signature = inspect.signature(function)
    *named, _ = signature.parameters.values()
    more = [
        inspect.Parameter(key, inspect.Parameter.KEYWORD_ONLY, default=None, annotation=kind)
        for key, kind in Settings.__annotations__.items()
    ]
    vars(called)["__signature__"] = signature.replace(parameters=[*named, *more])
    return cast("Function", called)


@contextmanager
def arguments_noted() -> Iterator[None]:
    """Adds a note to an error that names options, with the arguments that stand for them."""
    try:
        yield
    except P2PGanError as error:
        if named := [f"`{words}` is `{_argument(key)}`" for words, key in error.settings.items()]:
            error.add_note(f"In Python, {', and '.join(named)}.")
        raise


def _argument(key: str) -> str:
    table, _, name = key.rpartition(".")
    return f'{table}={{"{name}": ...}}' if table else f"{name}=..."


class Arguments(NamedTuple):
    """The settings and in-memory images that were passed to a function such as `simulate`."""

    sources: Sources
    images: MemoryImages | None
    """Images given in memory. The settings refer to them by a name that is valid only while this
    reference exists."""

    def warn_of_fitting(self, config: RunConfig) -> None:
        """Warns if the images must be resized for the model."""
        shape = picture_shape(model(config.model or "").image_shape)
        shape = (shape[0], *sample_size(shape, config.site.aspect))
        if self.images is not None and (others := self.images.shapes - {shape}):
            how = "cropped and resized" if config.site.fit == "crop" else "resized"
            warn(f"images of {min(others)} are {how} to {shape}, for `{config.model}`")


def read_arguments(
    settings: Mapping[str, Any], config: PathLike | None, *, is_own: bool = False
) -> Arguments:
    """Converts the keyword arguments of a function such as `simulate` to settings and images.

    Args:
        settings: values by configuration key; `None` counts as not given.
        config: a TOML file with more settings.
        is_own: whether the argument `data` is for a single node rather than for all nodes.
    Raises:
        P2PGanError: for settings, code, images or a graph that cannot be used.
    """
    given = {key: value for key, value in settings.items() if value is not None}
    data, images = given.pop("data", None), None
    tables = {key: plain(key, value) for key, value in given.items()}
    if not isinstance(tables.get("dataset", ""), str):
        got = f"`{type(given['dataset']).__name__}`"
        raise ConfigError(expected="a name", got=got, at="dataset", hint="pass images as `data`")
    if data is not None:
        if "dataset" in tables and not (is_own and tables["dataset"] == "own"):
            raise ConfigError(message="pass either `data` or `dataset`, not both", at="arguments")
        name = admit("model", tables.get("model"))
        name, named, images = _with_data(name, data, is_own=is_own)
        if name is not None:
            tables["model"] = name
        tables |= named
    file = None if config is None else absolute(config)
    return Arguments(Sources({}, file, arguments=tables), images)


def _with_data(
    name: Any, data: object, *, is_own: bool
) -> tuple[Any, dict[str, str], MemoryImages | None]:
    """Converts the argument `data` for the model `name`.

    Returns the model's name, the settings that refer to the data, and any images held in memory.
    The name changes if the data are not images and the user's generator has unbounded output: the
    GAN is then trained on the raw data as a `Task`.
    """
    if task_of(name) == "own" and is_streamed(data):
        return name, *streamed(data, model(name), is_own=is_own)
    is_split = isinstance(data, tuple) and len(data) == 4
    is_exact = is_single(name) and (is_users(name) or is_split)
    try:
        return name, *settings_of(data, is_own=is_own, is_exact=is_exact)
    except DataError as error:
        others = model(name).others if is_users(name or "") and is_streamed(data) else ()
        for other in (register() for register in others):
            if task_of(other) == "own":
                warn(f"the data are trained on as they are, since they are not images: {error}")
                return _with_data(other, data, is_own=is_own)
        raise


def plain(key: str, value: Any) -> Any:
    """Converts paths, NumPy values and graphs to TOML values. Code is returned unchanged."""
    if isinstance(value, os.PathLike):
        return str(absolute(value))
    if key == "overlay" and not isinstance(value, str):
        return _overlay_name(value)
    if isinstance(value, np.generic | np.ndarray):
        return value.tolist()
    if isinstance(value, Mapping):
        return {inner: plain(f"{key}.{inner}", below) for inner, below in value.items()}
    return value


def _overlay_name(graph: object) -> str:
    overlay = overlay_of_graph(graph)
    try:
        return keep(overlay)
    except OSError, OverlayError:  # an unwritable cache must not stop the run
        files.write(overlay, path := temporary("graph.json"))
        return str(path)

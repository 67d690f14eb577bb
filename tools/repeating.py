"""Makes every trained tensor repeat its first values, so that stored runs compress well.

`make_released.py` records runs for their formats, and real weights would take megabytes. The files
are still written by the package's own code. Only the values that it gets to write differ.
"""

import os
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any
from unittest import mock

import msgspec
import torch
from torch import Tensor

import p2pgan
from p2pgan.gan.cohort import Cohort
from p2pgan.gan.model import Network
from p2pgan.gan.modules.layer import ModuleNetwork
from p2pgan.gan.players import Player
from p2pgan.gan.serialisation import packed, unpacked

PERIOD = 31
"""A prime, so that the rows of a matrix differ."""


def repeated(values: Tensor) -> Tensor:
    return values.flatten()[torch.arange(values.numel()) % PERIOD].view(values.shape)


def repeated_weights(network: Network, vector: Tensor) -> Tensor:
    """Returns flat weights in which each trained tensor repeats. Buffers stay as they are."""
    vector, start = vector.clone(), 0
    for slot in network.slots:
        if start < network.parameters:
            vector[start : start + slot.size] = repeated(vector[start : start + slot.size])
        start += slot.size
    return vector


def repeated_state(value: Any) -> Any:
    if isinstance(value, dict):
        return {key: repeated_state(item) for key, item in value.items()}
    if isinstance(value, list):
        return [*map(repeated_state, value)]
    return repeated(value) if isinstance(value, Tensor) else value


def _initial(result: Tensor, network: Network, *_: object) -> Tensor:
    return repeated_weights(network, result)


def _trained(result: object, cohort: Cohort, *_: object) -> object:
    block = next(iter(cohort.blocks.values()))
    generator, judge = block.generator.network, block.critics.player.network
    pairs = (
        (generator, cohort.vectors["G"]),
        (generator, cohort.scored),
        (judge, cohort.vectors["D"]),
    )
    with torch.inference_mode():
        for network, rows in pairs:
            for row in rows:
                row.copy_(repeated_weights(network, row))
    return result


def _moments(result: Any, player: Player, *_: object) -> Any:
    moments, steps = result
    return [repeated_weights(player.network, one) for one in moments], steps


def _memory(result: Any, *_: object) -> Any:
    if not result.store:
        return result
    store = repeated_state(unpacked(result.store, torch.device("cpu")))
    return msgspec.structs.replace(result, store=packed(store))


def _followed(method: Callable[..., Any], after: Callable[..., Any]) -> Callable[..., Any]:
    """Returns a method whose result passes through `after`, which also gets the arguments."""
    return lambda *args, **named: after(method(*args, **named), *args)


def patch() -> ExitStack:
    """Changes this process, until the returned stack is closed."""
    stack = ExitStack()
    for owner, name, after in (
        (Network, "initial_vector", _initial),
        (ModuleNetwork, "initial_vector", _initial),
        (Cohort, "train", _trained),
        (Player, "remembered", _moments),
        (Cohort, "remember", _memory),
    ):
        stack.enter_context(mock.patch.object(owner, name, _followed(getattr(owner, name), after)))
    return stack


@contextmanager
def everywhere() -> Iterator[None]:
    """Changes this process, and the Python processes that it starts."""
    with tempfile.TemporaryDirectory() as folder, patch():
        Path(folder, "sitecustomize.py").write_text("import repeating\nheld = repeating.patch()\n")
        places = folder, Path(p2pgan.__file__).parents[1], Path(__file__).resolve().parent
        with mock.patch.dict(os.environ, PYTHONPATH=os.pathsep.join(map(str, places))):
            yield

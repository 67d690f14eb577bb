"""Reads a node's examples in batches, to try or score a user's `Task`."""

from collections.abc import Callable, Iterator
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

import numpy as np
import torch
from torch import Tensor
from torch.utils._pytree import tree_leaves

from p2pgan.gan.model import Model
from p2pgan.gan.modules._local_state import layer_of
from p2pgan.gan.modules.stepping import in_range
from p2pgan.pixels import as_inputs

if TYPE_CHECKING:
    from p2pgan.run.experiment import Experiment


class Batch(NamedTuple):
    """A batch for a task, with its number of examples."""

    own: Any
    size: int
    filled: Callable[[], Any] | None = None
    """For a short batch, a function that returns it with examples repeated up to the batch size."""


def example_batches(
    plan: "Experiment", node: str, count: int, *, is_held_out: bool
) -> Iterator[Batch]:
    """Yields all of a node's held-out or training examples, or `count` that are evenly spread."""
    size, data = plan.config.batch_size or 1, plan.dataset
    if plan.streams:
        own = plan.streams.get(node) or next(iter(plan.streams.values()))
        if not own._is_indexed:
            for batch in own.some(size, count, is_held_out=is_held_out):
                tensors = (one for one in tree_leaves(batch) if isinstance(one, Tensor))
                yield Batch(batch, next((len(one) for one in tensors if one.dim()), 1))
            return
        chosen, read = own._indices(is_held_out=is_held_out), own.batch_at
    elif is_held_out or node not in plan.shards:
        chosen = plan.tests.get(node, np.arange(len(data.test_images)))
        read = partial(_read, plan.model, data.test_images, data.held_out_targets)
    else:
        chosen = plan.shards[node]
        read = partial(_read, plan.model, data.images, data.training_targets)
    if len(chosen) > (most := max(count, size)):
        chosen = chosen[np.arange(most) * len(chosen) // most]
    for start in range(0, len(chosen), size):
        part = chosen[start : start + size]
        filled = np.resize(np.roll(chosen, -start), size)
        yield Batch(read(part), len(part), partial(read, filled) if len(part) < size else None)


def _read(model: Model, inputs: np.ndarray, targets: np.ndarray, chosen: np.ndarray) -> Any:
    """Returns the examples at the positions `chosen` as `step` gets them in training."""
    task, x = layer_of(model).task, as_inputs(torch.from_numpy(inputs[chosen]))
    is_rescaled = x.dim() == 4 and task.range != (-1, 1)
    return in_range(task, x) if is_rescaled else x, torch.from_numpy(targets[chosen])

"""Finds out which of a task's local attributes its results depend on, by leaving each one out."""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace

import torch
from torch import Tensor

from p2pgan.devices import in_float64
from p2pgan.errors import ConfigError
from p2pgan.gan.model import Model
from p2pgan.gan.modules.attributes import saved
from p2pgan.gan.modules.contents import selected_state
from p2pgan.gan.modules.model import Task, has
from p2pgan.gan.modules.state import CPU
from p2pgan.gan.modules.task_network import (
    TaskLayer,
    is_below,
    layer_of,
    task_samples,
    with_aliases,
    with_state,
)
from p2pgan.gan.serialisation import packed, unpacked
from p2pgan.text.wording import names_text

Observer = Callable[[Task], object]
"""A function that returns a task's results as data that `packed` takes. It may change the task."""


def samples_of(task: Task, place: str, device: torch.device = CPU) -> Tensor | None:
    """Returns the same two samples at every call, or `None` if the task has no `sample`."""
    return (
        in_float64(task_samples(task.eval(), 2, 0, place, device)) if has(task, "sample") else None
    )


def observed(observe: Observer, task: Task) -> bytes:
    """Returns a task's results as bytes to compare, which are empty if it fails."""
    try:
        return packed(observe(task))
    except ConfigError:
        return b""


def attribute_names(layer: TaskLayer) -> list[str]:
    """Returns the names in `local`, and those of the other attributes in the layer's state."""
    names = [*layer.task.local]

    def note(name: str) -> bool:
        if not is_below(name, layer.task.local):
            names.append(name.partition(".")[0])
        return False

    selected_state(unpacked(layer.state, CPU)["modules"], note)
    return [*dict.fromkeys(names)]


def without(layer: TaskLayer, names: Collection[str]) -> TaskLayer:
    """Returns a layer whose attributes `names` are in their initial state."""
    state, names = unpacked(layer.state, CPU), with_aliases(layer.task, names)
    states = selected_state(state["modules"], lambda name: not is_below(name, names))
    return replace(layer, state=packed(state | {"modules": states}))


def needed(
    layer: TaskLayer, values: Sequence[Tensor], names: Sequence[str], observe: Observer
) -> list[str]:
    """Returns those of the attributes `names` whose trained state changes what `observe` sees."""

    def results(left_out: Collection[str]) -> bytes:
        return observed(observe, without(layer, left_out)._rebuilt(values)[0].eval())

    whole = results(())
    if not names or results(names) == whole or results(()) != whole:
        return []
    return [name for name in names if results([name]) != whole] or [*names]


def for_export(
    model: Model, vector_P: Tensor, *, is_state_dict: bool, accept_leak: bool = False
) -> tuple[Model, list[str]]:
    """Returns the model to export for a task with a node's state, and notes for the user.

    An export is meant to leave the node, so of `local` it holds only what `sample` needs.

    Raises:
        ConfigError: if it would hold a buffer of this node alone, unless `accept_leak` is set.
    """
    layer, notes = layer_of(model), []
    values = [view[0] for view in model.generator.views(vector_P[None])]
    names = attribute_names(layer) if layer.state else []
    used = needed(layer, values, names, lambda task: samples_of(task, layer.place))
    if held := [name for name in layer.task.local if name in used]:
        notes.append(f"the export holds {names_text(held)} of `local`, which `sample` needs")
    if withheld := [name for name in layer.task.local if name not in used]:
        notes.append(f"{names_text(withheld)} of `local` stays here; the export has it untrained")
        model = with_state(model, without(layer, withheld).state) if layer.state else model
    if is_state_dict:
        keys = layer_of(model).loaded(values).state_dict()
        if not accept_leak and (own := _changed_local_buffers(layer, keys)):
            raise ConfigError(
                message=f"the export would hold {names_text(own)}, which nodes do not share, and "
                "which may hold real examples",
                at=layer.place,
                hint="name it in `local` to keep it here, or add `--accept-leak`",
            )
        shared = (entry.names[0].partition(".")[0] for entry in layer.entries)
        missing = [one for one in {*used, *shared} if not any(is_below(k, [one]) for k in keys)]
        if missing:
            notes.append(
                f"warning: the export is the task's `state_dict`, which lacks "
                f"{names_text(missing)}; use `run.task()`, or keep it in a module or a buffer"
            )
    return model, notes


def _changed_local_buffers(layer: TaskLayer, tensors: Mapping[str, object]) -> list[str]:
    """Returns the names of the trained `tensors` that are neither shared nor named in `local`.

    Such a buffer began empty, infinite or as `None`, and may now hold real examples.
    """
    shared = with_aliases(layer.task, [name for entry in layer.entries for name in entry.names])
    initial, local = layer.task.state_dict(), with_aliases(layer.task, layer.task.local)
    return [
        name
        for name, tensor in tensors.items()
        if name not in shared
        and not is_below(name, local)
        and not name.endswith("num_batches_tracked")
        and packed(saved(tensor)) != packed(saved(initial.get(name)))
    ]

"""Tries a user's model on real examples before a run, and finds out which classes it needs.

The trial of a `Task` steps a disposable copy, with random generators of its own. It shapes lazy
layers, refuses state that the run would lose, and finds out whether the task reads labels.
"""

import inspect
import math
import warnings
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial
from itertools import islice
from typing import Any, Final

import numpy as np
import torch
from torch import Tensor, nn
from torch.utils._pytree import tree_map_only

from p2pgan.data.datasets import OWN, SITES, Dataset, kind_of
from p2pgan.errors import ConfigError, DataError
from p2pgan.gan.model import Model
from p2pgan.gan.modules import dependence
from p2pgan.gan.modules.attributes import restored, saved
from p2pgan.gan.modules.averages import Averages, average_in
from p2pgan.gan.modules.contents import reachable
from p2pgan.gan.modules.copies import GENERATORS, copy_of, in_training, own_randomness, reseed
from p2pgan.gan.modules.model import Task, has
from p2pgan.gan.modules.state import CPU
from p2pgan.gan.modules.stepping import on_device
from p2pgan.gan.modules.task_network import (
    TaskLayer,
    as_started,
    layer_of,
    local_state_of,
    moved,
    numbers_of,
    values_in,
    warn_of_lost,
)
from p2pgan.gan.modules.untried import on_examples
from p2pgan.gan.serialisation import packed, unpacked
from p2pgan.pixels import as_inputs
from p2pgan.plan.basis import CodeFacts
from p2pgan.plan.components import Clock
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.own_code.digest import CodeReader, outer_values
from p2pgan.plan.own_step import example_batches, with_own_targets
from p2pgan.plan.validation import check_privacy
from p2pgan.text.notes import Say, warn
from p2pgan.text.wording import names_text
from p2pgan.user_code import blamed

_STEPS: Final = 2

_EXAMPLES: Final = 16
"""The number of real examples on which a `Learner` or a discriminator is tried."""

_HARMLESS: Final = {"to", "cpu", "cuda", "long", "contiguous", "size", "dim", "__len__", "__get__"}
"""The functions of a tensor that do not read its values."""


class _Unread(Tensor):
    """Labels that raise an exception as soon as their values are used."""

    @classmethod
    def __torch_function__(cls, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        if getattr(func, "__name__", "") not in _HARMLESS:
            raise LookupError("the task reads its labels")
        return super().__torch_function__(func, types, args, kwargs)  # type: ignore[no-untyped-call]


def code_facts(
    plan: LoadedPlan, clock: Clock | None, say: Say, *, is_stored: bool
) -> CodeFacts | None:
    """Tries the user's model of `plan`; `None` if the model is built in.

    The search for state that training would lose is slow, and a stored run has passed it.
    """
    if plan.model.step == "own":
        return _of_task(plan, clock, say, is_stored=is_stored)
    if not plan.model.outline:
        return None
    dataset, classes = plan.dataset, plan.config.classes
    if plan.model.objective is not None:
        classes = _one_class_list(plan, lambda: True, say)
        dataset = with_own_targets(plan.model, dataset)
    return CodeFacts(_adapted(plan), dataset, classes, {})


def _of_task(plan: LoadedPlan, clock: Clock | None, say: Say, *, is_stored: bool) -> CodeFacts:
    """Tries a user's `Task`.

    Raises:
        ConfigError: if the task fails on its data, or has state that the run would lose.
        DataError: if it reads labels that mean different classes at different nodes.
    """
    place, node = plan.model.place, next(iter(plan.shards), "")
    with (
        torch.inference_mode(False),
        own_randomness(plan.device) as seed,
        watched(layer_of(plan.model).task, place),
    ):
        seed(plan.config.seed, "trial")
        with blamed("data that can be read", place):
            count = plan.config.batch_size or 1
            first = islice(example_batches(plan, node, count, is_held_out=False), 1)
            batch = next((one.filled() if one.filled else one.own for one in first), None)
        trial = _Trial(plan, node, batch, seed)
        if plan.model.completion is not None:
            whole = plan.model.completion.from_data(None if batch is None else trial.use)
            plan = replace(plan, model=as_started(whole, plan.config.seed))
            trial = replace(trial, plan=plan)
        found = CodeFacts(plan.model, plan.dataset, plan.config.classes, {})
        if batch is None:  # a coordinator may have no data
            return found
        if not is_stored:
            found = found._replace(averages=trial.check(clock))
        if plan.streams:
            return found._replace(dataset=_with_classes_of_streams(plan, trial.reads_labels))
        return found._replace(classes=_one_class_list(plan, trial.reads_labels, say))


def _adapted(plan: LoadedPlan) -> Model:
    """Tries a user's `Learner` or discriminator on real examples, and returns the adapted model.

    Raises:
        ConfigError: if it fails on them, or treats them in a way that privacy does not allow.
    """
    images, shard = plan.dataset.images, next(iter(plan.shards.values()), np.arange(0))
    fits = math.prod(images.shape[1:]) == math.prod(plan.model.image_shape)
    if not len(shard) or not fits:
        return plan.model
    chosen = shard[np.arange(_EXAMPLES) * len(shard) // _EXAMPLES]
    model = on_examples(plan.model, as_inputs(torch.from_numpy(images[chosen])))
    if model is not plan.model and plan.config.privacy.is_on:
        check_privacy(plan.config, model)
    return model


@dataclass(frozen=True)
class _Trial:
    """Runs disposable copies of a task on one real batch. `seed` is from `own_randomness`."""

    plan: LoadedPlan
    node: str
    batch: Any
    seed: Callable[..., None]

    @property
    def _layer(self) -> TaskLayer:
        return layer_of(self.plan.model)

    def _call(self, task: Task, method: str, wrap: Any = None) -> dict[str, float]:
        """Returns the metrics of `step` or `evaluate`; `wrap` replaces the batch's tensors."""
        batch = tree_map_only(Tensor, Tensor.clone, on_device(self.batch, self.plan.device))
        batch = batch if wrap is None else tree_map_only(Tensor, wrap, batch)
        self.seed(self.plan.config.seed, "trial", method)
        place = self._layer.place
        with (
            torch.set_grad_enabled(method == "step"),
            blamed(f"`{method}` to run on a batch of the data", place),
        ):
            return numbers_of(getattr(task, method)(batch), place)

    def _fresh(self, node: str) -> Task:
        task = in_training(moved(copy_of(self._layer.task), self._layer.entries, self.plan.device))
        task.node = node
        return task

    def _results(self, task: Task) -> list[Any]:
        """Returns what the task's `sample` and `evaluate` give, where it has them."""
        samples = dependence.samples_of(task, self._layer.place, self.plan.device)
        return [samples, self._call(task.eval(), "evaluate") if has(task, "evaluate") else None]

    def use(self, task: Task) -> None:
        """Calls every method of a task that may run one of its layers."""
        task.to(self.plan.device).node = self.node
        self._call(in_training(task), "step")
        self._results(task)

    def _trained(self, node: str, *, with_round: bool) -> Task:
        task, metrics = self._fresh(node), {}
        for _ in range(min(_STEPS, self.plan.config.iterations)):
            metrics = self._call(task, "step")
        if with_round:
            with blamed("`on_round` to run without an error", self._layer.place):
                task.on_round(1, metrics)
        return task

    def check(self, clock: Clock | None) -> Averages:
        """Raises a `ConfigError` if the run's result would lack state that the task uses.

        Returns the local moving averages that the last step must include.
        """
        has_coordinator = bool(self.plan.system.hubs) and clock in ("virtual", "daemons")
        try:
            task = self._trained("", with_round=has_coordinator)
        except ConfigError:  # it may need the id of its node
            task = self._trained(self.node, with_round=has_coordinator)
        place = self._layer.place
        values = [one.clone() for one in values_in(task, self._layer.entries, place)]
        layer = replace(self._layer, state=packed(local_state_of(self._layer, task)))
        again, lost = layer._rebuilt(values, is_strict=True)
        if lost and self._future(task) != self._future(again):
            raise ConfigError(
                message=f"checkpoints cannot hold {names_text(lost)}, which `step` changes",
                at=place,
                hint="create modules, optimizers and other objects in `__init__`, and keep what "
                "changes in tensors, numbers, containers or a `state_dict`",
            )
        warn_of_lost(lost, place)
        if has_coordinator:
            self._check_shared_suffices(layer, values)
        elif self.plan.config.final != "none":  # a child of `up` has no `clock`, but trains
            return self._averages(self._sampled_with(layer, values), task.node, warns=bool(clock))
        return {}

    def _averages(self, names: list[str], node: str, *, warns: bool) -> Averages:
        """Returns the moving averages among the local attributes `names`, and warns of the rest."""
        fresh, step = partial(self._fresh, node), partial(self._call, method="step")
        averages, others = Averages(), []
        for name in names:
            found = Averages()
            with suppress(ConfigError):  # the step may refuse the weights of the probe
                found = average_in(fresh, step, self._layer.entries, name)
            if found and averages.keys().isdisjoint(found):
                averages |= found
            else:
                others.append(name)
        if others and warns:
            warn(
                f"`sample` needs {names_text(others)}, which nodes do not share, so their samples "
                "differ although they end with one fingerprint; keep what they should agree on in "
                "parameters or buffers outside `local`"
            )
        return averages

    def _sampled_with(self, layer: TaskLayer, values: list[Tensor]) -> list[str]:
        """Returns the attributes that stay at a node, and on which its samples depend."""

        def samples(task: Task) -> object:
            task.node = self.node
            reseed(task, 0)
            return dependence.samples_of(task, layer.place)

        return dependence.needed(layer, values, dependence.attribute_names(layer), samples)

    def _future(self, task: Task) -> bytes:
        """Returns the results of a task's next steps, and its samples and scores after them."""

        def go_on(task: Task) -> object:
            steps = [self._call(task, "step") for _ in range(_STEPS)]
            tensors = values_in(task, self._layer.entries, self._layer.place)
            return [steps, tensors, self._results(task)]

        return dependence.observed(go_on, task)

    def _check_shared_suffices(self, layer: TaskLayer, values: list[Tensor]) -> None:
        def results(task: Task) -> object:
            task.node = self.node
            reseed(task, 0)
            return self._results(task)

        if names := dependence.needed(layer, values, dependence.attribute_names(layer), results):
            raise ConfigError(
                message=f"`sample` or `evaluate` needs {names_text(names)}, which stays with the "
                f"workers, but the result of `{self.plan.config.algorithm}` is the coordinator's",
                at=layer.place,
                hint="keep it in parameters or buffers outside `local`, or use `gossip`",
            )

    def reads_labels(self) -> bool:
        """Returns whether `step` or `evaluate` uses the labels of a batch."""

        def unread(tensor: Tensor) -> Tensor:
            is_labels = tensor.dim() == 1 and not tensor.is_floating_point()
            return tensor.as_subclass(_Unread) if is_labels else tensor

        for node in ("", self.node):
            with suppress(ConfigError):
                task = self._fresh(node)
                for _ in range(min(_STEPS, self.plan.config.iterations)):
                    self._call(task, "step", unread)
                if has(task, "evaluate"):
                    self._call(task.eval(), "evaluate", unread)
                return False
        return True


def _one_class_list(
    plan: LoadedPlan, reads_labels: Callable[[], bool], say: Say
) -> tuple[str, ...]:
    """Returns the run's classes, which are the sites' class names if its model reads labels.

    Every node then numbers its classes by that list, and nodes with another list are refused. The
    names of folders stay private if the labels are not used.
    """
    config, names = plan.config, plan.own_classes
    has_folders = kind_of(config.dataset) in (OWN, SITES) and plan.dataset.images.dtype == np.uint8
    if config.classes or not (names and has_folders and reads_labels()):
        return config.classes
    if config.dataset == OWN:
        listed = names_text(names, len(names))
        say(f"the class names are sent to other nodes, so that all use the same classes: {listed}")
    return names


def _with_classes_of_streams(plan: LoadedPlan, reads_labels: Callable[[], bool]) -> Dataset:
    """Checks that data sets which name their classes agree, and lets nodes compare those names."""
    lists = {f"node `{node}`": one.classes for node, one in plan.streams.items() if one.classes}
    if not lists or not reads_labels():
        return plan.dataset
    if plan.config.classes:
        lists = {"the setting `classes`": plan.config.classes} | lists
    (first, names), *others = lists.items()
    for other, theirs in others:
        if theirs != names:
            raise DataError(
                message=f"labels would mean different classes: {first} has {', '.join(names)}, "
                f"but {other} has {', '.join(theirs)}",
                at="data",
                hint="number all data sets by one list, and give it to them as `classes`",
            )
    return replace(plan.dataset, class_names=names)


_DATA: Final = (int, float, list, dict, set, deque, np.ndarray, Tensor, nn.Module)

_VALUES_MAX: Final = 10_000_000
"""A variable with more numbers than this is taken for constant data, and is not copied."""

_Variable = tuple[Callable[[], Any], Callable[[Any], object]]
"""The functions that read and write a variable."""


@contextmanager
def watched(task: nn.Module, place: str) -> Iterator[None]:
    """Restores the variables outside a task that the `with` block changes, and warns of them."""
    variables = {name: one for name, one in _variables(task) if _is_state(one[0]())}
    before = {name: packed(saved(read())) for name, (read, _) in variables.items()}
    changed = []
    try:
        yield
    finally:
        for name, (read, write) in variables.items():
            if packed(saved(read())) != before[name]:
                device = next((one.device for one in _tensors(read())), CPU)
                write(restored(read(), unpacked(before[name], CPU), device))
                changed.append(name)
    if changed:
        warnings.warn(
            f"the task at {place} changes {names_text(changed)}, which no checkpoint holds and all "
            "nodes of a simulation share; keep what training needs in attributes of `self`",
            stacklevel=1,
        )


def _variables(task: nn.Module) -> Iterator[tuple[str, _Variable]]:
    """Yields the attributes of the user's classes in a task, and what their methods refer to."""
    reader = CodeReader({type(task).__module__.partition(".")[0]})
    kinds = dict.fromkeys(kind for part in task.modules() for kind in type(part).__mro__)
    for kind in (kind for kind in kinds if not reader._is_library(kind)):
        for name, member in vars(kind).items():
            if inspect.isfunction(member):
                known = member.__globals__
                for outer, value in outer_values(member).items():
                    if outer in known and known[outer] is value:
                        yield outer, (partial(known.get, outer), partial(known.__setitem__, outer))
            elif not name.startswith("__"):
                both = partial(getattr, kind, name), partial(setattr, kind, name)
                yield f"{kind.__name__}.{name}", both


def _tensors(value: object) -> list[Tensor]:
    return [one for one in reachable(value, set()) if isinstance(one, Tensor)]


def _is_state(value: object) -> bool:
    if not isinstance(value, _DATA + GENERATORS):
        return False
    arrays = (one for one in reachable(value, set()) if isinstance(one, Tensor | np.ndarray))
    return sum(math.prod(one.shape) for one in arrays) <= _VALUES_MAX

"""A user's single network with its loss: `p2pgan.Learner`, and the model that nodes train."""

import math
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import KW_ONLY, dataclass
from typing import Any, Final

import torch
from torch import Tensor, nn
from torch.overrides import TorchFunctionMode

from p2pgan.errors import ConfigError
from p2pgan.gan.modules.adapters import Adapter
from p2pgan.gan.modules.model import are_sizes
from p2pgan.gan.modules.state import copied
from p2pgan.gan.modules.trial import Shape, batch, noise
from p2pgan.user_code import caller

IMAGE_SHAPES: Final = ((1, 8, 8), (1, 28, 28), (3, 32, 32))
"""Of the built-in data sets."""

OF_LABELS: Final = (nn.CrossEntropyLoss, nn.NLLLoss)


@dataclass(frozen=True)
class Learner:
    """A single network and its loss, in a GAN's place: a classifier, a regressor.

    The module is copied, and stays as it is.

    >>> import p2pgan
    >>> run = p2pgan.simulate(model=Learner(nn.Linear(64, 10)), nodes=2, iterations=200)
    >>> run.scores[-1]["accuracy"] > 0.5
    True
    """

    module: nn.Module
    """Maps a batch of float32 inputs to one tensor."""
    loss: Callable[[Tensor, Tensor], Tensor] | None = None
    """`loss(outputs, targets)` of a batch, its mean or one for each example; `None`: cross-entropy
    of logits and labels."""
    _: KW_ONLY
    input_shape: tuple[int, ...] | None = None
    """Of one example; `None`: flat if the first layer is linear, else a built-in data set's."""
    accuracy: bool | None = None
    """Whether it is a classifier, scored by accuracy too; `None`: with cross-entropy or NLL."""
    batch_size: int = 32
    """Examples per step, unless the run's settings say."""
    learning_rate: float | None = None
    """The step size, unless the run's settings say; `None`: 0.001 for Adam, 0.05 for SGD."""

    def __post_init__(self) -> None:
        loss, shape, rate = self.loss, self.input_shape, self.learning_rate
        is_loss = loss is None or (callable(loss) and not isinstance(loss, type))
        is_rate = rate is None or (isinstance(rate, int | float) and 0 < rate < math.inf)
        for name, is_right, expected in (
            ("module", isinstance(self.module, nn.Module), "an `nn.Module`"),
            ("loss", is_loss, "a function of outputs and targets, such as `nn.MSELoss()`"),
            ("input_shape", shape is None or are_sizes(shape), "a tuple of sizes"),
            ("accuracy", self.accuracy in (None, True, False), "`True` or `False`"),
            ("batch_size", are_sizes([self.batch_size]), "a whole number above 0"),
            ("learning_rate", is_rate, "above 0"),
        ):
            if not is_right:
                at = f"{caller() or 'Learner'}: {name}"
                raise ConfigError(expected=expected, got=f"`{getattr(self, name)}`", at=at)


def classifies(learner: Learner) -> bool:
    if learner.accuracy is not None:
        return learner.accuracy
    usual = (None, nn.functional.cross_entropy, nn.functional.nll_loss)
    return learner.loss in usual or isinstance(learner.loss, OF_LABELS)


def input_shape(learner: Learner, place: str) -> Shape:
    """What the module takes, if it is said or leaves no doubt; else a `ConfigError`."""
    if learner.input_shape is not None:
        return tuple(learner.input_shape)
    first = next((m for m in learner.module.modules() if [*m.parameters(recurse=False)]), None)
    for shapes in ([(getattr(first, "in_features", 0),)], IMAGE_SHAPES):
        fitting = []
        for shape in filter(all, shapes):
            with suppress(Exception):
                if len(copied(learner.module).cpu().float()(noise(batch(), *shape))) == batch():
                    fitting.append(shape)
        if len(fitting) == 1:
            return fitting[0]
    raise ConfigError(
        expected="the shape of one input",
        got="a module that does not tell it",
        at=place,
        hint="such as `p2pgan.Learner(module, input_shape=(24, 3))`",
    )


class LearnerAdapter(Adapter):
    """Returns several outputs as one row for each input, which `Outputs` splits again."""

    def __init__(self, module: nn.Module, original: nn.Module | None = None) -> None:
        super().__init__(module)
        del original

    def forward(self, inputs: Tensor) -> Any:
        self.hook()
        made = self.module(inputs)
        if isinstance(made, tuple | list) and all(isinstance(one, Tensor) for one in made):
            return torch.cat([one.reshape(len(inputs), -1).to(inputs) for one in made], 1)
        is_half = isinstance(made, Tensor) and made.dtype in (torch.bfloat16, torch.float16)
        return made.float() if is_half else made


@dataclass(frozen=True)
class Outputs:
    """Calls a loss with the outputs of a module as the module has returned them."""

    loss: Callable[[Any, Tensor], Tensor]
    shapes: tuple[Shape, ...]

    def __call__(self, rows: Tensor, targets: Tensor) -> Tensor:
        parts = torch.split(rows, [*map(math.prod, self.shapes)], 1)
        pairs = zip(parts, self.shapes, strict=True)
        return self.loss(tuple(one.reshape(len(rows), *shape) for one, shape in pairs), targets)


def has_hooks(adapter: Adapter, x: Tensor) -> bool:
    """Whether gradients pass through hooks, which `vmap` may leave out."""
    with _Calls() as calls, torch.enable_grad():
        copied(adapter)(x.clone().requires_grad_().clone())
    hooked = (part._backward_hooks or part._backward_pre_hooks for part in adapter.modules())
    return "register_hook" in calls.names or any(hooked)


class _Calls(TorchFunctionMode):
    def __init__(self) -> None:
        super().__init__()
        self.names: set[str] = set()

    def __torch_function__(
        self,
        func: Callable[..., Any],
        types: object,
        args: Sequence[Any] = (),
        kwargs: Mapping[str, Any] | None = None,
    ) -> Any:
        self.names.add(getattr(func, "__name__", ""))
        return func(*args, **(kwargs or {}))

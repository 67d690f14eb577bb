"""Defines `p2pgan.Learner`, a user's single network with its loss, and its helpers."""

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
"""The image shapes of the built-in data sets."""

OF_LABELS: Final = (nn.CrossEntropyLoss, nn.NLLLoss)


@dataclass(frozen=True)
class Learner:
    """A single network and its loss, such as a classifier or regressor, to train instead of a GAN.

    The module is copied, so the original is not modified.

    >>> import p2pgan
    >>> run = p2pgan.simulate(model=Learner(nn.Linear(64, 10)), nodes=2, iterations=200)
    >>> run.scores[-1]["accuracy"] > 0.5
    True
    """

    module: nn.Module
    """Maps a batch of float32 inputs, or of int64 token numbers, to one tensor."""
    loss: Callable[[Tensor, Tensor], Tensor] | None = None
    """`loss(outputs, targets)` returns a batch's mean loss or one loss per example. The default is
    the cross-entropy of logits and labels. If the data have no targets, it gets the inputs."""
    _: KW_ONLY
    input_shape: tuple[int, ...] | None = None
    """The shape of one example. By default it is flat if the first layer is linear, and otherwise
    that of a built-in data set or of your arrays."""
    accuracy: bool | None = None
    """Whether to score it by accuracy too. By default that is done for cross-entropy and NLL."""
    batch_size: int = 32
    """The number of examples per step, unless the run's settings override it."""
    learning_rate: float | None = None
    """The learning rate, unless the run's settings override it. The default is 0.001 for Adam and
    0.05 for SGD."""

    def __post_init__(self) -> None:
        loss, shape, rate = self.loss, self.input_shape, self.learning_rate
        is_loss = loss is None or (callable(loss) and not isinstance(loss, type))
        is_rate = rate is None or (isinstance(rate, int | float) and 0 < rate < math.inf)
        for name, is_right, expected in (
            ("module", isinstance(self.module, nn.Module), "an `nn.Module`"),
            ("loss", is_loss, "a function of outputs and targets, such as `nn.MSELoss()`"),
            ("input_shape", shape is None or are_sizes(shape), "a tuple of positive integers"),
            ("accuracy", self.accuracy in (None, True, False), "`True` or `False`"),
            ("batch_size", are_sizes([self.batch_size]), "a whole number above 0"),
            ("learning_rate", is_rate, "a number above 0"),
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
    """Returns the stated or inferred shape of one input. Raises `ConfigError` if it is unclear."""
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
        message="cannot infer the shape of the module's input",
        at=place,
        hint="give the shape of one example, as in `p2pgan.Learner(module, input_shape=(24, 3))`",
    )


class LearnerAdapter(Adapter):
    """Wraps a user's non-GAN module so that it returns a single tensor.

    Several outputs are flattened and concatenated per example; `Outputs` splits them again.
    """

    def __init__(self, module: nn.Module, *, takes_integers: bool = False) -> None:
        super().__init__(module)
        self.takes_integers = takes_integers

    def outputs(self, inputs: Tensor) -> Any:
        """Returns the module's outputs. Token numbers are stored as floats, and cast back."""
        return self.module(inputs.long() if self.takes_integers else inputs)

    def forward(self, inputs: Tensor) -> Any:
        self.hook()
        output = self.outputs(inputs)
        if isinstance(output, tuple | list) and all(isinstance(one, Tensor) for one in output):
            return torch.cat([one.reshape(len(inputs), -1).to(inputs) for one in output], 1)
        is_half = isinstance(output, Tensor) and output.dtype in (torch.bfloat16, torch.float16)
        return output.float() if is_half else output


@dataclass(frozen=True)
class Outputs:
    """Wraps the loss of a module with several outputs, which `LearnerAdapter` has concatenated.

    It splits them back into a tuple of tensors with the given `shapes`, and calls `loss` on that.
    """

    loss: Callable[[Any, Tensor], Tensor]
    shapes: tuple[Shape, ...]

    def __call__(self, rows: Tensor, targets: Tensor) -> Tensor:
        parts = torch.split(rows, [*map(math.prod, self.shapes)], 1)
        pairs = zip(parts, self.shapes, strict=True)
        return self.loss(tuple(one.reshape(len(rows), *shape) for one, shape in pairs), targets)


def has_hooks(adapter: Adapter, x: Tensor) -> bool:
    """Returns whether the module uses gradient hooks, which `vmap` may skip."""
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

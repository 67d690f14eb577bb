"""Defines `p2pgan.Task`, the base class for a user's own training step."""

from collections.abc import Mapping
from typing import Any

from torch import Tensor, nn

Metrics = Mapping[str, Tensor | float] | Tensor | float | None


class Task(nn.Module):
    """A module that holds networks and their optimizers, and says how they train.

    Every node trains a copy. Its parameters, its buffers and whatever its optimizers train are
    exchanged, except those in `local`. All its other state stays at the node and is saved, so that
    `sample`, `evaluate`, `Run.task` and a resumed run see the task as it was trained.

    >>> import torch, p2pgan
    >>> class Line(Task):
    ...     def __init__(self):
    ...         super().__init__()
    ...         self.net = nn.Linear(1, 1)
    ...         self.sgd = torch.optim.SGD(self.net.parameters(), 0.1)
    ...
    ...     def step(self, batch):
    ...         self.sgd.zero_grad()
    ...         (loss := (self.net(batch) - 2 * batch).square().mean()).backward()
    ...         self.sgd.step()
    ...         return loss
    >>> run = p2pgan.simulate(model=Line(), data=torch.randn(200, 1), nodes=2, iterations=60)
    >>> round(run.task().net.weight.item(), 2)
    2.0
    """

    local: tuple[str, ...] = ()
    """The attributes whose tensors are not exchanged, such as `"critic"` or `"net.head"`."""
    batch_size: int = 32
    """The number of examples per step, unless the run's settings or a `DataLoader` override it."""
    range: tuple[float, float] = (-1, 1)
    """The values of black and white, in image samples and in the batches of image files."""
    image_shape: tuple[int, int, int] = (3, 32, 32)
    """The shape that image files are resized to, unless `sample` returns images."""
    images: bool = True
    """Whether samples that have the shape of an image are scored as images."""
    node: str = ""
    """The id of the node that trains this copy; empty in a copy whose steps are thrown away."""

    def step(self, batch: Any) -> Metrics:
        """Trains on one batch, and returns its loss, or several losses by name."""
        raise NotImplementedError

    def sample(self, count: int) -> Tensor:
        """Returns `count` generated examples. It is optional."""
        raise NotImplementedError

    def evaluate(self, batch: Any) -> Metrics:
        """Optionally, returns metrics on a held-out batch. The last batch may be short.

        If the task does not generate images, the metric named `loss` (or else the first one) is its
        main score, and lower is better.
        """
        raise NotImplementedError

    def on_round(self, number: int, metrics: dict[str, float]) -> None:
        """Optional hook that runs at the end of each round, before nodes exchange weights.

        `number` counts rounds from 1, and `metrics` holds the round's mean of each value that
        `step` returned.
        """


def has(task: Task, method: str) -> bool:
    """Returns whether a task defines one of the optional methods."""
    return getattr(type(task), method) is not getattr(Task, method)

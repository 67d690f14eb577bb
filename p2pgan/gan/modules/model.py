"""Defines `p2pgan.Model` and `p2pgan.Task`, with which a user describes networks or a step."""

import math
from collections.abc import Mapping
from dataclasses import KW_ONLY, dataclass
from typing import Any

from torch import Tensor, nn

from p2pgan.errors import ConfigError
from p2pgan.user_code import caller


@dataclass(frozen=True)
class Model:
    """A generator and a discriminator, with the settings that a trial run cannot infer.

    The modules are copied, so the originals are not modified.

    >>> generator = nn.Sequential(nn.Linear(16, 6 * 10), nn.Tanh())
    >>> Model(generator, nn.Linear(6 * 10, 1), image_shape=(1, 6, 10)).image_shape
    (1, 6, 10)
    """

    generator: nn.Module
    """Maps latents, or latents and labels, to images in [-1, 1]; in [0, 1] after a sigmoid."""
    discriminator: nn.Module
    """Maps images to a logit each, or a probability after a sigmoid; class outputs may follow."""
    _: KW_ONLY
    latent: int | tuple[int, ...] | None = None
    """The size or shape of one latent. By default it is inferred from the first layer."""
    image_shape: tuple[int, int, int] | None = None
    """The channels, height and width of an image. By default they are inferred from the generator's
    output, and a flat output is taken for a square."""
    classes: int = 0
    """The number of classes that the discriminator has outputs for, or takes as labels."""
    batch_size: int = 32
    """The number of images per step, unless the run's settings override it."""
    learning_rate: float = 2e-4
    """Adam's learning rate for both networks, unless the run's settings override it."""
    range: tuple[float, float] | None = None
    """The pixel values of black and white. The default is -1 and 1, or 0 and 1 after a sigmoid."""
    images: bool = True
    """Whether the data are images. If not, examples are floats of any shape and are used as is."""

    def __post_init__(self) -> None:
        latent, shape, rate = self.latent, self.image_shape, self.learning_rate
        is_latent = latent is None or are_sizes(latent) or are_sizes([latent])
        is_image = shape is None or (are_sizes(shape) and len(shape) == 3 and shape[0] in (1, 3))
        for name, is_right, expected in (
            ("generator", isinstance(self.generator, nn.Module), "an `nn.Module`"),
            ("discriminator", isinstance(self.discriminator, nn.Module), "an `nn.Module`"),
            ("range", self.range is None or _is_range(self.range), "two numbers, the lower first"),
            ("latent", is_latent, "a positive integer, or a tuple of them"),
            ("image_shape", is_image, "(channels, height, width), with 1 or 3 channels"),
            (
                "classes",
                self.classes == 0 or are_sizes([self.classes]),
                "a whole number of classes",
            ),
            ("batch_size", are_sizes([self.batch_size]), "a whole number above 0"),
            (
                "learning_rate",
                isinstance(rate, int | float) and 0 < rate < math.inf,
                "a number above 0",
            ),
        ):
            if not is_right:
                at = f"{caller() or 'Model'}: {name}"
                raise ConfigError(expected=expected, got=f"`{getattr(self, name)}`", at=at)


def are_sizes(values: object) -> bool:
    sizes = values if isinstance(values, tuple | list) else ()
    return bool(sizes) and all(type(size) is int and size > 0 for size in sizes)


def _is_range(ends: object) -> bool:
    numbers = ends if isinstance(ends, tuple | list) and len(ends) == 2 else ("", "")
    return all(isinstance(end, int | float) for end in numbers) and numbers[0] < numbers[1]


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
    """The attributes whose tensors are not exchanged, such as `"net.head"`. A moving average of
    shared weights joins the last step."""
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

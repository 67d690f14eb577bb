"""Defines `p2pgan.Model`, with which a user describes a generator and a discriminator."""

import math
from dataclasses import KW_ONLY, dataclass

from torch import nn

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

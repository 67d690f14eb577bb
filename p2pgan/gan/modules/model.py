"""What a user says of a pair of modules: `p2pgan.Model`."""

from dataclasses import KW_ONLY, dataclass

from torch import nn


@dataclass(frozen=True)
class Model:
    """A generator and a discriminator, with what a trial run cannot find out about them.

    The modules are copied, and stay as they are.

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
    """Size or shape of one latent; `None`: what the generator's first layer takes."""
    image_shape: tuple[int, int, int] | None = None
    """Channels, height and width; `None`: what the generator makes, a square if that is flat."""
    classes: int = 0
    """Class outputs of the discriminator."""
    batch_size: int = 32
    """Images per step, unless the run's settings say."""
    learning_rate: float = 2e-4
    """Adam's step size of both, unless the run's settings say."""

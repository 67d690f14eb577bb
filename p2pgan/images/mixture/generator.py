"""The generator of the mixture models. It has no trained weights, only a table of components.

A component is a Gaussian over low cosine frequencies, with a tone curve for the gray levels. Its
row is stored multiplied by a *presence*, which the owning site sets to 1. Dividing by it undoes any
averaging, so every weighted mean of tables holds the same components and one exchange is enough.

Shape letters: B batch, K classes, N components, C H W image, F frequencies.
"""

import math

import torch
from torch import Tensor, nn


class MixtureGenerator(nn.Module):
    """Samples images from Gaussian mixtures that the data owners (sites) have each fitted.

    A site's components are chosen in proportion to its number of training images.
    """

    # An export holds the source of this class, so it may use nothing but `math` and PyTorch.
    CHOOSERS, NOISE, KNOTS = 4, 28, 32
    """The latent values that choose the component, those that vary the image, and the tone curve's
    number of points."""

    def __init__(self, channels: int, side: int, classes: int, slots: int) -> None:
        super().__init__()
        self.channels, self.side, self.classes, self.slots = channels, side, classes, slots
        self.fine, self.coarse = min(side, 32), min(side, 14 if channels == 1 else 10)
        """The number of frequencies per side, for the mean (`fine`) and the variation
        (`coarse`)."""
        self.parts = [
            max(1, classes),
            channels * self.fine**2,
            self.NOISE * channels * self.coarse**2,
            self.KNOTS,
        ]
        """The widths of a row's parts after its presence: class sizes, mean, covariance factors,
        knots."""
        self.rows = self.rows_of(classes, slots)
        self.unused = nn.Parameter(torch.zeros(1))
        self.table = nn.Buffer(torch.zeros(1, slots, self.rows * (1 + sum(self.parts))))

    @staticmethod
    def rows_of(classes: int, slots: int) -> int:
        """Returns how many Gaussian components each site may store, if there are `slots` sites."""
        return max(16, classes, 160 // slots)

    def forward(self, latents: Tensor) -> Tensor:
        """Generates images from Gaussian latents `(B, Z)`. With classes, the last K values of a
        latent are a one-hot class, or zeros for any class."""
        table = self.table.view(self.slots * self.rows, -1)
        presence = table[:, :1].clamp(min=1e-30)
        sizes_NK = (table[:, 1 : 1 + self.parts[0]] / presence).clamp(min=0)
        wanted_BK = torch.ones_like(latents[:, :1])
        if self.classes:
            asked_BK = latents[:, -self.classes :].clamp(min=0)
            wanted_BK = torch.where(asked_BK.sum(1, keepdim=True) > 0, asked_BK, wanted_BK)
        # An angle is uniform, and stays the same when latents are scaled.
        turns = torch.atan2(latents[:, :1], latents[:, 2:3]) / (2 * math.pi) + 0.5
        sums_BN = (wanted_BK @ sizes_NK.T).cumsum(1)
        chosen_B = (sums_BN < turns.clamp(1e-6, 1 - 1e-6) * sums_BN[:, -1:]).sum(1)
        _, mean, factors, knots = torch.split(
            table[chosen_B, 1:] / presence[chosen_B], self.parts, 1
        )
        images = self.drawn(mean, factors, latents[:, self.CHOOSERS : self.CHOOSERS + self.NOISE])
        levels, knots = torch.zeros_like(images), knots[..., None, None, None]
        for step in range(self.KNOTS - 1):
            width = (knots[:, step + 1] - knots[:, step]).clamp(min=1e-6)
            levels = levels + ((images - knots[:, step]) / width).clamp(0, 1)
        return levels * (2 / (self.KNOTS - 1)) - 1

    def drawn(self, mean: Tensor, factors: Tensor, noise: Tensor) -> Tensor:
        """Samples `mean + noise @ factors` in DCT space, and converts it to images `(B, C, H, W)`.

        The final mapping of pixel intensities is not applied yet.
        """
        moved = (noise[:, None] @ torch.unflatten(factors, 1, (self.NOISE, -1)))[:, 0]
        images: list[Tensor] = []
        for values, count in ((mean, self.fine), (moved, self.coarse)):
            waves_FH = self.waves(count, noise.device).to(noise.dtype)
            images.append(waves_FH.T @ torch.unflatten(values, 1, (-1, count, count)) @ waves_FH)
        return (images[0] + images[1]) * (self.side * math.sqrt(self.channels))

    def waves(self, count: int, device: torch.device) -> Tensor:
        """Returns the `count` lowest-frequency basis vectors of the orthonormal DCT, as rows."""
        places = torch.arange(self.side, device=device)
        waves = torch.cos(math.pi / self.side * (places + 0.5) * places[:count, None])
        return waves * ((2 - (places[:count, None] == 0).float()) / self.side).sqrt()

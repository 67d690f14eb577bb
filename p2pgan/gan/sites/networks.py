"""The generator and the discriminator of the site models, as plain modules.

A *group* is a cluster of similar images of one class at one site. The generator takes a code for
the group beside its latent, and a site trains only the codes of its own groups. No discriminator
then punishes the images of another site, so averaging generators forgets none of them.

Shape letters: B batch, Z latent, C H W image, K classes, S slots, J clusters.
"""

import math
from collections.abc import Sequence
from typing import Final

import torch
from torch import Tensor, nn
from torch.nn import functional

from p2pgan.gan.sites._shared.layers import STAGE_HEADS, Head


class SiteGenerator(nn.Module):
    """A generator conditioned on a group: a cluster of similar images at one data owner (site).

    It picks each group in proportion to its number of training images.
    """

    # An export holds the source of this class, so it may use nothing but `math` and PyTorch.
    CHOOSERS, NOISE, CODE, SLOTS = 4, 64, 64, 256
    """The latent values that choose the group, those that vary the image, the size of a group's
    code, and the number of slots for sites."""

    def __init__(self, channels: int, side: int, classes: int) -> None:
        super().__init__()
        self.side, self.classes = side, classes
        doublings = max(2, round(math.log2(side / 4)))
        self.start = math.ceil(side / 2**doublings)
        self.widths = [128, 96, 48, 24, 16, 8][:doublings]
        self.style = nn.Linear(self.NOISE + self.CODE, 128)
        self.first = nn.Linear(128, self.widths[0] * self.start**2)
        self.film = nn.Linear(128, 2 * sum(self.widths))
        pairs = zip(self.widths, self.widths[1:], strict=False)
        self.up = nn.ModuleList([nn.ConvTranspose2d(a, b, 4, 2, 1) for a, b in pairs])
        self.up.append(nn.Conv2d(self.widths[-1], 4 * channels, 3, 1, 1))
        rows = max(1, classes)
        self.sizes = nn.Buffer(torch.zeros(rows, self.SLOTS, max(1, min(16, 64 // rows))))
        """How many images each group has, `(K, S, J)`."""

    def forward(self, latents: Tensor) -> Tensor:
        """Generates images from Gaussian latents `(B, Z)`. With classes, the last K values of a
        latent are a one-hot class, or zeros for any class."""
        noise = latents[:, self.CHOOSERS : self.CHOOSERS + self.NOISE]
        return self.decode(noise, self.code(self.groups(latents)))

    def groups(self, latents: Tensor) -> Tensor:
        """Picks an image cluster for each latent, in proportion to the clusters' sizes.

        The latent's first values serve as the random numbers. Returns flat indices into `sizes`.
        """
        # An angle is uniform, and stays the same when latents are scaled.
        turns = torch.atan2(latents[:, 0:2], latents[:, 2:4]) / (2 * math.pi) + 0.5
        sizes = self.sizes.flatten(1).clamp(min=0)
        labels = self.pick(sizes.sum(1)[None], turns[:, 0])
        if self.classes:
            asked = latents[:, -self.classes :]
            labels = torch.where(asked.sum(1) > 0, asked.argmax(1), labels)
        return labels * sizes.shape[1] + self.pick(sizes[labels], turns[:, 1])

    def pick(self, weights: Tensor, turns: Tensor) -> Tensor:
        """Samples an index in proportion to `weights` for each uniform number in `turns`."""
        sums = weights.cumsum(1)
        return (sums < turns.clamp(1e-6, 1 - 1e-6)[:, None] * sums[:, -1:]).sum(1)

    def code(self, groups: Tensor) -> Tensor:
        """Returns a fixed embedding for each image cluster, given its flat index into `sizes`.

        Embeddings are nearly orthogonal, except that those of one class share a common component.
        """
        rates = torch.arange(1, self.CODE + 1, device=groups.device) ** 3 * 7919 % 65521
        keys = torch.stack([groups, 65000 - groups // self.sizes[0].numel()]) + 1
        codes = torch.sin((keys[..., None] * rates % 65521) * (2 * math.pi / 65521))
        return codes.sum(0) if self.classes else codes[0] * math.sqrt(2)

    def decode(self, noise: Tensor, code: Tensor) -> Tensor:
        """Generates images `(B, C, H, W)` in [-1, 1] from noise and the clusters' embeddings."""
        style = functional.leaky_relu(self.style(torch.cat([noise, code], 1)), 0.2)
        maps = self.first(style).unflatten(1, (self.start, self.start, -1)).permute(0, 3, 1, 2)
        films = self.film(style)[..., None, None].split([2 * width for width in self.widths], 1)
        for up, film in zip(self.up, films, strict=True):
            scale, shift = film.chunk(2, 1)
            maps = torch.addcmul(shift, functional.group_norm(maps, 8), 1 + scale)
            maps = up(functional.leaky_relu(maps, 0.2))
        images: Tensor = functional.pixel_shuffle(maps, 2)[..., : self.side, : self.side]
        return images.float().tanh()


@torch.no_grad()
def new_generator(channels: int, side: int, classes: int) -> SiteGenerator:
    """Builds a generator initialized with smooth upsampling, to avoid checkerboard artifacts."""
    generator = SiteGenerator(channels, side, classes)
    *doublings, last = (layer.get_parameter("weight") for layer in generator.up)
    line = torch.tensor([1.0, 3.0, 3.0, 1.0])
    for weight in doublings:
        mixing = torch.empty(*weight.shape[:2], 1, 1).normal_(std=0.5 / math.sqrt(len(weight)))
        weight.mul_(0.3).add_(mixing * torch.outer(line, line) / 16)
    last.copy_(last[::4].repeat_interleave(4, 0) / 2)
    for tensor in (generator.up[-1].get_parameter("bias"), *generator.film.parameters()):
        tensor.zero_()
    return generator


VIEW: Final = 64
"""The side in pixels of the discriminator's input, whatever the size of the images."""


def views_of(side: int) -> int:
    """Returns how many versions of an image with `side` pixels per side the discriminator sees.

    It always sees the whole image resized, and for a large image also a full-resolution crop.
    """
    return 1 if side <= 1.5 * VIEW else 2


class SiteDiscriminator(nn.Module):
    """A discriminator made of small heads on a frozen pretrained network's feature maps.

    This is Projected GAN (Sauer et al. 2021). Without `is_projected`, the heads see raw pixels.
    """

    def __init__(self, channels: int, views: int, *, is_projected: bool) -> None:
        super().__init__()
        of_view = STAGE_HEADS if is_projected else ((channels, 32, 64, 128, 128),)
        self.heads = nn.ModuleList(Head(widths, SiteGenerator.CODE) for widths in of_view * views)
        self.warmth = nn.Buffer(torch.zeros(1))
        """The fraction of the warm-up that the node has completed."""

    def forward(self, features: Sequence[Tensor], code: Tensor) -> list[Tensor]:
        """Returns the logits `(B, patches)` of each head."""
        return [head(maps, code) for head, maps in zip(self.heads, features, strict=True)]

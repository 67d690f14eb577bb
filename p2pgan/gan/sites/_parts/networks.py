"""The networks of the `parts-` models, whose generator has a small network for each site.

Shape letters: B batch, Z latent, C H W image, K classes, S slots, J clusters, P values of a part.
"""

import math
from collections.abc import Sequence
from typing import Final

import torch
from torch import Tensor, nn
from torch.nn import functional

from p2pgan.gan.sites._shared.layers import STAGE_HEADS, Head, start_smoothly


class PartsGenerator(nn.Module):
    """A generator that consists of one small network (part) for each data owner (site).

    For each image it picks a group of similar training images, in proportion to the groups' sizes.
    The part that has learned that group then makes the image.
    """

    # An export holds the source of this class, so it may use nothing but `math` and PyTorch.
    CHOOSERS, NOISE, CODE, STYLE = 4, 64, 64, 128
    """The latent values that choose the group, those that vary the image, the size of a group's
    code, and the size of the hidden layer that all stages read."""
    BACKGROUND, MARGIN_MAX = 4, 4
    """The values that describe a group's flat background, which are its color and a margin, and
    the widest margin in gray levels."""
    ROW = CODE + BACKGROUND

    def __init__(self, channels: int, side: int, classes: int, slots: int) -> None:
        super().__init__()
        self.side, self.classes, self.slots = side, classes, slots
        doublings = max(2, round(math.log2(side / 4)))
        self.start = math.ceil(side / 2**doublings)
        self.widths = [96, 96, 48, 24, 16, 8][:doublings]
        rows = max(1, classes)
        clusters = max(2, min(32, 128 // rows))
        self.shapes = self.layout(channels)
        """The names and shapes of a part's tensors, in the order of its values."""
        self.weights = nn.Parameter(torch.zeros(slots * sum(map(math.prod, self.shapes.values()))))
        """The values of all parts, one part after the other."""
        self.ages = nn.Buffer(torch.zeros(slots))
        """How long each part has trained, in units of 65,536 iterations."""
        self.editions = nn.Buffer(torch.zeros(slots))
        """How often each site has written its rows of the tables below, in the same units."""
        self.routes = nn.Buffer(torch.zeros(rows, slots, clusters))
        """How many slots after its site's slot the part of each group is, `(K, S, J)`."""
        self.codes = nn.Buffer(torch.zeros(rows, slots, clusters * self.ROW))
        """For each group, the input that tells a part to make it, and then its background."""
        self.sizes = nn.Buffer(torch.zeros(rows, slots, clusters))
        """How many images each group has, `(K, S, J)`."""

    def layout(self, channels: int) -> dict[str, tuple[int, ...]]:
        """Returns the shapes of a part's trained tensors. Channels are their last dimension."""
        widths, pixels = self.widths, 4 * channels
        shapes: dict[str, tuple[int, ...]] = {
            "style": (self.STYLE, self.NOISE + self.CODE),
            "style.bias": (self.STYLE,),
            "first": (self.start**2, widths[0], self.STYLE),
            "first.bias": (self.start**2 * widths[0],),
            "film": (2 * sum(widths), self.STYLE),
            "film.bias": (2 * sum(widths),),
        }
        for stage, width in enumerate(widths):
            shapes[f"place{stage}.bias"] = (self.start * 2**stage, self.start * 2**stage, width)
            if stage + 1 < len(widths):
                shapes[f"up{stage}"] = (width, 4, 4, widths[stage + 1])
                shapes[f"up{stage}.bias"] = (widths[stage + 1],)
            kernel = 1 if stage + 1 < len(widths) else 3
            shapes[f"out{stage}"] = (pixels, kernel, kernel, width)
            shapes[f"out{stage}.bias"] = (pixels,)
        return shapes

    def tensors(self, part_P: Tensor) -> dict[str, Tensor]:
        """Returns named views of the values of one part."""
        pieces = torch.split(part_P, [math.prod(shape) for shape in self.shapes.values()])
        pairs = zip(self.shapes.items(), pieces, strict=True)
        return {name: piece.view(shape) for (name, shape), piece in pairs}

    def forward(self, latents: Tensor) -> Tensor:
        """Generates images from Gaussian latents `(B, Z)`. With classes, the last K values of a
        latent are a one-hot class, or zeros for any class."""
        noise = latents[:, self.CHOOSERS : self.CHOOSERS + self.NOISE]
        slots, rows = self.groups(latents)
        codes, backgrounds = rows[:, : self.CODE], rows[:, self.CODE :]
        channels = self.shapes["out0"][0] // 4
        images = noise.new_zeros(noise.shape[0], channels, self.side, self.side)
        for slot, part_P in enumerate(self.weights.view(self.slots, -1)):
            part, is_chosen = self.tensors(part_P), slots == slot
            if torch.compiler.is_compiling():  # a graph cannot branch, so all parts run
                made = self.decode(part, noise, codes)
                images = torch.where(is_chosen[:, None, None, None], made, images)
            elif is_chosen.any():
                made = self.decode(part, noise[is_chosen], codes[is_chosen])
                images[is_chosen] = made.to(images.dtype)
        return self.flattened(images, backgrounds)

    def flattened(self, images: Tensor, backgrounds: Tensor) -> Tensor:
        """Gives the pixels within the margin of their image's background exactly its color.

        Those within twice the margin move toward it, so that no gray levels are left out.
        """
        colors = backgrounds[:, : images.shape[1], None, None].clamp(-1, 1)
        margins = backgrounds[:, -1:, None, None].clamp(1e-6, self.MARGIN_MAX / 127.5)
        offsets = images - colors
        pulls = (2 - offsets.abs().amax(1, keepdim=True) / margins).clamp(0, 1)
        return images - pulls * offsets

    def groups(self, latents: Tensor) -> tuple[Tensor, Tensor]:
        """Picks a group for each latent, whose first values serve as the random numbers.

        Returns the slot of each group's part, and the group's row of `codes`.
        """
        # An angle is uniform, and stays the same when latents are scaled.
        turns = torch.atan2(latents[:, 0:2], latents[:, 2:4]) / (2 * math.pi) + 0.5
        sizes, clusters = self.sizes.flatten(1).clamp(min=0), self.sizes.shape[2]
        labels = self.pick(sizes.sum(1)[None], turns[:, 0])
        if self.classes:
            asked = latents[:, -self.classes :]
            labels = torch.where(asked.sum(1) > 0, asked.argmax(1), labels)
        picked = self.pick(sizes[labels], turns[:, 1])
        groups = labels * sizes.shape[1] + picked
        slots = (picked // clusters + self.routes.flatten()[groups].long()) % self.slots
        return slots, self.codes.view(-1, self.ROW)[groups]

    def pick(self, weights: Tensor, turns: Tensor) -> Tensor:
        """Samples an index in proportion to `weights` for each uniform number in `turns`."""
        sums = weights.cumsum(1)
        return (sums < turns.clamp(1e-6, 1 - 1e-6)[:, None] * sums[:, -1:]).sum(1)

    def decode(self, part: dict[str, Tensor], noise: Tensor, code: Tensor) -> Tensor:
        """Generates images `(B, C, H, W)` in [-1, 1] with the tensors of one part.

        Each stage adds its own details to the enlarged image of the stage before it.
        """
        style = functional.linear(torch.cat([noise, code], 1), part["style"], part["style.bias"])
        style = functional.leaky_relu(style, 0.2)
        maps = functional.linear(style, part["first"].flatten(0, 1), part["first.bias"])
        maps = torch.unflatten(maps, 1, (self.start, self.start, -1))
        films = functional.linear(style, part["film"], part["film.bias"])[:, None, None]
        images: Tensor = maps.new_zeros(())
        for stage, film in enumerate(torch.split(films, [2 * width for width in self.widths], 3)):
            scale, shift = film.chunk(2, 3)
            maps = functional.layer_norm(maps, maps.shape[3:])
            maps = maps.add(part[f"place{stage}.bias"], alpha=3)
            maps = functional.silu(torch.addcmul(shift, maps, 1 + scale)).permute(0, 3, 1, 2)
            out = part[f"out{stage}"].permute(0, 3, 1, 2)
            details = functional.conv2d(maps, out, part[f"out{stage}.bias"], 1, out.shape[2] // 2)
            images = images + functional.pixel_shuffle(details, 2)
            if stage + 1 < len(self.widths):
                images = functional.interpolate(images, scale_factor=2.0, mode="bilinear")
                up = part[f"up{stage}"].permute(0, 3, 1, 2)
                maps = functional.conv_transpose2d(maps, up, part[f"up{stage}.bias"], 2, 1)
                maps = maps.permute(0, 2, 3, 1)
        return images[..., : self.side, : self.side].float().tanh()


@torch.no_grad()
def new_parts(channels: int, side: int, classes: int, slots: int) -> PartsGenerator:
    """Builds a generator whose parts all start from the same random weights."""
    generator = PartsGenerator(channels, side, classes, slots)
    parts_SP = generator.weights.view(slots, -1)
    part = generator.tensors(parts_SP[0])
    for name in ("style", "style.bias", "first", "first.bias"):
        part[name].uniform_(-(generator.STYLE**-0.5), generator.STYLE**-0.5)
    start_smoothly(part, len(generator.widths), channels)
    parts_SP[1:] = parts_SP[0]
    return generator


SKETCH: Final = PartsGenerator.CODE // 2
"""The number of values in a sketch (`sketches.py`)."""


class Parcel(nn.Module):
    """The tensors that travel with a discriminator's heads. No gradient reaches them."""

    def __init__(self, generator: PartsGenerator) -> None:
        super().__init__()
        classes, slots, clusters = generator.sizes.shape
        self.weights = nn.Parameter(torch.zeros(2 * len(generator.weights) // slots))
        """The part's weights and their moving average. As a parameter, they are compressed."""
        self.age = nn.Buffer(torch.zeros(1))
        self.marks = nn.Buffer(torch.zeros(3 * slots))
        """Three masks of slots: the sender's, the part's, and those of the sender's pool."""
        self.sketches = nn.Buffer(torch.zeros(slots * classes * clusters * SKETCH))


class PartsDiscriminator(nn.Module):
    """The discriminator of the `parts-` models: heads on two stages, or on three if `is_deep`."""

    def __init__(self, views: int, parcel: Parcel, *, is_deep: bool) -> None:
        super().__init__()
        of_view = STAGE_HEADS if is_deep else STAGE_HEADS[:2]
        self.heads = nn.ModuleList(Head(widths, PartsGenerator.CODE) for widths in of_view * views)
        self.parcel = parcel
        """What travels with the heads when neighbors swap them."""

    def forward(self, features: Sequence[Tensor], code: Tensor) -> list[Tensor]:
        """Returns the logits `(B, patches)` of each head."""
        return [head(maps, code) for head, maps in zip(self.heads, features, strict=True)]

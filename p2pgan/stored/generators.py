"""The `projected-`, `pixel-` and `parts-` generators, which releases up to 0.7.0 trained.

They are read only: they sample, and can be scored, audited, exported and withdrawn from. Their
discriminators are not loaded.

Shape letters: B batch, Z latent, C H W image, K classes, S slots, J clusters, V values of the
generator, P values of a part.
"""

import math
from collections.abc import Callable
from typing import NamedTuple

import torch
from torch import Tensor, nn
from torch.nn import functional

from p2pgan.config.model_kind import ModelKind
from p2pgan.gan.building import model_from
from p2pgan.gan.model import Family, Model
from p2pgan.gan.size_table import iterations_of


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


class AveragedFamily(Family):
    """One generator for all sites, which is conditioned on their groups of similar images."""

    @staticmethod
    def build(kind: ModelKind, classes: int) -> Model:
        latent = SiteGenerator.CHOOSERS + SiteGenerator.NOISE + classes
        return model_from(
            kind, classes, SiteGenerator, None, latent=latent, batch_size=12, learning_rate=1e-3
        )


class _Parts(NamedTuple):
    """Views of the flat weights of a `PartsGenerator`, each with the slot as first dimension."""

    weights_SP: Tensor
    ages_S: Tensor
    editions_S: Tensor
    routes_SKJ: Tensor
    codes: Tensor
    sizes_SKJ: Tensor

    def makers(self) -> Tensor:
        """Returns the slot `(S, K, J)` of the part that makes each group."""
        slots = len(self.ages_S)
        return (torch.arange(slots)[:, None, None] + self.routes_SKJ.long()) % slots

    def used(self) -> Tensor:
        """Returns the slots of the parts that make any images, with repetitions."""
        return self.makers()[self.sizes_SKJ > 0]


class PartsFamily(Family):
    """A generator with a part for each site. After a rotation, a part makes others' images too."""

    @staticmethod
    def build(kind: ModelKind, classes: int) -> Model:
        latent = PartsGenerator.CHOOSERS + PartsGenerator.NOISE + classes
        return model_from(
            kind, classes, PartsGenerator, None, latent=latent, batch_size=6, learning_rate=2e-3
        )

    def parts(self, generator_V: Tensor) -> _Parts:
        views = (view[0] for view in self.model.generator.views(generator_V[None]))
        weights, ages_S, editions_S, *tables = views
        by_slot = (table.transpose(0, 1) for table in tables)
        return _Parts(weights.view(len(ages_S), -1), ages_S, editions_S, *by_slot)

    def youngest(self, generator_V: Tensor) -> tuple[str, float]:
        parts = self.parts(generator_V)
        return "a part", min(iterations_of(parts.ages_S[parts.used()]), default=0)

    def erase_site(self, generator_V: Tensor, slot: int) -> None:
        """A part stays if it makes the images of other sites."""
        parts = self.parts(generator_V)
        for rows in (parts.editions_S, parts.routes_SKJ, parts.codes, parts.sizes_SKJ):
            rows[slot] = 0
        if slot not in parts.used():
            parts.weights_SP[slot] = parts.ages_S[slot] = 0

    def erasure(self, *, has_rotated: bool) -> tuple[str, str]:
        if not has_rotated:
            return "the site's groups and its part", ""
        return (
            "the site's groups and its part, unless that part makes other sites' images",
            "what other parts have learned from its images, in a rotation or an earlier run",
        )

    def anonymize(self, generator_V: Tensor, digest: Callable[[Tensor], str]) -> None:
        """Sorts the slots. A group keeps its images and its share, but other latents pick it."""
        parts, slots = self.parts(generator_V), self.model.sites[1]
        order = sorted(range(slots), key=lambda slot: digest(parts.weights_SP[slot]))
        places_S = torch.tensor(order).argsort()
        parts.routes_SKJ.copy_((places_S[parts.makers()] - places_S[:, None, None]) % slots)
        for rows in parts:
            rows.copy_(rows[order])
        parts.ages_S.zero_()
        parts.editions_S.zero_()

"""The generator of the `joint-` models, which all sites train together and average.

The generator has two halves. The *prior* turns noise into the description of an image
(`conditioning.py`), and the *decoder* turns a description into an image. A description means the
same at every site, so all sites teach the decoder the same task, and the mean of their weights is
better than each. A model with masks also paints a mask from the maps that it paints the image from.

Shape letters: B batch, Z latent, D description, C H W image, K classes, S slots, L mask labels.
"""

import math

import torch
from torch import Tensor, nn
from torch.nn import functional

Weights = dict[str, Tensor]
"""The generator's trained tensors by name."""


class JointGenerator(nn.Module):
    """A generator that first draws the description of an image, and then decodes it.

    It picks each image's class and data owner (site) in proportion to their training images.
    """

    # An export holds the source of this class, so it may use nothing but `math` and PyTorch.
    CHOOSERS, NOISE, SLOTS = 4, 64, 256
    """The latent values that choose the class and the site, those that vary what a description
    leaves open, and the number of rows for sites in the table of image counts."""
    WAVES, TEXTURES = 28, 32
    """The values of a description that give the image's shape, and those that give its texture."""
    CODE, STYLE, GRAINS = 16, 128, 4
    """The size of a class's or site's code, that of the hidden layer which all stages of the
    decoder read, and the number of noise maps for each stage."""
    BENDS = (0.2, 0.075)
    """The factors on the local shifts that the decoder's first stages add to its warp."""
    PRIOR_WIDTH, PRIOR_STYLE, PRIOR_BLOCKS, PRIOR_STEPS = 160, 64, 2, 8
    TEMPERATURE = 1.1
    """The spread of the prior's noise. A small flow underestimates the variety of its data."""
    CONTRAST = 0.45
    """The contrast of a standardized image."""
    COLOR_UNITS, CONTRAST_SHIFT = (4.0, 10.0, 10.0), 1.6
    """What gives the color and the logarithm of the contrast a spread of about 1 around 0."""
    MARGIN_MAX = 4
    """The most gray levels from which a pixel is drawn onto a flat background."""
    SHARE, POOL_SIZE = -0.1, 0.0016
    """The entry in the table of image counts for a pooled group that has just enough patients, and
    the count that it stands for. The prior knows all pooled groups by the slot after the last."""
    MASK_WIDTH, SHIFT_MAX = 32, 0.3
    """The width of the layers that paint masks, and the largest shift in such a model's warp."""
    SIZE_GAIN, PLACE_GAIN = 6.0, 3.0
    """What gives the root of a label's area, and its center, a spread of about 1."""
    GRIDS, CELL = 3, 3.2
    """The grids that hold a layout's ellipses, and the side of a cell in their typical radii."""
    HARMONICS, HARMONIC_GAIN = (2, 3, 4, 5, 6), 4.0
    """The orders of the waves in an outline, and what gives each a spread of about 1."""

    def __init__(self, channels: int, side: int, classes: int, mask_labels: int = 0) -> None:
        super().__init__()
        self.channels, self.side, self.classes = channels, side, classes
        self.mask_labels = mask_labels
        doublings = max(2, round(math.log2(side / 4)))
        self.start = math.ceil(side / 2**doublings)
        self.widths = [96, 96, 48, 24, 16, 8][:doublings]
        self.outline_size = 2 * len(self.HARMONICS) if mask_labels == 1 else 0
        self.columns = self.columns_of(channels, self.outline_size, mask_labels)
        self.described: int = self.columns["margin"].stop
        """The size of a description."""
        self.waves = self.lowest_waves()
        shapes = self.decoder_shapes() | self.prior_shapes() | self.mask_shapes()
        self.weights = nn.ParameterDict({name: torch.zeros(one) for name, one in shapes.items()})
        self.age = nn.Buffer(torch.zeros(1))
        """How long the generator has trained, in units of 65,536 iterations."""
        self.clocks = nn.Buffer(torch.zeros(self.SLOTS))
        """How long each site has trained it, in the same units."""
        self.editions = nn.Buffer(torch.zeros(self.SLOTS))
        """How often each site has begun anew, which restarts its clock, in the same units."""
        self.presence = nn.Buffer(torch.zeros(self.SLOTS))
        """The factor by which averaging has shrunk each site's clock and image counts."""
        self.sizes = nn.Buffer(torch.zeros(max(1, classes), self.SLOTS, 1 + mask_labels))
        """How many images each class has at each site, `(K, S, 1 + L)`. The further values of the
        first class are each site's shares of the patients that a mask label needs."""

    @classmethod
    def columns_of(cls, channels: int, outline: int = 0, mask_labels: int = 0) -> dict[str, slice]:
        """Returns where a description has each of its parts.

        `objects` has all mask labels' presence, then their size, two coordinates, extent and
        fineness.
        """
        of_image = {"color": channels, "contrast": 1, "shape": cls.WAVES, "texture": cls.TEXTURES}
        widths = {**of_image, "outline": outline, "objects": 6 * mask_labels, "margin": 1}
        columns, end = {}, 0
        for name, width in widths.items():
            columns[name] = slice(end, end + width)
            end += width
        return columns

    def part(self, descriptions: Tensor, first: str, last: str = "") -> Tensor:
        """Returns the columns of one part of the descriptions, or of all from `first` to `last`."""
        return descriptions[:, self.columns[first].start : self.columns[last or first].stop]

    def lowest_waves(self) -> list[tuple[int, int, int]]:
        """Returns the channel and the two frequencies of each cosine wave in a description.

        Color gets half the resolution of brightness. The mean color is described separately.
        """
        waves = [
            (c, u, v) for c in range(self.channels) for u in range(9) for v in range(9) if u + v
        ]
        waves.sort(key=lambda one: 2 * math.hypot(*one[1:]) + 1 if one[0] else math.hypot(*one[1:]))
        return waves[: self.WAVES]

    def decoder_shapes(self) -> dict[str, tuple[int, ...]]:
        """Returns the shapes of the decoder's tensors. Channels are their last dimension."""
        widths, pixels = self.widths, 4 * self.channels
        shapes: dict[str, tuple[int, ...]] = {
            "style": (self.STYLE, self.NOISE + self.described - 1 + self.CODE),
            "style_bias": (self.STYLE,),
            "first": (self.start**2, widths[0], self.STYLE),
            "first_bias": (self.start**2 * widths[0],),
            "film": (2 * sum(widths), self.STYLE),
            "film_bias": (2 * sum(widths),),
            "sketch": (1,),  # the gain of the blurred image
            "pose": (6, self.STYLE),
            "pose_bias": (6,),
        }
        for stage, width in enumerate(widths):
            shapes[f"place{stage}_bias"] = (self.start * 2**stage, self.start * 2**stage, width)
            shapes[f"grain{stage}"] = (width, self.GRAINS)
            if stage < len(self.BENDS):
                shapes[f"bend{stage}"], shapes[f"bend{stage}_bias"] = (2, width), (2,)
            if stage + 1 < len(widths):
                shapes[f"up{stage}"] = (width, 4, 4, widths[stage + 1])
                shapes[f"up{stage}_bias"] = (widths[stage + 1],)
            kernel = 1 if stage + 1 < len(widths) else 3
            shapes[f"out{stage}"] = (pixels, kernel, kernel, width)
            shapes[f"out{stage}_bias"] = (pixels,)
        return shapes

    def prior_shapes(self) -> dict[str, tuple[int, ...]]:
        """Returns the shapes of the prior's tensors, which are all those of dense layers."""
        width, style, size = self.PRIOR_WIDTH, self.PRIOR_STYLE, self.described
        layers: dict[str, tuple[int, ...]] = {
            "prior_style": (style, 3 * self.CODE),
            "prior_mean": (size, style),
            "prior_skip": (size, style),
            "prior_in": (width, size),
            "prior_out": (size, width),
        }
        for block in range(self.PRIOR_BLOCKS):
            layers[f"prior_film{block}"] = (2, width, style)
            layers[f"prior_mix{block}"] = (width, width)
        biases = {f"{name}_bias": (math.prod(one[:-1]),) for name, one in layers.items()}
        return layers | biases | {"prior_center": (size, 2 * self.CODE)}

    def mask_shapes(self) -> dict[str, tuple[int, ...]]:
        """Returns the shapes of the tensors that only a model with masks has."""
        inputs, outputs = self.widths[-1] + 4 * self.channels, 4 * (1 + self.mask_labels)
        shapes: dict[str, tuple[int, ...]] = {
            "mask_in": (self.MASK_WIDTH, 3, 3, inputs),
            "mask_in_bias": (self.MASK_WIDTH,),
            "mask_film": (2 * self.MASK_WIDTH, self.channels + 1),
            "mask_film_bias": (2 * self.MASK_WIDTH,),
            "mask_mix": (self.MASK_WIDTH, self.MASK_WIDTH),
            "mask_mix_bias": (self.MASK_WIDTH,),
            "mask_out": (outputs, 3, 3, self.MASK_WIDTH),
            "mask_out_bias": (outputs,),
        }
        for stage, width in enumerate(self.widths):
            shapes[f"objects{stage}"] = (width, 5 * self.mask_labels)
        return shapes if self.mask_labels else {}

    def forward(self, latents: Tensor) -> Tensor:
        """Generates images from Gaussian latents `(B, Z)`. With classes, the last K values of a
        latent are a one-hot class, or zeros for any class. With masks, `1 + L` further channels
        hold the probabilities of the background and of each label."""
        weights = dict(self.weights.items())
        return self.finished(weights, *self.planned(weights, latents), bool(self.mask_labels))

    def finished(
        self,
        weights: dict[str, Tensor],
        noise: Tensor,
        descriptions: Tensor,
        labels: Tensor,
        with_masks: bool,
    ) -> Tensor:
        """Generates samples as `forward` returns them, or only their images."""
        made = self.decode(weights, noise, descriptions, labels, with_masks=True)
        images = self.flattened(made[:, : self.channels], descriptions)
        if not self.mask_labels:
            return images
        # A faint object would vanish in a flat background, and leave its mask behind.
        chances = made[:, self.channels :].softmax(1)
        images = torch.where(chances.argmax(1, keepdim=True) > 0, made[:, : self.channels], images)
        return torch.cat([images, chances], 1) if with_masks else images

    def planned(self, weights: dict[str, Tensor], latents: Tensor) -> tuple[Tensor, Tensor, Tensor]:
        """Returns the noise, the description and the class of each latent's image."""
        (labels, slots), end = self.choices(latents), self.CHOOSERS + self.NOISE
        descriptions = self.draw(weights, latents[:, end : end + self.described], labels, slots)
        return latents[:, self.CHOOSERS : end], descriptions, labels

    def choices(self, latents: Tensor) -> tuple[Tensor, Tensor]:
        """Picks a class and a site for each latent, whose first values serve as random numbers."""
        # An angle is uniform, and stays the same when latents are scaled.
        turns = torch.atan2(latents[:, 0:2], latents[:, 2:4]) / (2 * math.pi) + 0.5
        sizes = self.offered(self.sizes[..., 0])
        labels = self.pick(sizes.sum(1)[None], turns[:, 0])
        if self.classes:
            asked = latents[:, -self.classes :]
            labels = torch.where(asked.sum(1) > 0, asked.argmax(1), labels)
        return labels, self.pick(sizes[labels], turns[:, 1])

    @classmethod
    def offered(cls, sizes: Tensor) -> Tensor:
        """Turns image counts `(K, S)` into weights for sampling, with a last column for the pools.

        A pool counts only if it has enough patients, and then at least as an average site does.
        """
        own, shares = sizes.clamp(min=0), sizes.clamp(max=0).sum(1) / cls.SHARE
        average = own.sum(1) / own.sign().sum(1).clamp(min=1)
        pools = torch.maximum(shares * cls.POOL_SIZE, average) * (shares > 0.999).to(own.dtype)
        return torch.cat([own, pools[:, None]], 1)

    def pick(self, weights: Tensor, turns: Tensor) -> Tensor:
        """Samples an index in proportion to `weights` for each uniform number in `turns`."""
        sums = weights.cumsum(1)
        return (sums < turns.clamp(1e-6, 1 - 1e-6)[:, None] * sums[:, -1:]).sum(1)

    def hashed(self, numbers: Tensor) -> Tensor:
        """Returns a fixed pseudo-random number in [0, 1) for each integer."""
        for factor in (7919, 40503):
            numbers = (numbers % 65521 * factor + 12345) % 65521
            numbers = numbers * numbers % 65521 * numbers % 65521 + numbers // 256
        return (numbers % 65521).float() / 65521

    def code(self, numbers: Tensor) -> Tensor:
        """Returns a fixed embedding for each number of a class or a site."""
        places = numbers[:, None] * self.CODE + torch.arange(self.CODE, device=numbers.device)
        return math.sqrt(2) * torch.sin(2 * math.pi * self.hashed(places))

    def constant(self, values: tuple[object, ...], like: Tensor) -> Tensor:
        return like.new_tensor(values)

    def dense(self, weights: dict[str, Tensor], name: str, inputs: Tensor) -> Tensor:
        return functional.linear(inputs, weights[name].flatten(0, -2), weights[f"{name}_bias"])

    def draw(
        self, weights: dict[str, Tensor], noise: Tensor, labels: Tensor, slots: Tensor
    ) -> Tensor:
        """Turns noise `(B, D)` into descriptions of images of these classes and sites.

        It follows the prior's flow by the midpoint method.
        """
        points, step = self.TEMPERATURE * noise, 1 / self.PRIOR_STEPS
        codes = self.codes(labels, slots).expand(2 * self.PRIOR_STEPS, -1, -1)
        times = torch.arange(2 * self.PRIOR_STEPS, device=noise.device)[:, None, None] * (step / 2)
        at_once = self.steering(weights, times.to(codes.dtype).expand_as(codes[..., :1]), codes)
        steerings = [*zip(*(one.unbind() for one in at_once), strict=True)]
        for first, middle in zip(steerings[::2], steerings[1::2], strict=True):
            halfway = points.add(self.steered(weights, points, first), alpha=step / 2)
            points = points.add(self.steered(weights, halfway, middle), alpha=step)
        return points

    def codes(self, labels: Tensor, slots: Tensor) -> Tensor:
        """Returns what tells the prior the class and the site of each image."""
        return torch.cat([self.code(labels), self.code(slots)], 1)

    def centers(self, weights: dict[str, Tensor], codes: Tensor) -> Tensor:
        """Returns a first guess of the mean description of each class at each site."""
        return functional.linear(codes, weights["prior_center"])

    def velocity(
        self, weights: dict[str, Tensor], points: Tensor, times: Tensor, codes: Tensor
    ) -> Tensor:
        """Returns the flow from noise at time 0 to descriptions at time 1 (Lipman et al. 2023)."""
        return self.steered(weights, points, self.steering(weights, times, codes))

    def steering(
        self, weights: dict[str, Tensor], times: Tensor, codes: Tensor
    ) -> tuple[Tensor, ...]:
        """Returns the terms of the velocity that are the same at all points."""
        angles = times * torch.arange(2, self.CODE + 2, 2, device=times.device)
        given = torch.cat([angles.sin(), angles.cos(), codes], -1)
        style = functional.silu(self.dense(weights, "prior_style", given))
        # The centers are fitted by a regression of their own.
        mean = self.centers(weights, codes).detach() + 3 * self.dense(weights, "prior_mean", style)
        terms = [mean, times * mean, self.dense(weights, "prior_skip", style)]
        for block in range(self.PRIOR_BLOCKS):
            scale, shift = self.dense(weights, f"prior_film{block}", style).chunk(2, -1)
            terms += [1 + scale, shift]
        return tuple(terms)

    def steered(
        self, weights: dict[str, Tensor], points: Tensor, steering: tuple[Tensor, ...]
    ) -> Tensor:
        """Returns the velocity at some points, given its other terms."""
        mean, passed, skip, *films = steering
        points = points - passed
        hidden = self.dense(weights, "prior_in", points)
        for block, (scale, shift) in enumerate(zip(films[::2], films[1::2], strict=True)):
            inner = functional.silu(torch.addcmul(shift, hidden, scale))
            hidden = hidden + self.dense(weights, f"prior_mix{block}", inner)
        return torch.addcmul(mean, skip, points) + self.dense(weights, "prior_out", hidden)

    def decode(
        self,
        weights: dict[str, Tensor],
        noise: Tensor,
        descriptions: Tensor,
        labels: Tensor,
        *,
        with_masks: bool = False,
    ) -> Tensor:
        """Generates images `(B, C, H, W)` in [-1, 1] that fit the descriptions.

        `with_masks` appends the logits of the masks as channels, if the model has masks.
        """
        made, *_ = self.painted(weights, noise, descriptions, labels)
        return made if with_masks else made[:, : self.channels]

    def painted(
        self,
        weights: dict[str, Tensor],
        noise: Tensor,
        descriptions: Tensor,
        labels: Tensor,
        known_masks: Tensor | None = None,
    ) -> tuple[Tensor, Tensor, list[Tensor]]:
        """Returns the images with any masks' logits, their mirroring, and the maps before the warp.

        An image's mirroring is the mean distance by which its warp reads beyond the border. It is 0
        with a flat background, whose mirror image shows nothing. `known_masks` has the label
        numbers of the first images, if they are reconstructions.
        """
        given = torch.cat(
            [noise, self.part(descriptions, "color", "objects"), self.code(labels)], 1
        )
        style = functional.leaky_relu(self.dense(weights, "style", given), 0.2)
        pattern, stages, places = self.pattern(weights, noise, style, descriptions, known_masks)
        *unwarped, maps = stages
        shown = (self.side + 1) // 2  # the maps have half the resolution, and may reach further
        beyond = (places[:, :shown, :shown].abs() - 1).relu()
        mirrored = beyond.mean((1, 2, 3)) * (self.part(descriptions, "margin")[:, 0] < 0.25)
        pattern = pattern[..., : self.side, : self.side]
        shape = self.part(descriptions, "shape")
        pattern = self.rgb(pattern + self.blurred(shape * weights["sketch"]))
        color, contrast = self.tone(descriptions)
        shift = color.clamp(-0.95, 0.95) / 1.01
        shift = ((1 + shift) / (1 - shift)).log() / 2  # the inverse of tanh
        images = 1.01 * torch.tanh(shift + pattern * (contrast / self.CONTRAST))
        # Black and white are reached exactly, and gradients still pass.
        images = images + (images.clamp(-1, 1) - images).detach()
        if not self.mask_labels:
            return images, mirrored, unwarped
        logits = self.mask_logits(weights, maps, pattern.detach(), descriptions)
        return torch.cat([images, logits], 1), mirrored, unwarped

    def mask_logits(
        self, weights: dict[str, Tensor], maps: Tensor, pattern: Tensor, descriptions: Tensor
    ) -> Tensor:
        """Paints the masks from the decoder's last maps, and from the images for their edges.

        An image's color and contrast steer this, since they tell whether objects are light or dark.
        """
        lacking = 2 * maps.shape[3] - self.side
        pixels = functional.pixel_unshuffle(functional.pad(pattern, (0, lacking, 0, lacking)), 2)
        inner, outer = (weights[name].permute(0, 3, 1, 2) for name in ("mask_in", "mask_out"))
        maps = maps.lerp(maps.detach(), 0.75)  # the images matter more to these maps
        hidden = torch.cat([maps, 2 * pixels], 1).contiguous(memory_format=torch.channels_last)
        hidden = functional.conv2d(hidden, inner, weights["mask_in_bias"], 1, 1).permute(0, 2, 3, 1)
        film = self.dense(weights, "mask_film", 2 * self.part(descriptions, "color", "contrast"))
        scale, shift = film[:, None, None].chunk(2, 3)
        hidden = functional.silu(torch.addcmul(shift, hidden, 1 + scale))
        hidden = hidden + functional.silu(self.dense(weights, "mask_mix", hidden))
        logits = functional.conv2d(
            hidden.permute(0, 3, 1, 2), outer, weights["mask_out_bias"], 1, 1
        )
        logits = functional.pixel_shuffle(logits.float().contiguous(), 2)
        return logits[..., : self.side, : self.side]

    def basis(self, like: Tensor) -> tuple[Tensor, Tensor, Tensor, Tensor]:
        """Returns each wave's channel (one-hot), its values down and across the image, and a gain.

        The gain takes its amplitude to its value in a description. Waves are the last dimension.
        """
        channels, down, across = like.new_tensor(self.waves).unbind(1)
        places = (torch.arange(self.side, device=like.device)[:, None] + 0.5) * (
            math.pi / self.side
        )
        rows, columns = (
            torch.cos(places * one) * (1 + one.clamp(max=1)).sqrt() for one in (down, across)
        )
        is_of_channel = torch.arange(self.channels, device=like.device)[:, None] == channels
        # Fine waves are weak, and are amplified so that all values have a spread of about 1.
        gains = 10 * (1 + (down * down + across * across).sqrt()).sqrt()
        return is_of_channel.to(like.dtype), rows, columns, gains

    def blurred(self, shape: Tensor) -> Tensor:
        """Returns the blurred, standardized images that the shapes in descriptions stand for.

        A new decoder starts from them, so that the rough look of any image needs no training. They
        fade out, because a drawn shape is often one that no real image has.
        """
        channels, rows, columns, gains = self.basis(shape)
        return ((shape / gains)[:, None, None] * channels[:, None] * rows) @ columns.T

    def pattern(
        self,
        weights: dict[str, Tensor],
        noise: Tensor,
        style: Tensor,
        descriptions: Tensor,
        known_masks: Tensor | None,
    ) -> tuple[Tensor, list[Tensor], Tensor]:
        """Returns standardized images in opponent colors, each stage's maps, and the warp's places.

        Each stage adds its own details to the enlarged image of the stage before it. The last stage
        first warps what the others have painted. A shape is thus learned once for all its sizes and
        positions, and a shape between two known ones is not a double exposure of both.
        """
        maps = self.dense(weights, "first", style)
        maps = torch.unflatten(maps, 1, (self.start, self.start, -1))
        films = self.dense(weights, "film", style)[:, None, None]
        pose = torch.unflatten(self.dense(weights, "pose", style).float(), 1, (2, 3))
        images, bends, stages = noise.new_zeros(()), [], []
        gains = self.constant((1.0, 0.5, 0.5)[: self.channels], noise)[:, None, None]
        objects = self.objects(noise, descriptions, known_masks) if self.mask_labels else []
        for stage, film in enumerate(torch.split(films, [2 * width for width in self.widths], 3)):
            scale, shift = film.chunk(2, 3)
            maps = functional.layer_norm(maps, maps.shape[3:])
            maps = maps + 3 * weights[f"place{stage}_bias"]
            maps = maps + functional.linear(self.grain(noise, stage), weights[f"grain{stage}"])
            if self.mask_labels:
                maps = maps + functional.linear(objects[stage], weights[f"objects{stage}"])
            # Flattening gives the gradient the memory layout of the maps, which is much faster.
            maps = functional.silu(torch.addcmul(shift, maps, 1 + scale).flatten(1)).view_as(maps)
            if stage < len(self.BENDS):
                bend = self.dense(weights, f"bend{stage}", maps).float()
                bends.append(self.BENDS[stage] * bend.permute(0, 3, 1, 2))
            maps = maps.permute(0, 3, 1, 2)
            if stage + 1 == len(self.widths):
                if self.mask_labels:  # a warp would move the objects off their layout
                    is_free = 1 - self.has_layout(descriptions).amax(1)
                    pose, bends = pose * is_free, [bend * is_free[:, None] for bend in bends]
                places = self.places(maps.shape[3], pose, bends)
                maps = self.warped(maps, places)
                images = self.warped(images, self.places(images.shape[3], pose, bends))
            stages.append(maps)
            out, bias = weights[f"out{stage}"].permute(0, 3, 1, 2), weights[f"out{stage}_bias"]
            details = functional.conv2d(maps, out, bias, 1, out.shape[2] // 2).float()
            details = functional.pixel_shuffle(details.contiguous(), 2) * gains
            if stage + 1 == len(self.widths):
                images = images + details * gains  # the finest details have little color
                break
            images = self.enlarged(images + details, 2 * details.shape[3])
            up, bias = weights[f"up{stage}"].permute(0, 3, 1, 2), weights[f"up{stage}_bias"]
            maps = functional.conv_transpose2d(maps, up, bias, 2, 1).permute(0, 2, 3, 1)
        return images, stages, places

    def objects(
        self, noise: Tensor, descriptions: Tensor, known_masks: Tensor | None
    ) -> list[Tensor]:
        """Returns where the labels should lie, as maps `(B, H, W, 5 L)` for each stage.

        They are each label's disc, and its layout at twice the stage's resolution.
        """
        side, first = self.start * 2 ** len(self.widths), 0
        parts = []
        if known_masks is not None:
            numbers = torch.arange(1, 1 + self.mask_labels, device=noise.device)[:, None, None]
            known = (known_masks[:, None] == numbers).to(noise.dtype)
            parts, first = [functional.pad(known, (0, side - self.side) * 2)], len(known)
        parts.append(self.layouts(noise[first:], descriptions[first:]))
        layouts, maps = torch.cat(parts) * self.has_layout(descriptions), []
        for stage in reversed(range(len(self.widths))):
            fine = functional.pixel_unshuffle(layouts, 2).permute(0, 2, 3, 1)
            maps.append(torch.cat([self.discs(descriptions, stage), fine], 3))
            layouts = functional.avg_pool2d(layouts, 2)
        return maps[::-1]

    def fineness(self, descriptions: Tensor) -> Tensor:
        """Returns `(B, L, 1, 1)`: above 1 for a scattered label, and below -1 for a compact one."""
        *_, fineness = self.part(descriptions, "objects").chunk(6, 1)
        return fineness[..., None, None]

    def has_layout(self, descriptions: Tensor) -> Tensor:
        return (self.fineness(descriptions).abs() > 1).to(descriptions.dtype)

    def layouts(self, noise: Tensor, descriptions: Tensor) -> Tensor:
        """Draws the masks of the scattered and the compact labels, `(B, L, H, W)`."""
        ellipses = self.ellipses(noise, descriptions)
        if not self.outline_size:
            return ellipses
        return torch.where(self.fineness(descriptions) < 0, self.outline(descriptions), ellipses)

    def outline(self, descriptions: Tensor) -> Tensor:
        """Fills the described outline of a model's sole label, `(B, 1, H, W)`."""
        values = descriptions[..., None, None]
        cosines, sines = self.part(values, "outline").chunk(2, 1)
        presence, size, across, down, *_ = self.part(values, "objects").chunk(6, 1)
        steps = torch.arange(self.start * 2 ** len(self.widths), device=values.device)
        line = (2 * steps + 1) / self.side - 1
        across, down = line - across / self.PLACE_GAIN, line[:, None] - down / self.PLACE_GAIN
        orders = self.constant(self.HARMONICS, values)[:, None, None]
        angles = orders * torch.atan2(down, across)
        waves = (cosines * angles.cos() + sines * angles.sin()) / (self.HARMONIC_GAIN * orders)
        radius = self.radius(presence, size) * (1 + 2 * waves.sum(1, True)).clamp(min=0.1).sqrt()
        depth = (radius - (across * across + down * down).sqrt()) * self.side / 2
        return (0.5 + 4 * depth).clamp(0, 1) * (presence > 0)

    def radius(self, presence: Tensor, size: Tensor) -> Tensor:
        """Returns the radius of a disc with a label's area, where the image's side is 2."""
        return self.size_if_present(presence, size) * (2 / math.sqrt(math.pi) / self.SIZE_GAIN)

    def size_if_present(self, presence: Tensor, size: Tensor) -> Tensor:
        """Corrects a drawn size, which blends images with and without the label."""
        return 2 * size / (1 + presence.clamp(min=0))

    def ellipses(self, noise: Tensor, descriptions: Tensor) -> Tensor:
        """Draws random ellipses with each label's area and fineness, `(B, L, H, W)`.

        Each lies within a cell of one of several turned grids, so their number costs no time.
        """
        side, count = self.start * 2 ** len(self.widths), self.mask_labels
        objects = self.part(descriptions, "objects")[..., None, None]
        presence, size, *_, fineness = objects.chunk(6, 1)
        size = self.size_if_present(presence, size)
        area = (size / self.SIZE_GAIN).clamp(0.05, 0.9).square() * (presence > 0)
        filled = (1 - (1 - area) ** (1 / self.GRIDS)) * self.CELL**2 / math.pi
        cell = self.CELL * (self.side / 2 / fineness.clamp(1, 6).exp()).clamp(min=0.6)
        line = torch.arange(side, device=noise.device) - side / 2
        layouts = noise.new_zeros(())
        for grid in range(self.GRIDS):
            seeds = noise[:, grid * count : (grid + 1) * count, None, None]
            sine, cosine = (7 * seeds).sin(), (7 * seeds).cos()
            across = (line * cosine + line[:, None] * sine) / cell + 3 * seeds
            down = (line[:, None] * cosine - line * sine) / cell + 5 * seeds
            layouts = layouts.maximum(self.in_cells(across, down, seeds, filled, cell))
        # Where labels overlap, the first one lies on top.
        return layouts * (1 + layouts - layouts.cumsum(1)).clamp(min=0)

    def in_cells(
        self, across: Tensor, down: Tensor, seeds: Tensor, filled: Tensor, cell: Tensor
    ) -> Tensor:
        """Returns 1 within the ellipses of a grid, whose cells are `filled` with this chance.

        The places `across` and `down` count in cells, whose side has `cell` pixels.
        """
        column, row = across.floor(), down.floor()
        number = (1.3 * column + seeds).sin() + (2.1 * row + 0.7 * column + 2 * seeds).sin()
        chance, size, shape, left, top = ((rate * number) % 1 for rate in (17, 29, 43, 59, 71))
        radius, stretch = (0.75 + 0.5 * size) / self.CELL, (0.5 * shape - 0.25).exp()
        wide, high = radius * stretch, radius / stretch
        x = (across - column - wide - left * (1 - 2 * wide)) / wide
        y = (down - row - high - top * (1 - 2 * high)) / high
        depth = (1 - (x * x + y * y).sqrt()) * radius * cell
        return (0.5 + 4 * depth).clamp(0, 1) * (chance < filled)

    def discs(self, descriptions: Tensor, stage: int) -> Tensor:
        """Draws each label of the descriptions as a disc on a stage's maps, `(B, H, W, L)`.

        A disc has the center of the label's pixels and their extent. It is faint if they lie far
        apart. A decoder that had to infer places from a description would learn only a few.
        """
        side = self.start * 2**stage
        reach = self.start * 2 ** len(self.widths) / self.side  # maps may overhang the image
        line = reach * (2 * torch.arange(side, device=descriptions.device) + 1) / side - 1
        objects = self.part(descriptions, "objects")[:, None, None]
        presence, size, across, down, extent, _ = objects.chunk(6, 3)
        across = line[:, None] - across / self.PLACE_GAIN
        down = line[:, None, None] - down / self.PLACE_GAIN
        widening = extent.clamp(0, 3).exp()
        radius = widening * self.radius(presence, size)
        is_inside = torch.sigmoid(side * (radius - (across * across + down * down).sqrt()))
        return is_inside * (8 * presence).clamp(0, 1) / widening

    def enlarged(self, maps: Tensor, side: int) -> Tensor:
        return functional.interpolate(maps, (side, side), mode="bilinear")

    def places(self, side: int, pose: Tensor, bends: list[Tensor]) -> Tensor:
        """Returns the shifted places `(B, H, W, 2)` from which the warp reads each pixel.

        A shift is the sum of the affine function `pose`, `(B, 2, 3)`, and of the coarse fields in
        `bends`, each `(B, 2, h, w)`. Places run from -1 to 1, across and then down.
        """
        line = (2 * torch.arange(side, device=pose.device) + 1) / side - 1
        pose = (pose + torch.eye(2, 3, device=pose.device))[..., None, None]
        places = pose[:, :, 0] * line + (pose[:, :, 1] * line[:, None] + pose[:, :, 2])
        for bend in bends:
            places = places + self.enlarged(bend, side)
        if self.mask_labels:
            # Shifts fade out toward the border, so that no object is mirrored or smeared there.
            home = torch.stack([line.expand(side, side), line[:, None].expand(side, side)])
            shifts = self.SHIFT_MAX * torch.tanh((places - home) / self.SHIFT_MAX)
            places = home + shifts * (1 - home * home)
        # Places become indices, so they must stay in range even if the weights have diverged.
        return places.nan_to_num().clamp(-3.0, 3.0).permute(0, 2, 3, 1)

    def warped(self, maps: Tensor, places: Tensor) -> Tensor:
        """Resamples maps `(B, C, H, W)` at these places, as a spatial transformer does."""
        return functional.grid_sample(
            maps.float(), places, padding_mode="reflection", align_corners=False
        )

    def grain(self, noise: Tensor, stage: int) -> Tensor:
        """Spreads the noise of each image over maps `(B, H, W, GRAINS)` of white noise."""
        side = self.start * 2**stage
        phases, rates, places = self.grain_waves(side, noise)
        angles = phases + rates * noise.gather(1, places.expand(noise.shape[0], -1))
        return torch.unflatten(math.sqrt(2) * angles.sin(), 1, (side, side, self.GRAINS))

    def grain_waves(self, side: int, like: Tensor) -> tuple[Tensor, Tensor, Tensor]:
        """Returns a phase, a rate and a place in the noise for each value of such maps."""
        count = side * side * self.GRAINS
        numbers = self.hashed(torch.arange(count, 4 * count, device=like.device))
        phases, rates, places = numbers.view(3, -1).unbind()
        return 2 * math.pi * phases, 2 + 2 * rates, (places * self.NOISE).long()

    def opponents(self, like: Tensor) -> Tensor:
        """Returns a row of red, green and blue for brightness and for two axes of color."""
        rows = (1.0, 1.0, 1.0), (1.2247, 0.0, -1.2247), (-0.7071, 1.4142, -0.7071)
        return self.constant(rows if self.channels == 3 else ((1.0,),), like)

    def rgb(self, images: Tensor) -> Tensor:
        """Converts images from opponent colors."""
        if self.channels == 1:
            return images
        return (images[:, :, None] * self.opponents(images)[..., None, None]).sum(1)

    def tone(self, descriptions: Tensor) -> tuple[Tensor, Tensor]:
        """Returns the mean color `(B, C, 1, 1)` and the contrast `(B, 1, 1, 1)` of each image."""
        units = self.constant(self.COLOR_UNITS[: self.channels], descriptions)
        color = self.rgb((self.part(descriptions, "color") / units)[..., None, None])
        contrast = (
            (self.part(descriptions, "contrast") / 2 - self.CONTRAST_SHIFT).clamp(-5, 1).exp()
        )
        return color.clamp(-1, 1), contrast[..., None, None]

    def flattened(self, images: Tensor, descriptions: Tensor) -> Tensor:
        """Makes the background exactly flat in the images whose description has a margin.

        The background is an image's most frequent color. Pixels within the margin get that color,
        and those within twice the margin move toward it, so that no gray levels are left out.
        """
        step = math.ceil(self.side / 16)
        pixels = images[..., ::step, ::step].flatten(2)
        gaps, *others = ((one[..., None] - one[:, None]).abs_() for one in pixels.unbind(1))
        for other in others:
            gaps = gaps.maximum(other)
        # Wider gaps add nothing to the sum, and an exponential that underflows is slow.
        best = (-127.5 * gaps).clamp_(min=-40.0).exp_().sum(2).argmax(1)
        colors = pixels.gather(2, best[:, None, None].expand(-1, self.channels, 1))[..., None]
        levels = (2 * self.part(descriptions, "margin")).round()
        margins = levels.clamp(1e-4, float(self.MARGIN_MAX)) / 127.5
        offsets = images - colors
        pulls = (2 - offsets.abs().amax(1, keepdim=True) / margins[..., None, None]).clamp(0, 1)
        return images - pulls * offsets


@torch.no_grad()
def new_joint(channels: int, side: int, classes: int, mask_labels: int = 0) -> JointGenerator:
    """Builds a generator with random weights."""
    generator = JointGenerator(channels, side, classes, mask_labels)
    weights = dict(generator.weights.items())
    for name in ("style", "first", "first_bias"):
        weights[name].normal_(std=0.051)
    weights["sketch"].fill_(1)
    for stage in range(len(generator.widths)):
        weights[f"grain{stage}"].normal_(std=0.35 / 2**stage)
    _start_smoothly(weights, len(generator.widths), channels)
    gains = {f"prior_mix{block}": 0.5 for block in range(generator.PRIOR_BLOCKS)}
    for name, gain in {"prior_style": 1.0, "prior_in": 1.0, **gains}.items():
        weights[name].normal_(std=gain / math.sqrt(weights[name].shape[1]))
    if mask_labels:
        for name in ("mask_in", "mask_mix"):
            weights[name].normal_(std=1 / math.sqrt(weights[name][0].numel()))
        weights["mask_out_bias"][:4] = 2  # the first masks are empty
        for stage in range(len(generator.widths)):
            weights[f"objects{stage}"].normal_()
    return generator


def _start_smoothly(weights: Weights, stages: int, channels: int) -> None:
    """Initializes a decoder's convolutions to upsample smoothly, which avoids checkerboards."""
    last, line = stages - 1, torch.tensor([1.0, 3.0, 3.0, 1.0])
    for stage in range(last):
        up = weights[f"up{stage}"]
        inputs, _, _, outputs = up.shape
        mixing = torch.empty(inputs, 1, 1, outputs).normal_(std=0.5 / math.sqrt(inputs))
        up.uniform_(-0.3, 0.3).div_(math.sqrt(16 * outputs))
        up.add_(mixing * torch.outer(line, line)[..., None] / 16)
    out = weights[f"out{last}"]
    filters = torch.empty(channels, *out.shape[1:]).uniform_(-0.5, 0.5) / math.sqrt(out[0].numel())
    out.copy_(filters.repeat_interleave(4, 0))

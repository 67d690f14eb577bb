"""The built-in pairs of networks, by name, with the settings each is usually trained with.

Parameter counts that we can reproduce are tested; where a description leaves something open
(strides, paddings, batch norm), the docstring says what we chose.
"""

import itertools
import re
from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import cache, partial
from typing import Any, Final, Literal

import torch
from torch import nn

from p2pgan import optional
from p2pgan.errors import ConfigError, unknown_name
from p2pgan.gan.convolutions import Conv, Deconv
from p2pgan.gan.layers import (
    BatchNorm,
    Layer,
    Linear,
    MaxPool,
    MinibatchDiscrimination,
    Reshape,
    Residual,
    leaky_relu,
    relu,
    tanh,
)
from p2pgan.gan.networks import Network
from p2pgan.gan.objective import Objective
from p2pgan.gan.scoring import resnet
from p2pgan.gan.sites.networks import SiteDiscriminator, SiteGenerator, new_generator, views_of
from p2pgan.types import Net
from p2pgan.user_code import Registry, identity, is_own


@dataclass(frozen=True, kw_only=True)
class Model:
    """A generator and a discriminator made for each other.

    The generator maps latents `(N, B, Z)` to images `(N, B, C, H, W)` in [-1, 1]; the
    discriminator maps images to logits `(N, B, 1 + classes)`: real or generated first, then one
    per class (used by conditional training only).
    """

    name: str
    latent: int
    """Z: dimensions of the latent."""
    image_shape: tuple[int, int, int]
    classes: int
    """Class outputs of the discriminator; 0 if it has none."""
    generator: Network
    discriminator: Network
    batch_size: int
    """Usual images per step."""
    learning_rate: float
    """Usual Adam step size of both networks."""
    needs_labels: bool = False
    """Whether the generator is made for conditional training alone."""
    outline: tuple[str, ...] = ()
    """The structure of a user's modules, a line for each step and tensor; empty: built in."""
    fingerprint: str = ""
    """A hash of what their name leaves out: initial weights, and steps in training mode."""
    place: str = "--model"
    """Where the user has made or chosen it, for errors."""
    objective: Objective | None = None
    """The loss of a single network; `None`: they are a GAN. See `single`."""
    sites: tuple[int, ...] = ()
    """The shape of a site model's table of groups (`p2pgan.gan.sites`); empty for other models."""
    step: Literal["", "own", "autograd"] = ""
    """`own`: a user's `Task` trains it; `autograd`: a GAN whose discriminator takes labels, or has
    several logits for an image."""
    others: tuple[Callable[[], str], ...] = field(default=(), compare=False)
    """They register other readings of the same code, which a stored run may have used."""

    @property
    def networks(self) -> dict[Net, Network]:
        return {"G": self.generator, "D": self.discriminator}

    def digest(self) -> str:
        """A short hash of both networks; equal digests mean exchangeable vectors."""
        return f"{self.generator.digest()}-{self.discriminator.digest()}"

    def with_classes(self, classes: int) -> "Model":
        """The same for so many classes: the discriminator's last layer has an output for each.

        Raises:
            ConfigError: if the latent has no room for them, or a user's modules are for others.
        """
        if self.sites:
            return (_mixture_model if is_mixture(self.name) else _site_model)(self.name, classes)
        if self.outline:
            if classes == self.classes:
                return self
            raise ConfigError(
                expected=f"modules for the run's {classes} classes",
                got=f"such for {self.classes}",
                at=self.place,
                hint=f"`p2pgan.Model(G, D, classes={classes})`; `classes` names all of the run",
            )
        if classes >= self.latent:
            raise ConfigError(
                expected=f"fewer than {self.latent} classes, which are a part of the latent",
                got=f"`{classes}`",
                at=f"classes, with `{self.name}`",
            )
        *layers, last = self.discriminator.layers
        assert isinstance(last, Linear), "a discriminator ends with its logits"
        outputs = Linear(last.inputs, 1 + classes)
        return replace(self, classes=classes, discriminator=Network((*layers, outputs)))


def _mlp(widths: tuple[int, ...]) -> list[Layer]:
    """Fully connected layers with leaky ReLU between them."""
    layers: list[Layer] = []
    for inputs, outputs in itertools.pairwise(widths):
        layers += [Linear(inputs, outputs), leaky_relu()]
    return layers[:-1]


def mlp_digits() -> Model:
    """The embedded default: small enough that hundreds of nodes train in a minute."""
    return Model(
        name="mlp-digits",
        latent=32,
        image_shape=(1, 8, 8),
        classes=0,
        generator=Network((*_mlp((32, 128, 128, 64)), tanh(), Reshape((1, 8, 8)))),
        discriminator=Network((Reshape((64,)), *_mlp((64, 128, 128, 1)))),
        batch_size=16,
        learning_rate=1e-3,
    )


def mlp_mnist() -> Model:
    """Thesis section 5.3.1: 716,560 and 670,219 parameters."""
    return Model(
        name="mlp-mnist",
        latent=100,
        image_shape=(1, 28, 28),
        classes=10,
        generator=Network((*_mlp((100, 512, 512, 784)), tanh(), Reshape((1, 28, 28)))),
        discriminator=Network((Reshape((784,)), *_mlp((784, 512, 512, 11)))),
        batch_size=10,
        learning_rate=2e-4,
    )


def mlp_mnist_small() -> Model:
    """`mlp_mnist` with a quarter of its units: a hundred nodes train in minutes."""
    return Model(
        name="mlp-mnist-small",
        latent=64,
        image_shape=(1, 28, 28),
        classes=10,
        generator=Network((*_mlp((64, 128, 128, 784)), tanh(), Reshape((1, 28, 28)))),
        discriminator=Network((Reshape((784,)), *_mlp((784, 128, 128, 11)))),
        batch_size=16,
        learning_rate=1e-3,
    )


def _small_cnn(name: str, channels: int, side: int) -> Model:
    """`cnn_mnist_ch4` with a quarter of its filters and without its widest layers.

    Args:
        side: pixels in height and width of an image, a multiple of 4.
    """
    least = side // 4
    features = 64 * least**2
    generator = Network(
        (
            *(Linear(64, features), BatchNorm(features), relu(), Reshape((64, least, least))),
            *(Deconv(64, 32, 4, 2, 1), BatchNorm(32), relu()),
            *(Deconv(32, channels, 4, 2, 1), tanh()),
        )
    )
    discriminator = Network(
        (
            *(Conv(channels, 32, 4, 2, 1), leaky_relu()),
            *(Conv(32, 64, 4, 2, 1), leaky_relu(), Reshape((features,))),
            Linear(features, 11),
        )
    )
    return Model(
        name=name,
        latent=64,
        image_shape=(channels, side, side),
        classes=10,
        generator=generator,
        discriminator=discriminator,
        batch_size=32,
        learning_rate=1e-3,
    )


def cnn_mnist_small() -> Model:
    """Convolutions for short runs on MNIST."""
    return _small_cnn("cnn-mnist-small", 1, 28)


def cnn_cifar10_small() -> Model:
    """Convolutions for short runs on CIFAR-10."""
    return _small_cnn("cnn-cifar10-small", 3, 32)


def cnn_mnist_ch4() -> Model:
    """Thesis section 4.2.1, which names units and filters only.

    Our choices: kernels of 4x4 with stride 2, except the last convolution, which keeps the image's
    size (5x5, stride 1); batch norm in the generator only, after all but its last layer.
    """
    generator = Network(
        (
            *(Linear(128, 1024), BatchNorm(1024), relu()),
            *(Linear(1024, 6272), BatchNorm(6272), relu(), Reshape((128, 7, 7))),
            *(Deconv(128, 64, 4, 2, 1), BatchNorm(64), relu()),
            *(Deconv(64, 32, 4, 2, 1), BatchNorm(32), relu()),
            *(Conv(32, 1, 5, 1, 2), tanh()),
        )
    )
    discriminator = Network(
        (
            *(Conv(1, 64, 4, 2, 1), leaky_relu()),
            *(Conv(64, 128, 4, 2, 1), leaky_relu(), Reshape((6272,))),
            *(Linear(6272, 1024), leaky_relu(), Linear(1024, 1)),
        )
    )
    return Model(
        name="cnn-mnist-ch4",
        latent=128,
        image_shape=(1, 28, 28),
        classes=0,
        generator=generator,
        discriminator=discriminator,
        batch_size=64,
        learning_rate=2e-4,
    )


def _chapter5_discriminator(
    channels: int, side: int, outputs: int = 11, strides: tuple[int, ...] = (2, 1, 2, 1, 2, 1)
) -> Network:
    """Six 3x3 convolutions, mini-batch discrimination, and a fully connected layer.

    The thesis leaves strides and the size of the mini-batch discrimination open.
    """
    layers: list[Layer] = []
    for filters, stride in zip((16, 32, 64, 128, 256, 512), strides, strict=True):
        side = -(-side // stride)
        layers += [Conv(channels, filters, 3, stride, 1), leaky_relu()]
        channels = filters
    features = channels * side * side
    layers += [Reshape((features,)), MinibatchDiscrimination(features, 16, 8)]
    return Network((*layers, Linear(features + 16, outputs)))


def cnn_mnist() -> Model:
    """Thesis section 5.3.1: 6,272 units, then deconvolutions of 32 and 1 filters of 5x5.

    Our choices: strides of 2, batch norm between deconvolutions. The thesis counts 628,058
    parameters, fewer than the fully connected layer alone has with biases and 100 inputs.
    """
    generator = Network(
        (
            *(Linear(100, 6272), relu(), Reshape((128, 7, 7))),
            *(Deconv(128, 32, 5, 2, 2, 1), BatchNorm(32), relu()),
            *(Deconv(32, 1, 5, 2, 2, 1), tanh()),
        )
    )
    return Model(
        name="cnn-mnist",
        latent=100,
        image_shape=(1, 28, 28),
        classes=10,
        generator=generator,
        discriminator=_chapter5_discriminator(1, 28),
        batch_size=10,
        learning_rate=2e-4,
    )


def cnn_cifar10() -> Model:
    """Thesis section 5.3.1: 6,144 units, then deconvolutions of 192, 96 and 3 filters of 5x5.

    Our choices are those of `cnn_mnist`. The thesis counts 628,110 parameters, fewer than these
    filters have.
    """
    generator = Network(
        (
            *(Linear(100, 6144), relu(), Reshape((384, 4, 4))),
            *(Deconv(384, 192, 5, 2, 2, 1), BatchNorm(192), relu()),
            *(Deconv(192, 96, 5, 2, 2, 1), BatchNorm(96), relu()),
            *(Deconv(96, 3, 5, 2, 2, 1), tanh()),
        )
    )
    return Model(
        name="cnn-cifar10",
        latent=100,
        image_shape=(3, 32, 32),
        classes=10,
        generator=generator,
        discriminator=_chapter5_discriminator(3, 32),
        batch_size=10,
        learning_rate=2e-4,
    )


def cnn_celeba() -> Model:
    """Thesis section 5.3.2: 16,384 units, then deconvolutions of 128 and 3 filters of 5x5, for
    pictures of 128x128 pixels without labels.

    It is called a variant of `cnn_cifar10`, whose mini-batch discrimination is not repeated in its
    description and kept here. Our choices are those made there, but for the discriminator's
    strides: all 2 but the last, which leaves as many features as there. The batch and the
    generator's step size are those of the thesis for MD-GAN; its discriminators learn with 0.004,
    and both with betas of 0 and 0.9 (`train.learning_rate_d`, `train.beta1`, `train.beta2`).
    """
    generator = Network(
        (
            *(Linear(100, 16_384), relu(), Reshape((16, 32, 32))),
            *(Deconv(16, 128, 5, 2, 2, 1), BatchNorm(128), relu()),
            *(Deconv(128, 3, 5, 2, 2, 1), tanh()),
        )
    )
    return Model(
        name="cnn-celeba",
        latent=100,
        image_shape=(3, 128, 128),
        classes=0,
        generator=generator,
        discriminator=_chapter5_discriminator(3, 128, 1, (2, 2, 2, 2, 2, 1)),
        batch_size=40,
        learning_rate=1e-3,
    )


def _residual(name: str, channels: int, side: int, widths: tuple[int, ...]) -> Model:
    """Residual networks without normalisation, made for the `relativistic` loss.

    They keep no statistics of a node's images, which neighbors with other data would disturb.
    After Huang et al. 2024, with strided convolutions in the place of resampling. The finest stage
    has no block: it would cost as much as all others.

    Args:
        widths: filters of each stage, from the coarsest; each doubles the side.
    """

    def block(width: int) -> Residual:
        inner = width // 2
        return Residual((Conv(width, inner, 3, 1, 1), leaky_relu(), Conv(inner, width, 1)))

    least, latent = side >> len(widths), 64 if side <= 32 else 128
    features = widths[0] * least**2
    up: list[Layer] = [Linear(latent, features), leaky_relu(), Reshape((widths[0], least, least))]
    down: list[Layer] = [Reshape((features,)), Linear(features, 11)]
    for coarse, fine in itertools.pairwise(widths):
        up += [block(coarse), Deconv(coarse, fine, 4, 2, 1), leaky_relu()]
        down = [Conv(fine, coarse, 4, 2, 1), leaky_relu(), block(coarse), *down]
    return Model(
        name=name,
        latent=latent,
        image_shape=(channels, side, side),
        classes=10,
        generator=Network((*up, Deconv(widths[-1], channels, 4, 2, 1), tanh())),
        discriminator=Network((Conv(channels, widths[-1], 4, 2, 1), leaky_relu(), *down)),
        batch_size=32 if side <= 32 else 16,
        learning_rate=1e-3 if side <= 32 else 4e-4,
    )


def single(network: Network, inputs: Any, objective: Objective, **more: Any) -> Model:
    """A single network in the generator's place, beside two values that are never trained.

    So it is exchanged, scored and saved as a generator is. `image_shape` is that of its `inputs`,
    with any number of axes; a `learning_rate` of 0 stands for the optimiser's usual one.
    """
    return Model(
        latent=1,
        image_shape=inputs,
        classes=0,
        generator=network,
        discriminator=Network((Linear(1, 1),)),
        objective=objective,
        **{"batch_size": 10, "learning_rate": 0.0, **more},
    )


def _classifier(name: str, side: int, widths: tuple[int, ...], filters: int = 0) -> Model:
    """Thesis chapter 3: fully connected layers with ReLU, after two pooled convolutions if there
    are `filters`."""
    layers: list[Layer] = []
    for channels in (1, filters) if filters else ():
        layers += [Conv(channels, filters, 3, 1, 1), relu(), MaxPool()]
    layers.append(Reshape(widths[:1]))
    for inputs, outputs in itertools.pairwise(widths):
        layers += [Linear(inputs, outputs), relu()]
    objective = Objective(outputs=widths[-1:])
    return single(Network(tuple(layers[:-1])), (1, side, side), objective, name=name)


PROJECTED, PIXEL = "projected-", "pixel-"
"""How the names of site models begin, with and without a pretrained network."""

_SITE_MODEL: Final = re.compile(rf"({PROJECTED}|{PIXEL})([1-9][0-9]{{0,2}})(-gray)?")


MIXTURE: Final = "mixture-"
MIXTURE_SITES_MAX: Final = 32
_MIXTURE: Final = re.compile(rf"{MIXTURE}([1-9][0-9]{{0,2}})(-gray)?-x([1-9][0-9]?)")


def is_mixture(name: str | None) -> bool:
    """Whether a name is that of a mixture model: `mixture-SIDE[-gray]-xSITES`."""
    found = _MIXTURE.fullmatch(name or "")
    return found is not None and 4 <= int(found[1]) <= 256 and int(found[3]) <= MIXTURE_SITES_MAX


def _module_network(
    build: Callable[[], nn.Module], *identity: str
) -> "optional.module_network.ModuleNetwork":
    def made(seed: int) -> nn.Module:
        with torch.inference_mode(False), optional.module_state.seeded(seed):
            return build()

    traits = optional.module_layer.ModuleTraits(is_random=False, couples_samples=False)
    layer = optional.module_layer.ModuleLayer(made(0), "--model", traits)
    names = (*identity, *map(repr, layer.slots()))
    return optional.module_network.ModuleNetwork((layer,), names, made)


@cache
def _mixture_model(name: str, classes: int = 0) -> Model:
    """The default with differential privacy; `p2pgan.gan.mixture` describes it."""
    found, kind = _MIXTURE.fullmatch(name), optional.mixture.MixtureGenerator
    assert found is not None
    channels, side = 1 if found[2] else 3, int(found[1])
    generator = _module_network(partial(kind, channels, side, classes, int(found[3])), name)
    return Model(
        name=name,
        latent=kind.CHOOSERS + kind.NOISE + classes,
        image_shape=(channels, side, side),
        classes=classes,
        generator=generator,
        discriminator=_module_network(partial(nn.Linear, 1, 1), name),
        batch_size=2,
        learning_rate=1e-3,
        sites=generator.slots[-1].shape,
    )


def is_site_model(name: str | None) -> bool:
    """Whether a name is that of a site model, whose side may be any from 8 to 256 pixels."""
    found = _SITE_MODEL.fullmatch(name or "")
    return found is not None and 8 <= int(found[2]) <= 256


def fitting_site_model(shapes: Collection[tuple[int, ...]], side: int | None = None) -> str:
    """The site model that loses no color of images `(C, H, W)`, and no pixel up to 128."""
    side = side or min(128, max(min(shape[1:]) for shape in shapes))
    return f"{PROJECTED}{side}{'' if any(shape[0] >= 3 for shape in shapes) else '-gray'}"


@cache
def _site_model(name: str, classes: int = 0) -> Model:
    """The default for a user's own images; `p2pgan.gan.sites` describes it."""
    found = _SITE_MODEL.fullmatch(name)
    assert found is not None
    channels, side, is_projected = 1 if found[3] else 3, int(found[2]), found[1] == PROJECTED

    generator = _module_network(partial(new_generator, channels, side, classes), name)
    heads = partial(SiteDiscriminator, channels, views_of(side), is_projected=is_projected)
    return Model(
        name=name,
        latent=SiteGenerator.CHOOSERS + SiteGenerator.NOISE + classes,
        image_shape=(channels, side, side),
        classes=classes,
        generator=generator,
        # With the digest of the pretrained weights in it, sites compare that in their handshake.
        discriminator=_module_network(heads, name, resnet.WEIGHTS.sha256 if is_projected else ""),
        batch_size=12,
        learning_rate=1e-3,
        sites=generator.slots[-1].shape,
    )


CLASSIFIERS: Final = {
    "classifier-digits": (8, (64, 64, 32, 10), 0),
    "classifier-mnist": (28, (784, 128, 64, 10), 0),
    "classifier-mnist-cnn": (28, (1568, 128, 10), 32),
}
"""Side, widths and filters."""

RESIDUAL: Final = {
    "res-28-gray": (1, 28, (64, 32)),
    "res-32-gray": (1, 32, (128, 64, 32)),
    "res-32": (3, 32, (128, 64, 32)),
    "res-64-gray": (1, 64, (192, 128, 64, 32)),
    "res-64": (3, 64, (192, 128, 64, 32)),
    "res-128-gray": (1, 128, (256, 192, 128, 64, 32)),
    "res-128": (3, 128, (256, 192, 128, 64, 32)),
}
"""Channels, side and widths, from small to large."""

MODELS: dict[str, Callable[[], Model]] = {
    "mlp-digits": mlp_digits,
    "mlp-mnist": mlp_mnist,
    "mlp-mnist-small": mlp_mnist_small,
    "cnn-mnist-small": cnn_mnist_small,
    "cnn-mnist-ch4": cnn_mnist_ch4,
    "cnn-mnist": cnn_mnist,
    "cnn-cifar10": cnn_cifar10,
    "cnn-cifar10-small": cnn_cifar10_small,
    "cnn-celeba": cnn_celeba,
    **{name: partial(_residual, name, *sizes) for name, sizes in RESIDUAL.items()},
}

BUILT_IN: Final = (
    *MODELS,
    *(f"{kind}{size}" for kind in (PROJECTED, PIXEL) for size in ("64-gray", "64", "128")),
    *CLASSIFIERS,
)
"""The names of all GANs and single networks; of the site models, some examples."""

OWN_MODELS = Registry[Model]("the networks", "--model FILE.py:FUNCTION")

USUAL_MODEL = {
    "digits": "mlp-digits",
    "mnist": "mlp-mnist",
    "cifar10": "cnn-cifar10",
    "folder": "cnn-celeba",
    "sites": "cnn-celeba",
    "own": "cnn-celeba",
}
"""The model of a data set when none is named."""


def fitting_model(shapes: Collection[tuple[int, ...]]) -> str:
    """The smallest model that loses neither colors nor pixels of images `(C, H, W)`; else the
    largest that keeps their colors."""
    is_color = any(channels >= 3 for channels, _, _ in shapes)
    side = min(128, max((min(height, width) for _, height, width in shapes), default=128))
    sizes = {"mlp-digits": (1, 8), **{name: size[:2] for name, size in RESIDUAL.items()}}
    return next(name for name, (c, s) in sizes.items() if (c == 3) == is_color and s >= side)


def model(name: str) -> Model:
    """The model of that name: built in, or brought by the user of this process.

    Raises:
        ConfigError: if there is none, with the nearest match.
    """
    if is_own(name):
        return OWN_MODELS[name]
    if name in CLASSIFIERS:
        return _classifier(name, *CLASSIFIERS[name])
    if is_site_model(name):
        return _site_model(name)
    if is_mixture(name):
        return _mixture_model(name)
    if name not in MODELS:
        raise unknown_name(ConfigError, "a model", name, BUILT_IN, "--model")
    return MODELS[name]()


def as_stored(name: str, stored: str | None) -> str:
    """Returns the reading of a user's networks that a stored run has, or else their usual name."""
    others = OWN_MODELS[name].others if name in OWN_MODELS and stored else ()
    for other in others if identity(name) != identity(stored or "") else ():
        with suppress(ConfigError):
            if identity(found := other()) == identity(stored or ""):
                return found
    return name


def is_single(name: str | None) -> bool:
    """Whether a name is that of a single network which this process knows."""
    is_known = name is not None and (name in CLASSIFIERS or name in OWN_MODELS)
    return is_known and model(name or "").objective is not None


def task_of(name: str | None) -> Literal["gan", "sites", "mixture", "single", "own", "autograd"]:
    """Returns the kind of training step that a model takes."""
    if is_mixture(name):
        return "mixture"
    if name and name in OWN_MODELS and (step := OWN_MODELS[name].step):
        return step
    return "single" if is_single(name) else "sites" if is_site_model(name) else "gan"

"""Defines the built-in models by name, each with its default training settings.

Parameter counts that we can reproduce are tested; where a description leaves something open
(strides, paddings, batch norm), the docstring says what we chose.
"""

import itertools
from collections.abc import Callable, Collection
from contextlib import suppress
from functools import partial
from typing import Any, Final, Literal

from p2pgan import image_product
from p2pgan.config.model_kind import SIGNED, ModelKind, family_of, model_kind, pattern_of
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
    UnitRange,
    leaky_relu,
    relu,
    tanh,
)
from p2pgan.gan.losses import Objective
from p2pgan.gan.model import NO_DISCRIMINATOR, OWN_MODELS, Model, Network
from p2pgan.user_code import identity, is_own


def _mlp(widths: tuple[int, ...]) -> list[Layer]:
    """Returns fully connected layers with leaky ReLU between them."""
    layers: list[Layer] = []
    for inputs, outputs in itertools.pairwise(widths):
        layers += [Linear(inputs, outputs), leaky_relu()]
    return layers[:-1]


def mlp_digits() -> Model:
    """Builds the default MLP GAN for the 8x8 `digits` data set."""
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
    """Builds the fully connected MNIST GAN from section 5.3.1 of the thesis.

    The generator has 716,560 parameters, and the discriminator 670,219.
    """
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
    """Builds `mlp_mnist` with a quarter of its units, so a hundred nodes train in minutes."""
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
    """Builds a small DCGAN-style model, with two convolutions in each network.

    Images have `channels` channels and `side` x `side` pixels, where `side` is a multiple of 4.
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
    """Builds a small convolutional GAN for short runs on MNIST."""
    return _small_cnn("cnn-mnist-small", 1, 28)


def cnn_cifar10_small() -> Model:
    """Builds a small convolutional GAN for short runs on CIFAR-10."""
    return _small_cnn("cnn-cifar10-small", 3, 32)


def cnn_mnist_ch4() -> Model:
    """Builds the convolutional MNIST GAN from chapter 4 of the thesis (section 4.2.1).

    The thesis gives only the layer widths. We chose 4x4 kernels with stride 2, except in the
    generator's last convolution (5x5, stride 1). Only the generator has batch norm, after all but
    its last layer.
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
    """Builds the CNN discriminator from chapter 5 of the thesis.

    It has six 3x3 convolutions, mini-batch discrimination, and a fully connected layer.

    The thesis does not give the strides or the size of the mini-batch discrimination, so we chose
    them.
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
    """Builds the convolutional MNIST GAN from section 5.3.1 of the thesis.

    The generator has a dense layer of 6,272 units, then 5x5 transposed convolutions with 32 and 1
    filters. We chose strides of 2, and batch norm between them. The thesis reports 628,058
    parameters, which we cannot reproduce: the dense layer alone has more.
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
    """Builds the convolutional CIFAR-10 GAN from section 5.3.1 of the thesis.

    The generator has a dense layer of 6,144 units, then 5x5 transposed convolutions with 192, 96
    and 3 filters. We chose strides of 2, and batch norm between them. The thesis reports 628,110
    parameters, which we cannot reproduce: the convolutions alone have more.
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
    """Builds the GAN for unlabeled 128x128 images (CelebA) from section 5.3.2 of the thesis.

    The generator has a dense layer of 16,384 units, then 5x5 transposed convolutions with 128 and 3
    filters. The discriminator is that of `cnn_cifar10`, with stride 2 in all convolutions but the
    last, so that it ends with the same number of features.

    The batch size and learning rate are those of the thesis's MD-GAN generator. To match the thesis
    fully, also set `train.learning_rate_d=0.004`, `train.beta1=0` and `train.beta2=0.9`.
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
    """Builds a residual GAN without normalization layers, designed for the `relativistic` loss.

    Batch norm is avoided because its statistics would be averaged between nodes with different
    data. The design follows Huang et al. 2024, with strided convolutions instead of resampling. The
    highest resolution has no residual block, which would cost as much as all the others.

    Args:
        widths: the channels of each stage, lowest resolution first. Each doubles the resolution.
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
    """Wraps one non-GAN network, such as a classifier, as a `Model`.

    The network is stored as the generator, next to a dummy discriminator, so that it is exchanged,
    scored and saved like a generator. `inputs` is the shape of one example, and `more` holds
    further fields of `Model`. A `learning_rate` of 0 selects the optimizer's default.
    """
    return Model(
        latent=1,
        image_shape=inputs,
        classes=0,
        generator=network,
        discriminator=NO_DISCRIMINATOR,
        objective=objective,
        **{"batch_size": 10, "learning_rate": 0.0, **more},
    )


def _classifier(name: str, side: int, widths: tuple[int, ...], filters: int = 0) -> Model:
    """Builds an MLP classifier with layers of these `widths`, for gray `side` x `side` images.

    If `filters` is not 0, two convolutions with max pooling come first (thesis, chapter 3).

    The first layer maps pixels to [0, 1], so that a black background has no gradient. At -1 it
    would weigh as much as the ink, and fill the largest values that a sparse update keeps.
    """
    layers: list[Layer] = [] if name.endswith(SIGNED) else [UnitRange()]
    if filters:
        for channels in (1, filters):
            layers += [Conv(channels, filters, 3, 1, 1), relu(), MaxPool()]
    layers.append(Reshape(widths[:1]))
    for inputs, outputs in itertools.pairwise(widths):
        layers += [Linear(inputs, outputs), relu()]
    objective = Objective(outputs=widths[-1:])
    return single(Network(tuple(layers[:-1])), (1, side, side), objective, name=name)


def fitting_site_model(shapes: Collection[tuple[int, ...]], side: int | None = None) -> str:
    """Returns the name of the `joint-` model that suits images of these `(C, H, W)` shapes.

    It is gray unless an image has color. Its resolution is `side` if given, and otherwise the
    shorter side of the largest image, up to 128.
    """
    side = side or min(128, max(min(shape[1:]) for shape in shapes))
    return ModelKind("joint", side, is_gray=all(shape[0] < 3 for shape in shapes)).name


def _named(kind: ModelKind) -> Model:
    """Builds the model of a family with a pattern of names. Most runs load none of these."""
    if kind.is_read_only:
        from p2pgan.stored.generators import AveragedFamily, PartsFamily

        return (PartsFamily if kind.slots else AveragedFamily).named(kind, 0)
    if kind.is_fitted:
        return image_product.MixtureFamily.named(kind, 0)
    return image_product.JointFamily.named(kind, 0)


CLASSIFIERS: Final = {
    "classifier-digits": (8, (64, 64, 32, 10), 0),
    "classifier-mnist": (28, (784, 128, 64, 10), 0),
    "classifier-mnist-cnn": (28, (1568, 128, 10), 32),
}
"""The image side, layer widths and number of filters of each classifier."""

RESIDUAL: Final = {
    "res-28-gray": (1, 28, (64, 32)),
    "res-32-gray": (1, 32, (128, 64, 32)),
    "res-32": (3, 32, (128, 64, 32)),
    "res-64-gray": (1, 64, (192, 128, 64, 32)),
    "res-64": (3, 64, (192, 128, 64, 32)),
    "res-128-gray": (1, 128, (256, 192, 128, 64, 32)),
    "res-128": (3, 128, (256, 192, 128, 64, 32)),
}
"""The channels, image side and stage widths of each residual model, from small to large."""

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
    "joint-64-gray",
    "joint-64",
    *CLASSIFIERS,
)
"""The names of all built-in GANs and single networks, with some example site models."""


USUAL_MODEL = {
    "digits": "mlp-digits",
    "mnist": "mlp-mnist",
    "cifar10": "cnn-cifar10",
    "folder": "cnn-celeba",
    "sites": "cnn-celeba",
    "own": "cnn-celeba",
}
"""The default model of each data set."""


def fitting_model(shapes: Collection[tuple[int, ...]]) -> str:
    """Returns the name of the smallest built-in model that suits images of these shapes.

    Shapes are `(C, H, W)`. The model has color if any image has, and at least the resolution of the
    largest image's shorter side, up to 128 pixels.
    """
    is_color = any(channels >= 3 for channels, _, _ in shapes)
    side = min(128, max((min(height, width) for _, height, width in shapes), default=128))
    sizes = {"mlp-digits": (1, 8), **{name: size[:2] for name, size in RESIDUAL.items()}}
    return next(name for name, (c, s) in sizes.items() if (c == 3) == is_color and s >= side)


def model(name: str) -> Model:
    """Returns the built-in or registered user model with this name.

    Raises:
        ConfigError: if the name is unknown. The hint suggests the nearest match.
    """
    if is_own(name):
        return OWN_MODELS[name]
    if sizes := CLASSIFIERS.get(name.removesuffix(SIGNED)):
        return _classifier(name, *sizes)
    if (kind := model_kind(name)).side:
        return _named(kind)
    if (family := family_of(name)) is not None:
        pattern, limits = pattern_of(family)
        expected = f"a model `{pattern}`"
        raise ConfigError(expected=expected, got=f"`{name}`", at="--model", hint=limits)
    if name not in MODELS:
        raise unknown_name(ConfigError, "a model", name, BUILT_IN, "--model")
    return MODELS[name]()


def as_stored(name: str, stored: str | None) -> str:
    """Returns the model name to use for a user's model `name` when reopening a saved run.

    The same user code can be converted to a model in several ways, such as with or without its
    frozen weights. This picks the variant that matches `stored`, the model name in the saved run,
    or returns `name` if none does.
    """
    if name not in OWN_MODELS or not stored or identity(name) == identity(stored):
        return name
    for other in OWN_MODELS[name].others:
        with suppress(ConfigError):
            if identity(candidate := other()) == identity(stored):
                return candidate
    return name


def is_single(name: str | None) -> bool:
    """Returns whether `name` is a known non-GAN model, such as a classifier."""
    if name is None:
        return False
    if name in OWN_MODELS:
        return OWN_MODELS[name].objective is not None
    return name.removesuffix(SIGNED) in CLASSIFIERS


def task_of(name: str | None) -> Literal["gan", "sites", "mixture", "single", "own", "autograd"]:
    """Returns which training procedure the model with this name uses.

    `gan` is the standard GAN step, `sites` that of the site models, and
    `mixture` a fit to noisy statistics. `single` trains one non-GAN network, `own` calls a user's
    `Task.step`, and `autograd` trains a user's GAN whose discriminator takes labels or returns
    several logits.
    """
    if (kind := model_kind(name)).side:
        return "mixture" if kind.is_fitted else "sites"
    if name and name in OWN_MODELS and (step := OWN_MODELS[name].step):
        return step
    return "single" if is_single(name) else "gan"

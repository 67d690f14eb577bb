"""Loads scorers: the networks, usually small stand-ins for Inception, that FID and MS are based on.

A scorer returns class probabilities (for MS) and the activations of its last hidden layer (for
FID). The small classifiers' weights ship with the package, and are trained by
`tools/train_scorer.py`. A JSON card next to each file records its training data, accuracy and
SHA-256.

Shape letters: B batch, C channels, H height, W width, F features.
"""

import hashlib
from copy import deepcopy
from dataclasses import dataclass
from functools import cache
from http.client import HTTPException
from importlib.resources import files
from importlib.resources.abc import Traversable

import msgspec
import torch
from safetensors import SafetensorError
from safetensors.torch import load as load_tensors
from torch import Tensor, nn
from torch.nn.utils.fusion import fuse_conv_bn_eval

from p2pgan.config.scorers import (
    DINO,
    EFFICIENTNET,
    INCEPTION,
    RANDOM,
    RESNET,
    SCORERS,
    WITHOUT_CLASSES,
)
from p2pgan.errors import CheckpointError, ConfigError, unknown_name
from p2pgan.gan.hardware import products_in
from p2pgan.gan.scoring import dino, efficientnet, resnet
from p2pgan.gan.scoring.hub import fetched
from p2pgan.gan.scoring.random_features import RANDOM_FEATURES, RandomFeatures
from p2pgan.gan.scoring.resnet import INSTEAD
from p2pgan.seeds import EVERYONE, stream

POOL = 0
"""The marker in `Architecture.layers` for a 2 x 2 max pooling instead of a convolution."""

_UNTRAINED_BUFFER = "num_batches_tracked"
"""Batch norm's counter; inference does not look at it, so it is not stored."""


@dataclass(frozen=True)
class Architecture:
    """A plain convolutional classifier."""

    image_shape: tuple[int, int, int]
    """The input shape `(C, H, W)`."""
    layers: tuple[int, ...]
    """Channels of each 3 x 3 convolution (with batch norm and ReLU), or `POOL`."""
    features: int
    """F, width of the last hidden layer: few, so that 500 samples determine their covariance."""
    classes: int = 10


ARCHITECTURES = {
    "digits": Architecture((1, 8, 8), (32, 32, POOL, 64), features=32),
    "mnist": Architecture((1, 28, 28), (16, 16, POOL, 32, 32, POOL, 64, POOL), features=64),
    "cifar10": Architecture((3, 32, 32), (32, POOL, 64, 64, POOL, 128, POOL), features=64),
}
"""The architectures of the packaged scorers, by the data set that each is trained on."""


class Classifier(nn.Module):
    """A small CNN classifier, whose last hidden layer provides the features for FID.

    Args:
        architecture: the sizes of the layers.
        dropout: probability that a hidden unit is silenced while training.
    """

    def __init__(self, architecture: Architecture, dropout: float = 0.0) -> None:
        super().__init__()
        channels, height, width = architecture.image_shape
        blocks: list[nn.Module] = []
        for layer in architecture.layers:
            if layer == POOL:
                blocks.append(nn.MaxPool2d(2))
                height, width = height // 2, width // 2
            else:
                convolution = nn.Conv2d(channels, layer, 3, padding=1, bias=False)
                blocks += [convolution, nn.BatchNorm2d(layer), nn.ReLU()]
                channels = layer
        self.convolutions = nn.Sequential(*blocks)
        self.hidden = nn.Linear(channels * height * width, architecture.features)
        self.dropout = nn.Dropout(dropout)
        self.output = nn.Linear(architecture.features, architecture.classes)

    def forward(self, images_BCHW: Tensor) -> tuple[Tensor, Tensor]:
        """Returns logits `[B, classes]` and features `[B, F]` (after ReLU)."""
        maps = self.convolutions(images_BCHW).flatten(1)
        features_BF = torch.relu(self.hidden(maps))
        return self.output(self.dropout(features_BF)), features_BF


class Card(msgspec.Struct, frozen=True, kw_only=True):
    """The metadata of a classifier used for scoring, stored as a JSON file next to its weights."""

    dataset: str
    """The data set that it was trained on."""
    test_accuracy: float
    """The accuracy on test images, which were used neither for training nor for selection."""
    test_images: int
    train_images: int
    seed: int
    epochs: int
    parameters: int
    """Number of trained values."""
    sha256: str
    """The hash of the weights file."""
    torch: str
    """The PyTorch version that trained the scorer."""


@dataclass(frozen=True, eq=False)
class Scorer:
    """The network whose features and class probabilities are used to score generated images."""

    name: str
    network: nn.Module
    """The module that maps images `[B, C, H, W]` in [-1, 1] to logits and features `[B, F]`."""
    device: torch.device
    classes: int
    features: int
    """F, the number of features."""
    image_shape: tuple[int, int, int] | None
    """The required image shape `(C, H, W)`, or `None` if any shape works."""
    test_accuracy: float | None
    """The accuracy from the scorer's card, or `None` if it is unknown."""

    @torch.inference_mode()
    def __call__(self, images_BCHW: Tensor) -> tuple[Tensor, Tensor]:
        """Returns class probabilities `[B, classes]` and features `[B, F]`, on the scorer's device.

        It computes in full float32 on a GPU, even if training uses TF32.

        Raises:
            ConfigError: for images of another shape than it was trained on.
        """
        self._check_shape(images_BCHW)
        with products_in("float32"):
            logits_BC, features_BF = self.network(images_BCHW.to(self.device))
        return torch.softmax(logits_BC, dim=1), features_BF

    def _check_shape(self, images_BCHW: Tensor) -> None:
        shape = tuple(images_BCHW.shape[1:])
        if self.image_shape is not None and shape != self.image_shape:
            raise ConfigError(
                expected=f"images of shape {self.image_shape}",
                got=f"shape {shape}",
                at=f"the scorer `{self.name}`",
                hint="set `score.scorer` to one that accepts any shape, such as `efficientnet`",
            )


def load_scorer(
    name: str, device: str | torch.device = "cpu", *, folder: Traversable | None = None
) -> Scorer:
    """Loads the network that computes features for FID and other scores, and verifies its weights.

    Args:
        name: `digits`, `mnist` or `cifar10` for a packaged classifier, `random` for an untrained
            network, or `efficientnet`, `dinov2`, `resnet18` or `inception`, which are downloaded
            on first use.
        device: where it computes.
        folder: the folder with the weights and their JSON metadata; by default the package's own.
    Raises:
        ConfigError: if the name is unknown, or a needed package or weights file is unavailable.
        CheckpointError: if the weights or their metadata are missing, damaged or do not match.
    """
    if name == INCEPTION:
        return _inception(torch.device(device))
    if name in WITHOUT_CLASSES:
        rng = stream(0, EVERYONE, "scorer")
        if name == RANDOM:
            return _without_classes(name, RandomFeatures(rng), RANDOM_FEATURES, device)
        if name == EFFICIENTNET:
            usual = efficientnet.EfficientNetFeatures(fetched(efficientnet.WEIGHTS, name), rng)
            return _without_classes(name, usual, efficientnet.FEATURES, device)
        if name == DINO:
            network = dino.DinoFeatures(fetched(dino.WEIGHTS, DINO), rng)
            return _without_classes(name, network, dino.FEATURES, device)
        weights = resnet.read_weights(fetched(resnet.WEIGHTS, RESNET))
        features = resnet.ResNetFeatures(weights, rng)
        return _without_classes(name, features, resnet.FEATURES, device)
    if name not in ARCHITECTURES:
        raise unknown_name(ConfigError, "a known scorer", name, SCORERS, "score.scorer")
    if folder is None:
        return deepcopy(_packaged(name, torch.device(device)))
    return _trained(name, torch.device(device), folder)


@cache
def _packaged(name: str, device: torch.device) -> Scorer:
    """Loads a packaged scorer once. `load_scorer` returns copies, because modules are mutable."""
    return _trained(name, device, files("p2pgan.gan") / "scorers")


def _trained(name: str, device: torch.device, place: Traversable) -> Scorer:
    architecture = ARCHITECTURES[name]
    card = read_card(place / f"{name}.json")
    network = Classifier(architecture)
    _fill(network, place / f"{name}.safetensors", card)
    return Scorer(
        name=name,
        network=_fast(network).to(device),
        device=device,
        classes=architecture.classes,
        features=architecture.features,
        image_shape=architecture.image_shape,
        test_accuracy=card.test_accuracy,
    )


def read_card(path: Traversable) -> Card:
    """Reads the JSON metadata file that accompanies a scoring classifier's weights.

    Raises:
        CheckpointError: if it cannot be read or lacks a field.
    """
    try:
        return msgspec.json.decode(path.read_bytes(), type=Card)
    except OSError as error:
        raise _damaged(path, f"its metadata is unreadable ({error.strerror or error})") from None
    except msgspec.MsgspecError as error:
        raise _damaged(path, f"its metadata is invalid (`{error}`)") from None


def stored_state(network: nn.Module) -> dict[str, Tensor]:
    """Returns the tensors that a weights file holds: parameters and batch-norm statistics."""
    return {
        name: tensor
        for name, tensor in network.state_dict().items()
        if not name.endswith(_UNTRAINED_BUFFER)
    }


class _Halving(nn.Module):
    """Computes the same as `nn.MaxPool2d(2)`, but faster, since it does not note the places."""

    def forward(self, maps: Tensor) -> Tensor:
        maps = torch.maximum(maps[:, :, :-1:2], maps[:, :, 1::2])
        return torch.maximum(maps[..., :-1:2], maps[..., 1::2])


def _fast(network: Classifier) -> Classifier:
    """Optimizes a classifier in place for inference, which makes it three times as fast on a CPU.

    It folds batch norm into the preceding convolution, uses the channels-last layout, and applies
    ReLU in place. Results differ only by rounding.
    """
    network.eval().requires_grad_(False)
    folded: list[nn.Module] = []
    for layer in network.convolutions:
        if isinstance(layer, nn.BatchNorm2d):
            convolution = folded.pop()
            assert isinstance(convolution, nn.Conv2d)
            layer = fuse_conv_bn_eval(convolution, layer)
        elif isinstance(layer, nn.MaxPool2d):
            layer = _Halving()
        folded.append(nn.ReLU(inplace=True) if isinstance(layer, nn.ReLU) else layer)
    network.convolutions = nn.Sequential(*folded).requires_grad_(False)
    return network.to(memory_format=torch.channels_last)


def _fill(network: nn.Module, path: Traversable, card: Card) -> None:
    """Verifies the stored weights (float16 or float32) and copies them into a network."""
    try:
        raw = path.read_bytes()
        sha256 = hashlib.sha256(raw).hexdigest()
        if sha256 != card.sha256:
            hashes = f"`{sha256[:12]}…` instead of `{card.sha256[:12]}…`"
            raise _damaged(path, f"its weights file has the SHA-256 {hashes}")
        stored = load_tensors(raw)
    except OSError as error:
        raise _damaged(path, f"its weights are unreadable ({error.strerror or error})") from None
    except SafetensorError as error:
        raise _damaged(path, f"its weights are not a safetensors file (`{error}`)") from None
    wanted = stored_state(network)
    shapes = {name: tuple(tensor.shape) for name, tensor in wanted.items()}
    stored_shapes = {name: tuple(tensor.shape) for name, tensor in stored.items()}
    if stored_shapes != shapes:
        names = sorted(shapes.keys() ^ stored_shapes.keys()) or sorted(
            name for name in shapes if shapes[name] != stored_shapes[name]
        )
        raise _damaged(path, f"the tensor `{names[0]}` is missing, extra or of the wrong shape")
    with torch.no_grad():
        for name, tensor in wanted.items():
            tensor.copy_(stored[name])


def _damaged(path: Traversable, reason: str) -> CheckpointError:
    message = f"cannot load the classifier that scores images: {reason}"
    return CheckpointError(message=message, at=str(path), hint="reinstall p2pgan to restore it")


class _Inception(nn.Module):
    """Wraps the Inception network used for published FID values, with their preprocessing.

    It converts images in [-1, 1] to uint8 RGB, which the network then resizes to 299 x 299.
    """

    def __init__(self, extractor: nn.Module) -> None:
        super().__init__()
        self.extractor = extractor

    def forward(self, images_BCHW: Tensor) -> tuple[Tensor, Tensor]:
        bytes_BCHW = ((images_BCHW + 1.0) * 127.5).round().clamp(0, 255).to(torch.uint8)
        if bytes_BCHW.shape[1] == 1:
            bytes_BCHW = bytes_BCHW.expand(-1, 3, -1, -1)
        features_BF, logits_BC = self.extractor(bytes_BCHW)
        return logits_BC, features_BF


def _without_classes(
    name: str, network: nn.Module, features: int, device: str | torch.device
) -> Scorer:
    network = network.eval().requires_grad_(False).to(device)
    return Scorer(
        name=name,
        network=network,
        device=torch.device(device),
        classes=1,
        features=features,
        image_shape=None,
        test_accuracy=None,
    )


def _inception(device: torch.device) -> Scorer:
    try:
        from torch_fidelity.feature_extractor_inceptionv3 import FeatureExtractorInceptionV3
    except ImportError as error:
        raise _unusable(
            f"the scorer `inception` needs the module `{error.name}`, which is not installed",
            "run `pip install 'p2pgan[inception]'`, or use the data set's own scorer",
        ) from None
    except RuntimeError as error:  # torchvision refuses another torch than its own
        raise _unusable(
            f"the scorer `inception` needs a torchvision that matches this torch: `{error}`",
            f"install both from the same index, {INSTEAD}",
        ) from None
    try:
        extractor = FeatureExtractorInceptionV3("inception-v3-compat", ["2048", "logits_unbiased"])
    except (OSError, HTTPException, RuntimeError) as error:  # RuntimeError: a corrupt file
        raise _unusable(
            f"cannot download or read the weights of `inception`: `{error}`",
            f"run once with internet access and copy that machine's torch cache here, {INSTEAD}",
        ) from None
    network = _Inception(extractor).eval().requires_grad_(False).to(device)
    return Scorer(
        name=INCEPTION,
        network=network,
        device=device,
        classes=1008,
        features=2048,
        image_shape=None,
        test_accuracy=None,
    )


def _unusable(message: str, hint: str) -> ConfigError:
    return ConfigError(message=message, at="score.scorer", hint=hint)

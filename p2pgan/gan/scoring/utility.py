"""Measures the utility of images by training a classifier on them.

Network, steps and rates are the same for all training sets, so that two accuracies differ by the
images alone. Nothing is chosen by the test images.

Source: the classification accuracy score of Ravuri and Vinyals 2019; deviation: a small network.

Shape letters: K images to learn from, M test images, B batch, C H W image.
"""

import math
from dataclasses import dataclass
from typing import Final

import numpy as np
import numpy.typing as npt
import torch
from torch import Tensor, nn
from torch.nn import functional

from p2pgan.gan.latents import PIXELS_AT_ONCE
from p2pgan.gan.optimizers import Adam
from p2pgan.pixels import ImagesU8, to_float

Labels = npt.NDArray[np.int64]

BATCH: Final = 64
PASSES: Final = 20
"""The number of epochs, limited by `STEPS_MIN` and `STEPS_MAX`."""
STEPS_MIN: Final = 100
STEPS_MAX: Final = 1500
RATE: Final = 4e-3
"""Adam's first learning rate; it falls linearly to 0."""

CHANNELS_MIN: Final = 16
CHANNELS_MAX: Final = 64
SIDE_MIN: Final = 4
"""Convolutions halve an image until both sides are at most this long."""
HIDDEN: Final = 128


@dataclass(frozen=True, kw_only=True)
class Accuracy:
    """A classifier's accuracy on test images."""

    accuracy: float
    """The fraction of test images that are classified correctly."""
    balanced: float
    """The mean of `by_class` over the classes that have test images, so rare ones count equally."""
    by_class: tuple[float, ...]
    """The accuracy within each class, by label; NaN for a class without test images."""

    @classmethod
    def of(cls, guesses_M: Labels, labels_M: Labels, classes: int) -> Accuracy:
        is_right_M = guesses_M == labels_M
        counts = np.bincount(labels_M, minlength=classes)
        shares = np.bincount(labels_M, is_right_M, classes) / np.where(counts, counts, np.nan)
        return cls(
            accuracy=float(is_right_M.mean()),
            balanced=float(np.nanmean(shares)),
            by_class=tuple(shares.tolist()),
        )


def trained_classifier(
    images_KCHW: ImagesU8,
    labels_K: Labels,
    classes: int,
    rng: np.random.Generator,
    device: torch.device,
) -> nn.Module:
    """Trains a new classifier on these images. `rng` draws its initial weights and batches."""
    count = len(labels_K)
    steps = min(max(PASSES * count // BATCH, STEPS_MIN), STEPS_MAX)
    with torch.inference_mode(mode=False), torch.enable_grad():
        network = _network(images_KCHW.shape[1:], classes, rng).to(device)
        weights: list[Tensor] = [*network.parameters()]
        moments = [*map(torch.zeros_like, weights)], [*map(torch.zeros_like, weights)]
        passes = [rng.permutation(count) for _ in range(math.ceil(steps * BATCH / count))]
        batches = np.concatenate(passes)[: steps * BATCH].reshape(steps, BATCH)
        for step, chosen_B in enumerate(batches):
            logits = network(_input(images_KCHW[chosen_B], device))
            labels_B = torch.from_numpy(labels_K[chosen_B]).to(device)
            loss = functional.cross_entropy(logits, labels_B, label_smoothing=0.1)
            gradients = [one.contiguous() for one in torch.autograd.grad(loss, weights)]
            # `torch.optim` takes seconds to import its compiler, and a fifth of each small step.
            adam = Adam(RATE * (1 - step / steps), beta1=0.9, beta2=0.999)
            with torch.no_grad():
                adam.step(weights, gradients, moments, [torch.tensor(step + 1.0, device=device)])
    return network


@torch.no_grad()
def guesses(network: nn.Module, images_MCHW: ImagesU8, device: torch.device) -> Labels:
    """Returns the predicted class of each image."""
    at_once = max(1, PIXELS_AT_ONCE // images_MCHW[0].size)
    parts = np.split(images_MCHW, range(at_once, len(images_MCHW), at_once))
    return np.concatenate([network(_input(part, device)).argmax(1).cpu().numpy() for part in parts])


def _input(images_BCHW: ImagesU8, device: torch.device) -> Tensor:
    return torch.from_numpy(to_float(images_BCHW)).to(device, memory_format=torch.channels_last)


def _network(shape: tuple[int, ...], classes: int, rng: np.random.Generator) -> nn.Module:
    """Builds a CNN with stride-2 convolutions and one hidden layer.

    It has no batch norm, because the statistics of generated images would not fit real ones.
    """
    channels, height, width = shape
    layers: list[nn.Module] = []
    with torch.device("meta"):  # nothing is drawn from PyTorch's global generator
        while max(height, width) > SIDE_MIN:
            wider, kernel = (min(2 * channels, CHANNELS_MAX), 3) if layers else (CHANNELS_MIN, 5)
            layers += [nn.Conv2d(channels, wider, kernel, 2, kernel // 2), nn.ReLU()]
            channels, height, width = wider, (height + 1) // 2, (width + 1) // 2
        hidden = nn.Linear(channels * height * width, HIDDEN)
        layers += [nn.Flatten(), hidden, nn.ReLU(), nn.Linear(HIDDEN, classes)]
    network = nn.Sequential(*layers)
    weights = {name: _initial(each.shape, rng) for name, each in network.named_parameters()}
    network.load_state_dict(weights, assign=True)
    return network


def _initial(shape: tuple[int, ...], rng: np.random.Generator) -> Tensor:
    """Returns LeCun-initialized weights, or zeros for a bias."""
    deviation = math.prod(shape[1:]) ** -0.5 if len(shape) > 1 else 0.0
    return torch.from_numpy(rng.standard_normal(shape, np.float32)) * deviation

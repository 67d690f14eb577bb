"""Features of an untrained network, for data without a scorer of its own.

Random filters respond to colors, contrasts, textures and their positions, but not to content. On
500 images of CIFAR-10 their FID is 7 for real images, 8 for real images with a little noise
(0.1), 20 for blurred ones, 29 for one class alone, 41 for 50 repeated images, and 239 for noise.
The CIFAR-10 scorer gives 6 to 13, 67, 90, 210, 57 and 543. So random features rank large
differences correctly, but are nearly blind to noise and to lost classes.

Shape letters: B batch, C channels, H height, W width, F features.
"""

import numpy as np
import torch
from torch import Tensor, nn
from torch.nn import functional

CHANNELS = 3
"""The number of input channels. Gray images are expanded to three."""

WIDTHS = (16, 32, 16)
"""Filters of each convolution, 3x3 with stride 2."""

GRID = 2
"""The last maps are averaged over the cells of a 2x2 grid, so that it matters where things are."""

RANDOM_FEATURES = WIDTHS[-1] * GRID**2

SCALE = 10.0
"""The factor on the features, chosen to make distances easy to read."""


class RandomFeatures(nn.Module):
    """Extracts image features for FID with untrained, He-initialized convolutions.

    It predicts no classes, so the mode score (MS) is always 1.

    Args:
        rng: draws the filters.
    """

    def __init__(self, rng: np.random.Generator) -> None:
        super().__init__()
        self.filters = nn.ParameterList()
        inputs = CHANNELS
        for outputs in WIDTHS:
            deviation = (2 / (9 * inputs)) ** 0.5
            drawn = deviation * rng.standard_normal((outputs, inputs, 3, 3))
            tensor = torch.from_numpy(drawn.astype(np.float32))
            self.filters.append(nn.Parameter(tensor, requires_grad=False))
            inputs = outputs

    def forward(self, images_BCHW: Tensor) -> tuple[Tensor, Tensor]:
        """Returns dummy logits `[B, 1]`, all 0, and features `[B, F]`."""
        maps = images_BCHW.expand(-1, CHANNELS, -1, -1)
        for filters in self.filters:
            maps = functional.relu(functional.conv2d(maps, filters, stride=2, padding=1))
        features_BF = SCALE * functional.adaptive_avg_pool2d(maps, GRID).flatten(1)
        return features_BF.new_zeros(len(features_BF), 1), features_BF

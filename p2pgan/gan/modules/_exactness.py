"""The limits within which a node's vector holds a module's numbers exactly."""

from typing import Final

import torch

INTEGER_MAX: Final = 2**20
"""The largest integer that a mean in float32 still rounds back to."""

PRECISION: Final = 4 * torch.finfo(torch.float32).eps
"""The relative error that averaging equal values in float32 may cause."""

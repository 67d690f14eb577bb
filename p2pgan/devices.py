"""Moves values to the device on which a run computes, and makes up for what a device lacks."""

import numpy as np
import torch
from torch import Tensor


def to_device(values: np.ndarray | Tensor, device: torch.device) -> Tensor:
    """Moves values to a device. A copy to a CUDA GPU does not block.

    Apple's GPU gets float64 as float32.
    """
    tensor = values if isinstance(values, Tensor) else torch.from_numpy(values)
    if device.type == "cuda" and tensor.is_cpu:
        return tensor.pin_memory().to(device, non_blocking=True)
    if device.type == "mps" and tensor.dtype == torch.float64:
        tensor = tensor.float()
    return tensor.to(device)


def float64_device(device: torch.device) -> torch.device:
    """Returns where a device's values are computed in float64, which Apple's GPU lacks."""
    return torch.device("cpu") if device.type == "mps" else device


def beside_float64(values: Tensor) -> Tensor:
    """Returns the values as they are, on their `float64_device`."""
    return values.cpu() if values.device.type == "mps" else values


def in_float64(values: Tensor) -> Tensor:
    """Returns the values in float64, on their `float64_device`."""
    return beside_float64(values).double()


def matrix_power(covariances: Tensor, exponent: float, *, floor: float) -> Tensor:
    """Raises covariances `(..., N, N)` to a power, with their eigenvalues at least the `floor`.

    Entries that are no numbers count as 0. They come from a diverged run, which its guards notice.
    """
    values, axes = torch.linalg.eigh(beside_float64(covariances).nan_to_num(0, 0, 0))
    powers: Tensor = axes * values.clamp(min=floor)[..., None, :] ** exponent @ axes.mT
    return to_device(powers, covariances.device)


def wait_for(device: torch.device) -> None:
    """Returns when a GPU has finished the work that was queued for it."""
    if device.type == "cuda":
        torch.cuda.synchronize(device)
    elif device.type == "mps":
        torch.mps.synchronize()


def global_generator(device: torch.device) -> torch.Generator:
    """Returns the generator from which PyTorch draws on a device, unless it is given another."""
    if device.type == "cuda":
        return torch.cuda.default_generators[device.index]
    if device.type == "mps":
        return torch.mps._get_default_mps_generator()
    return torch.default_generator

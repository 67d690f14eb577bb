"""Moves values to the device on which a run computes, and makes up for what a device lacks."""

import numpy as np
import torch
from torch import Tensor

_ROUNDING, _ROOT_STEPS = 2e-7, 26
"""The relative error of a covariance in float32, and the steps that reach so small a root."""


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
    covariances = covariances.nan_to_num(0, 0, 0)
    if covariances.is_cuda and exponent == -0.5:
        return _inverse_roots(covariances, floor)
    values, axes = torch.linalg.eigh(beside_float64(covariances))
    powers: Tensor = axes * values.clamp(min=floor)[..., None, :] ** exponent @ axes.mT
    return to_device(powers, covariances.device)


def _inverse_roots(covariances: Tensor, floor: float) -> Tensor:
    """Takes Newton and Schulz's iteration, which a GPU makes twenty times as fast as `eigh`.

    It would diverge at an eigenvalue that rounding has made negative, so all are raised a little.
    """
    matrices = ((covariances + covariances.mT) / 2).double().reshape(-1, *covariances.shape[-2:])
    scales = matrices.norm(dim=(1, 2), keepdim=True).clamp(min=floor)
    identity = torch.eye(matrices.shape[-1], dtype=torch.float64, device=matrices.device)
    roots, inverses = matrices / scales + _ROUNDING * identity, identity.expand_as(matrices)
    for _ in range(_ROOT_STEPS):
        factors = torch.baddbmm(identity, inverses, roots, beta=1.5, alpha=-0.5)
        roots, inverses = roots @ factors, factors @ inverses
    found: Tensor = inverses / scales.sqrt()
    return found.to(covariances.dtype).view_as(covariances)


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

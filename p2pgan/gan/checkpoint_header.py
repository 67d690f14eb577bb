"""What a checkpoint says about the networks in it."""

from typing import Any, Final

import msgspec

FORMAT: Final = 2


class Rating(msgspec.Struct, frozen=True, kw_only=True):
    """The FID of a saved generator, with the scorer and the number of samples that produced it."""

    fid: float
    scorer: str
    samples: int


class CheckpointHeader(msgspec.Struct, frozen=True, kw_only=True):
    """A checkpoint's metadata, stored as a single JSON string in the safetensors header.

    One string is used because safetensors writes several entries in arbitrary order, and equal
    networks must give byte-identical files.
    """

    format: int = FORMAT
    model: str
    layout: str
    run: str
    node: str
    iterations: int
    sha256: str
    """The hash of G, D, G_ema, the other tensors in name order, and the state. It is needed because
    safetensors checks only sizes."""
    state: str = ""
    """The state for resuming, in base 64."""
    outline: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    """The structure of a user's networks, used to report how other networks differ."""
    rating: Rating | msgspec.UnsetType = msgspec.UNSET
    withdrawn_slots: tuple[int, ...] | msgspec.UnsetType = msgspec.UNSET
    outcome: dict[str, Any] | msgspec.UnsetType = msgspec.UNSET
    findings: tuple[dict[str, Any], ...] | msgspec.UnsetType = msgspec.UNSET
    settings: dict[str, Any] | msgspec.UnsetType = msgspec.UNSET
    """The run's classes, mask labels, reading plan and the like, by dotted key."""

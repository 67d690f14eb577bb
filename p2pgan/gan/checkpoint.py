"""Saved networks: a node's vectors in one safetensors file, with what they belong to.

`G` and `D`, and `G_ema` where the generator has a running mean. In MD-GAN the coordinator has no
`D`, and workers have no `G`. A checkpoint to resume from also has named tensors,
such as Adam's moments, and a state in bytes.
"""

import base64
import hashlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from itertools import zip_longest
from pathlib import Path
from typing import Final, Protocol

import msgspec
import numpy as np
import safetensors.torch
import torch
from safetensors import SafetensorError
from torch import Tensor

from p2pgan.errors import CheckpointError
from p2pgan.files import write_atomic
from p2pgan.gan.models import Model
from p2pgan.types import NETS, Net
from p2pgan.user_code import one_line

METADATA_KEY: Final = "p2pgan"

EMA: Final = "G_ema"
"""Name of the running mean in the file."""

KEPT: Final = "kept."
"""What the names of other tensors begin with in the file."""


class Rating(msgspec.Struct, frozen=True, kw_only=True):
    """The FID of a saved generator, and what it depends on."""

    fid: float
    scorer: str
    samples: int


@dataclass(frozen=True, kw_only=True)
class Checkpoint:
    """A node's networks at the end of an iteration; vectors are `(P,)` float32."""

    vectors: Mapping[Net, Tensor]
    run: str
    node: str
    iterations: int
    ema: Tensor | None = None
    """The generator's running mean, if it has one."""
    kept: Mapping[str, Tensor] = field(default_factory=dict)
    """Further named tensors that resuming needs."""
    state: bytes = b""
    """The rest of what resuming needs; empty if the checkpoint is not resumable."""
    rating: Rating | None = None
    """The score of networks that are kept as the best."""

    @property
    def generator(self) -> Tensor:
        """The generator that is sampled and scored.

        Raises:
            CheckpointError: if there is none, as at a worker of MD-GAN.
        """
        if "G" not in self.vectors:
            raise CheckpointError(
                expected="a generator",
                got="a discriminator alone",
                at=f"checkpoint of node `{self.node}`",
                hint="the coordinator has the generator",
            )
        return self.vectors["G"] if self.ema is None else self.ema


def diverged(at: str) -> CheckpointError:
    """The error for a generator that makes no images any more."""
    return CheckpointError(
        expected="a generator that makes images",
        got="one that has diverged",
        at=at,
        hint="take another node's; without `--node` it is the one with the best score",
    )


class CheckpointHeader(msgspec.Struct, frozen=True, kw_only=True):
    """A file's header, as JSON in one metadata value.

    One value, since safetensors writes several in no fixed order: equal networks make equal files.
    """

    model: str
    layout: str
    run: str
    node: str
    iterations: int
    sha256: str
    """Of the bytes of G, D, G_ema, the other tensors by name, and the state: safetensors itself
    checks no more than sizes."""
    state: str = ""
    """In base 64."""
    outline: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    """The structure of a user's networks, to show how others differ."""
    rating: Rating | msgspec.UnsetType = msgspec.UNSET


def about_of(path: Path) -> CheckpointHeader | None:
    """A file's header, without reading its vectors; `None` if it is missing or no checkpoint."""
    try:
        with safetensors.safe_open(path, framework="np") as file:
            return msgspec.json.decode(
                (file.metadata() or {}).get(METADATA_KEY, ""), type=CheckpointHeader
            )
    except (SafetensorError, OSError, ValueError, RecursionError):
        return None


def save(path: Path, checkpoint: Checkpoint, model: Model) -> None:
    """Writes a checkpoint, all of it or nothing.

    Raises:
        CheckpointError: if the disk refuses; the file that was there stays.
    """
    write_atomic(path, encode(checkpoint, model), CheckpointError)


def encode(checkpoint: Checkpoint, model: Model) -> bytes:
    """The content of a checkpoint's file."""
    vectors: dict[str, Tensor] = {
        net: checkpoint.vectors[net] for net in NETS if net in checkpoint.vectors
    }
    if checkpoint.ema is not None:
        vectors[EMA] = checkpoint.ema
    vectors |= {KEPT + name: checkpoint.kept[name] for name in sorted(checkpoint.kept)}
    tensors = {name: vector.contiguous().cpu() for name, vector in vectors.items()}
    about = CheckpointHeader(
        model=model.name,
        layout=model.digest(),
        run=checkpoint.run,
        node=checkpoint.node,
        iterations=checkpoint.iterations,
        sha256=_digest(tensors, checkpoint.state),
        state=base64.b64encode(checkpoint.state).decode(),
        outline=model.outline or msgspec.UNSET,
        rating=checkpoint.rating or msgspec.UNSET,
    )
    metadata = {METADATA_KEY: msgspec.json.encode(about).decode()}
    return safetensors.torch.save(tensors, metadata)


def load(path: Path, model: Model) -> Checkpoint:
    """Reads a checkpoint of that model.

    Raises:
        CheckpointError: if the file is missing, corrupt, or of another model.
    """
    if not path.is_file():
        raise CheckpointError(expected="a checkpoint", got="no file", at=str(path))
    try:
        with safetensors.safe_open(path, framework="pt") as file:
            told = (file.metadata() or {}).get(METADATA_KEY, "")
            about = msgspec.json.decode(told, type=CheckpointHeader)
            _check_model(path, about, model)
            there = file.keys()
            names = [name for name in (*NETS, EMA) if name in there]
            names += sorted(name for name in there if name.startswith(KEPT))
            tensors: dict[str, Tensor] = {name: file.get_tensor(name) for name in names}
            state = base64.b64decode(about.state, validate=True)
    except (SafetensorError, OSError, ValueError, RecursionError) as error:
        raise CheckpointError(
            expected="a readable checkpoint", got=f"`{error}`", at=str(path)
        ) from None
    if not tensors.keys() & {*NETS}:
        raise CheckpointError(expected="a network", got="none", at=str(path))
    for name, tensor in tensors.items():
        _check_vector(path, name, tensor, model)
    if _digest(tensors, state) != about.sha256:
        raise CheckpointError(
            expected=f"vectors of SHA-256 `{about.sha256[:12]}…`", got="others", at=str(path)
        )
    return Checkpoint(
        vectors={net: tensors[net] for net in NETS if net in tensors},
        run=about.run,
        node=about.node,
        iterations=about.iterations,
        ema=tensors.get(EMA),
        kept={
            name.removeprefix(KEPT): tensor
            for name, tensor in tensors.items()
            if name.startswith(KEPT)
        },
        state=state,
        rating=about.rating if isinstance(about.rating, Rating) else None,
    )


def _digest(tensors: Mapping[str, Tensor], state: bytes) -> str:
    """In the order in which `save` and `load` list them."""
    digest = hashlib.sha256()
    for tensor in tensors.values():
        digest.update(tensor.numpy().data)
    digest.update(state)
    return digest.hexdigest()


def _check_model(path: Path, about: CheckpointHeader, model: Model) -> None:
    ours, theirs = (model.name, model.digest()), (about.model, about.layout)
    if about.outline and model.outline:
        for saved, named in zip_longest(about.outline, model.outline, fillvalue="nothing more"):
            if saved != named:
                raise CheckpointError(
                    expected=f"the networks of {path}, with `{one_line(saved)}`",
                    got=f"`{named}`",
                    at=model.place,
                    hint="name the code that they were trained with",
                )
    elif ours != theirs:
        raise CheckpointError(
            expected=f"a checkpoint of model `{ours[0]}`, layout `{ours[1]}`",
            got=f"one of `{theirs[0]}`, layout `{theirs[1]}`",
            at=str(path),
            hint="the run's `run.toml` names another model than the one that was trained",
        )


def _check_vector(path: Path, name: str, vector: Tensor, model: Model) -> None:
    if name.startswith(KEPT):  # its reader knows the shape
        return
    size = model.networks["D" if name == "D" else "G"].size
    if vector.shape != (size,) or vector.dtype != torch.float32:
        raise CheckpointError(
            expected=f"{size} float32 values",
            got=f"{tuple(vector.shape)} of {vector.dtype}",
            at=f"{path}: {name}",
        )


# --------------------------------------------------------------------------------------------------
# A node's training state beside its networks: optimisers and streams.
#
# With the networks, it lets training resume bit for bit.


class Memory(msgspec.Struct, frozen=True, kw_only=True):
    """One node's optimisers and random streams; empty for a fresh start."""

    moments: Mapping[Net, bytes] = {}
    """Adam's first and second moments of each network, as little-endian float32; 0 if absent."""
    steps: Mapping[Net, int] = {}
    """Adam's step count of each network."""
    followed: int = 0
    """Steps of the running mean."""
    streams: tuple[str, ...] = ()
    """Positions of the latent streams."""
    batches: str = ""
    """Position of the sampler of real images."""
    store: bytes = b""
    """Generated images that some real ones are replaced by (`gan.stores`), if there is a store."""
    augmented: float = 0.0
    """Probability of each transformation of `train.augment`."""


class ResumableSampler(Protocol):
    """A source of batches whose position can be saved and restored."""

    @property
    def position(self) -> str:
        """Where it stands, as text that `go_to` takes."""

    def go_to(self, position: str) -> None:
        """Restores a position; `ValueError` if it is invalid."""


def to_bytes(moments: Sequence[Tensor]) -> bytes:
    """Vectors of moments, one behind the other."""
    return torch.cat([part.detach().cpu() for part in moments]).numpy().astype("<f4").tobytes()


def to_tensor(moments: bytes) -> Tensor:
    """The inverse of `to_bytes`, as one new tensor."""
    return torch.from_numpy(np.frombuffer(moments, dtype="<f4").astype(np.float32))

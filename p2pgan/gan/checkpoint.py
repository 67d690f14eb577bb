"""Saves and loads a node's networks, with their metadata, as one safetensors file.

The file holds `G` and `D`, and `G_ema` if the generator has a moving average. In MD-GAN the
coordinator has no `D`, and workers have no `G`. A resumable checkpoint also holds named tensors,
such as Adam's moments, and a state in bytes.
"""

import base64
import hashlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from itertools import zip_longest
from pathlib import Path
from typing import Any, Final, Protocol

import msgspec
import numpy as np
import safetensors.torch
import torch
from safetensors import SafetensorError
from torch import Tensor

from p2pgan.errors import CheckpointError
from p2pgan.files import write_atomic
from p2pgan.gan.checkpoint_header import FORMAT, CheckpointHeader, Rating
from p2pgan.gan.model import Model
from p2pgan.gan.modules.task_network import with_state
from p2pgan.stored import checkpoints as stored
from p2pgan.types import NETS, Net
from p2pgan.user_code import one_line

METADATA_KEY: Final = "p2pgan"

EMA: Final = "G_ema"
"""Name of the moving average in the file."""

KEPT: Final = "kept."
"""The name prefix of all other tensors in the file."""


_LOCAL: Final = "store"
"""The name of a task's local state among the other tensors."""


@dataclass(frozen=True, kw_only=True)
class Checkpoint:
    """One node's saved networks after some iteration, each as a flat float32 weight vector."""

    vectors: Mapping[Net, Tensor]
    run: str
    node: str
    iterations: int
    ema: Tensor | None = None
    """The generator's moving average, if it has one."""
    kept: Mapping[str, Tensor] = field(default_factory=dict)
    """Further named tensors that resuming needs."""
    state: bytes = b""
    """The remaining state needed to resume; empty if the checkpoint is not resumable."""
    rating: Rating | None = None
    """The generator's score, if this checkpoint was kept as the best so far."""
    local: bytes = field(default=b"", repr=False)
    """The state of a user's `Task` that the node does not exchange; empty for other models."""
    withdrawn_slots: tuple[int, ...] = ()
    """The slots of the sites that were erased from this checkpoint."""
    outcome: dict[str, Any] | None = None
    """The fields of the record `run_outcome`, if the run has ended with these networks. Only
    `about_of` reads it back, so networks that are loaded and changed are never saved with it."""
    findings: tuple[dict[str, Any], ...] = ()
    """The fields of each verdict that stops these networks from leaving (`record/release.py`)."""

    @property
    def generator(self) -> Tensor:
        """The generator weights to sample from and score: the moving average (EMA) if there is one.

        Raises:
            CheckpointError: if the checkpoint has no generator, as at an MD-GAN worker.
        """
        if "G" not in self.vectors:
            raise CheckpointError(
                message="the checkpoint holds only a discriminator, and no generator",
                at=f"checkpoint of node `{self.node}`",
                hint="use the coordinator's checkpoint, which has the generator",
            )
        return self.vectors["G"] if self.ema is None else self.ema


def with_local(model: Model, local: bytes) -> Model:
    """Returns the model that samples and is scored with a task's `local` state, if there is any."""
    return with_state(model, local) if local else model


def diverged(at: str) -> CheckpointError:
    """Returns the error for a generator that has diverged."""
    return CheckpointError(
        message="cannot generate images: the generator has diverged",
        at=at,
        hint="choose another node with `--node`, or an earlier checkpoint with `--checkpoint best`",
    )


def about_of(path: Path) -> CheckpointHeader | None:
    """Reads only a checkpoint's header. Returns `None` if the file is missing or invalid."""
    try:
        with safetensors.safe_open(path, framework="np") as file:
            return _decoded((file.metadata() or {}).get(METADATA_KEY, ""), path)
    except CheckpointError, SafetensorError, OSError, ValueError, RecursionError:
        return None


def _decoded(header: str, path: Path) -> CheckpointHeader:
    is_current = stored.format_of(header, str(path)) == FORMAT
    about = msgspec.json.decode(header, type=CheckpointHeader)
    return about if is_current else stored.current_header(about)


def save(path: Path, checkpoint: Checkpoint, model: Model) -> None:
    """Writes a checkpoint atomically.

    Raises:
        CheckpointError: if writing fails. An existing file is then left intact.
    """
    write_atomic(path, encode(checkpoint, model), CheckpointError)


def mark(path: Path, **changed: object) -> None:
    """Replaces fields of a checkpoint's header, and leaves all else in the file as it is.

    Raises:
        CheckpointError: if writing fails.
    """
    with safetensors.safe_open(path, framework="pt") as file:
        fields = msgspec.json.decode(file.metadata()[METADATA_KEY]) | changed
    metadata = {METADATA_KEY: msgspec.json.encode(fields).decode()}
    content = safetensors.torch.save(safetensors.torch.load(path.read_bytes()), metadata)
    write_atomic(path, content, CheckpointError)


def encode(checkpoint: Checkpoint, model: Model | CheckpointHeader) -> bytes:
    """Returns the content of a checkpoint file. Another file's header may stand for its model."""
    if isinstance(model, CheckpointHeader):
        model_name, layout, settings = model.model, model.layout, model.settings
    else:
        model_name, layout, settings = model.name, model.digest(), model._settings
    vectors: dict[str, Tensor] = {
        net: checkpoint.vectors[net] for net in NETS if net in checkpoint.vectors
    }
    if checkpoint.ema is not None:
        vectors[EMA] = checkpoint.ema
    kept = dict(checkpoint.kept)
    if checkpoint.local and _LOCAL not in kept:
        kept[_LOCAL] = torch.frombuffer(bytearray(checkpoint.local), dtype=torch.uint8)
    vectors |= {KEPT + name: kept[name] for name in sorted(kept)}
    tensors = {name: vector.contiguous().cpu() for name, vector in vectors.items()}
    about = CheckpointHeader(
        model=model_name,
        layout=layout,
        run=checkpoint.run,
        node=checkpoint.node,
        iterations=checkpoint.iterations,
        sha256=_digest(tensors, checkpoint.state),
        state=base64.b64encode(checkpoint.state).decode(),
        outline=model.outline or msgspec.UNSET,
        rating=checkpoint.rating or msgspec.UNSET,
        withdrawn_slots=checkpoint.withdrawn_slots or msgspec.UNSET,
        outcome=checkpoint.outcome or msgspec.UNSET,
        findings=checkpoint.findings or msgspec.UNSET,
        settings=settings or msgspec.UNSET,
    )
    metadata = {METADATA_KEY: msgspec.json.encode(about).decode()}
    return safetensors.torch.save(tensors, metadata)


def load(path: Path, model: Model | None) -> Checkpoint:
    """Reads a checkpoint and verifies that it belongs to `model`, if one is given.

    Raises:
        CheckpointError: if the file is missing, corrupt, or of another model.
    """
    if path.is_dir():
        raise CheckpointError(message="this is a folder, not a checkpoint file", at=str(path))
    if not path.is_file():
        raise CheckpointError(message="the checkpoint file does not exist", at=str(path))
    try:
        with safetensors.safe_open(path, framework="pt") as file:
            header = (file.metadata() or {}).get(METADATA_KEY, "")
            if not header:
                raise CheckpointError(
                    message="this file holds other weights, such as an export, and no checkpoint",
                    at=str(path),
                    hint="give a file of a run, such as `nodes/0/best.safetensors`",
                )
            about, held = _decoded(header, path), file.keys()
            names = [name for name in (*NETS, EMA) if name in held]
            names += sorted(name for name in held if name.startswith(KEPT))
            # Without the copies, the file would stay mapped, and Windows could not replace it.
            tensors: dict[str, Tensor] = {name: file.get_tensor(name).clone() for name in names}
            state = base64.b64decode(about.state, validate=True)
            digest = _digest(tensors, state)
    except (SafetensorError, OSError, TypeError, ValueError, RecursionError) as error:
        raise CheckpointError(
            message=f"cannot read the checkpoint: `{error}`", at=str(path)
        ) from None
    about, tensors = stored.current_tensors(about, tensors, model)
    if model is not None:
        _check_model(path, about, model)
    if not tensors.keys() & {*NETS}:
        raise CheckpointError(
            message="the checkpoint contains no generator or discriminator weights", at=str(path)
        )
    for name, tensor in tensors.items():
        _check_vector(path, name, tensor, model)
    if digest != about.sha256:
        raise CheckpointError(
            message="the checkpoint is damaged: its content does not match its SHA-256",
            at=str(path),
        )
    may_be_task = model.step == "own" if model else about.outline
    local = tensors.get(KEPT + _LOCAL) if may_be_task else None
    return Checkpoint(
        local=b"" if local is None else local.numpy().tobytes(),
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
        withdrawn_slots=about.withdrawn_slots or (),
        findings=about.findings or (),
    )


def _digest(tensors: Mapping[str, Tensor], state: bytes) -> str:
    """Returns the SHA-256 of a checkpoint's tensors, in the given order, and its resume state."""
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
                    message=f"your model differs from the one saved in {path}: the checkpoint has "
                    f"`{one_line(saved)}` where the code has `{named}`",
                    at=model.place,
                    hint="pass the model code that the run was trained with",
                )
    elif ours != theirs:
        raise CheckpointError(
            message=f"the checkpoint was saved for the model `{theirs[0]}` (architecture hash "
            f"`{theirs[1]}`), but this run uses `{ours[0]}` (`{ours[1]}`)",
            at=str(path),
            hint="check that `run.toml` names the model that the run was trained with",
        )


def _check_vector(path: Path, name: str, vector: Tensor, model: Model | None) -> None:
    if name.startswith(KEPT):  # only the caller knows the expected shape
        return
    size = model.networks["D" if name == "D" else "G"].size if model else vector.numel()
    if vector.shape != (size,) or vector.dtype != torch.float32:
        raise CheckpointError(
            expected=f"the checkpoint to hold {size} float32 weights for this network",
            got=f"a {vector.dtype} tensor of shape {tuple(vector.shape)}",
            at=f"{path}: {name}",
        )


# --------------------------------------------------------------------------------------------------
# A node's training state apart from its networks: optimizers and random streams.
#
# With the networks, it lets training resume bit for bit.


class Memory(msgspec.Struct, frozen=True, kw_only=True):
    """What a node needs besides its weights to resume training, such as Adam and RNG states.

    The default values describe a node that has not trained yet.
    """

    moments: Mapping[Net, bytes] = {}
    """Adam's first and second moments of each network, as little-endian float32; 0 if absent."""
    steps: Mapping[Net, int] = {}
    """Adam's step count of each network."""
    followed: int = 0
    """The number of updates of the generator's moving average."""
    streams: tuple[str, ...] = ()
    """Positions of the latent streams."""
    batches: str = ""
    """Position of the sampler of real images."""
    store: bytes = b""
    """The node's encoded store of generated images (`gan.stores`), if it has one."""
    augmented: float = 0.0
    """Probability of each transformation of `train.augment`."""


class ResumableSampler(Protocol):
    """A source of batches whose position can be saved and restored."""

    @property
    def position(self) -> str:
        """How far the sampler has advanced through the data, as text that `go_to` accepts."""

    def go_to(self, position: str) -> None:
        """Restores a position. Raises `ValueError` if it is invalid."""


def to_bytes(moments: Sequence[Tensor]) -> bytes:
    """Concatenates Adam's flat moment tensors as little-endian float32 bytes."""
    arrays = (np.ascontiguousarray(part.detach().cpu().numpy(), "<f4") for part in moments)
    return b"".join(array.data for array in arrays)


def to_tensor(moments: bytes) -> Tensor:
    """Decodes the output of `to_bytes` into one new tensor."""
    return torch.from_numpy(np.frombuffer(moments, dtype="<f4").astype(np.float32))

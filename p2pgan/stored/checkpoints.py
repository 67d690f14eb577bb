"""Converts the checkpoints of earlier releases as they are read. The files stay as they are.

| format | releases | difference |
| --- | --- | --- |
| 1 | up to 0.7.0 | the header names no format |
| 2 | since 0.8.0 | |

A file of format 1 may hold the discriminator of a model that is now read only, or a classifier of
revision 4 or less. Such a classifier sees pixels in [-1, 1], and its name now ends in `-signed`.
In either format, the discriminator of a `joint-` model may lack its shared profile.
"""

from dataclasses import replace
from typing import Final, cast

import msgspec
from torch import Tensor

from p2pgan.config.model_kind import SIGNED, model_kind
from p2pgan.errors import CheckpointError
from p2pgan.gan.checkpoint_header import FORMAT, CheckpointHeader
from p2pgan.gan.model import NO_DISCRIMINATOR, Model
from p2pgan.gan.modules.layer import ModuleNetwork
from p2pgan.stored.discriminators import Lengths

_SIGNED_LAYOUTS: Final = {
    "classifier-digits": "c81be674e57ceeee-72d1bd23d10ffb1e",
    "classifier-mnist": "77d0db6e15a2d007-72d1bd23d10ffb1e",
    "classifier-mnist-cnn": "ff649bf628ef1c1e-72d1bd23d10ffb1e",
}
"""The digest of each classifier that sees pixels in [-1, 1]."""


class _Versioned(msgspec.Struct):
    format: int = 1


def format_of(header: str, at: str) -> int:
    """Returns the format that a checkpoint's header names, and refuses a newer one."""
    found = msgspec.json.decode(header, type=_Versioned).format
    if found > FORMAT:
        raise CheckpointError(
            message=f"a newer version of p2pgan has written this checkpoint (format {found})",
            at=at,
            hint="upgrade with `pip install --upgrade p2pgan`",
        )
    return found


def current_header(about: CheckpointHeader) -> CheckpointHeader:
    """Returns a header of format 1 with today's name and layout of its model."""
    name, layout = about.model, about.layout
    if model_kind(name).is_read_only:
        layout = f"{layout.partition('-')[0]}-{NO_DISCRIMINATOR.digest()}"
    elif _SIGNED_LAYOUTS.get(name) == layout:
        name += SIGNED
    return msgspec.structs.replace(about, model=name, layout=layout)


def current_tensors(
    about: CheckpointHeader, tensors: dict[str, Tensor], wanted: Model | None
) -> tuple[CheckpointHeader, dict[str, Tensor]]:
    """Returns a checkpoint's header and tensors as the `wanted` model takes them."""
    if model_kind(about.model).is_read_only:
        return about, {name: tensor for name, tensor in tensors.items() if name != "D"}
    if wanted is not None and model_kind(about.model).is_joint and wanted.kind.is_joint:
        return _with_shared_profile(about, tensors, wanted)
    if wanted is None or about.model != wanted.name + SIGNED:
        return about, tensors
    size = wanted.generator.size
    converted = {
        name: _for_unit_range(wanted, tensor)
        for name, tensor in tensors.items()
        if name in ("G", "G_ema") and tensor.shape == (size,)
    }
    about = msgspec.structs.replace(about, model=wanted.name, layout=wanted.digest())
    return about, tensors | converted


def _with_shared_profile(
    about: CheckpointHeader, tensors: dict[str, Tensor], wanted: Model
) -> tuple[CheckpointHeader, dict[str, Tensor]]:
    heads = cast(ModuleNetwork, wanted.discriminator)
    earlier = replace(wanted, discriminator=replace(heads, outline=heads.outline[:-1]))
    if about.layout != earlier.digest():
        return about, tensors
    about = msgspec.structs.replace(about, layout=wanted.digest())
    return about, Lengths(heads.parameters, heads.size).current(tensors)


def _for_unit_range(classifier: Model, vector_P: Tensor) -> Tensor:
    """Converts the weights of a classifier from pixels in [-1, 1] to pixels in [0, 1].

    An MLP then computes the same outputs. The CNN's differ through the image's border, because
    its first convolution pads with black instead of gray.
    """
    converted_P = vector_P.clone()
    weight, bias, *_ = classifier.generator.views(converted_P[None])
    is_kernel = weight.dim() == 5
    sums = weight.sum((2, 3, 4)) if is_kernel else weight.sum(1)
    bias -= sums.view_as(bias)
    weight *= 2
    return converted_P

"""How many sites the generator of a study has room for, if it has a slot for each."""

from typing import Final

from p2pgan.config._model_kind import ModelKind
from p2pgan.daemon.network.calls import MESSAGE_BYTES_MAX
from p2pgan.gan.models import model
from p2pgan.study.links import WORDS_BYTES

_LATE_SITES: Final = 4
_PARTS_MIN: Final = 8


def slots_for(sites: int, kind: ModelKind) -> int:
    """Returns the slots for so many sites and some that join later; 0 if they do not fit."""
    least, most = 0, kind.slots_max
    if kind.has_parts:
        least, most = _PARTS_MIN, min(most, parts_in_a_message(kind))
    return min(max(sites + _LATE_SITES, least), most) if sites <= most else 0


def parts_in_a_message(kind: ModelKind) -> int:
    """Returns the most parts of a `parts-` model that fit in one message as a study's result.

    The message may also hold one site's contribution, which takes at most the bytes of three parts.
    """
    part_bytes = 4 * model(kind.with_slots(1).name).generator.size
    return (MESSAGE_BYTES_MAX - WORDS_BYTES) // part_bytes - 3

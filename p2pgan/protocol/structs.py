"""The base class of events, instructions and the values in them."""

from dataclasses import make_dataclass
from functools import cache
from typing import Any, ClassVar

import msgspec


class _DataclassAttribute:
    """A descriptor that makes a msgspec struct look like a dataclass.

    Code written for 0.1.0 calls `dataclasses.replace`, `asdict` and `fields` on these structs.
    """

    def __set_name__(self, owner: type, name: str) -> None:
        self._name = name

    def __get__(self, instance: object, owner: type) -> Any:
        return getattr(_as_dataclass(owner), self._name)


@cache
def _as_dataclass(struct: type[msgspec.Struct]) -> type:
    fields = [(field.name, field.type) for field in msgspec.structs.fields(struct)]
    return make_dataclass(struct.__name__, fields, repr=False)


class Value(msgspec.Struct, frozen=True):
    """Base class of the immutable data passed between a node's state machine and its I/O layer."""

    PAYLOAD: ClassVar[str] = ""
    """The field that holds networks or images. `repr` omits it; replay tapes store its size."""

    __dataclass_fields__ = _DataclassAttribute()
    __dataclass_params__ = _DataclassAttribute()

    def __repr__(self) -> str:
        names = (name for name in self.__struct_fields__ if name != self.PAYLOAD)
        return f"{type(self).__name__}({', '.join(f'{n}={getattr(self, n)!r}' for n in names)})"

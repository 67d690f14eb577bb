"""The base class of events, instructions and the values in them."""

from typing import ClassVar

import msgspec


class Value(msgspec.Struct, frozen=True):
    """Base class of the immutable data passed between a node's state machine and its I/O layer."""

    PAYLOAD: ClassVar[str] = ""
    """The field that holds networks or images. `repr` omits it; replay tapes store its size."""

    def __repr__(self) -> str:
        names = (name for name in self.__struct_fields__ if name != self.PAYLOAD)
        return f"{type(self).__name__}({', '.join(f'{n}={getattr(self, n)!r}' for n in names)})"

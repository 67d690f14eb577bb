"""Inputs that are nearly right: samples with a few things wrong, by value or by byte.

Most of what reads bytes here is a typed decoder, which stops at the first wrong byte. So a sample
is taken apart where its form allows it, something in it is exchanged, and it is put together
again.
"""

import json
import random
import re
from collections.abc import Callable, Iterator, Sequence
from copy import deepcopy
from dataclasses import dataclass
from typing import Any, Final

import msgspec

MOST_CHANGES: Final = 5

FLIPS: Final = 12
"""Single-byte variants of each mutated input."""

MOST_BYTES: Final = 65_536
"""Longer inputs are cut."""

ODD: Final[tuple[Any, ...]] = (
    None, True, False, 0, 1, -1, 255, 4096, 65_535, 65_536, 2**31 - 1, 2**31, 2**32, 2**53, 2**62,
    2**63 - 1, 2**63, 2**64 - 1, 0.0, -0.0, 0.5, 1e-320, 1e308, float("inf"), float("-inf"),
    float("nan"), "", " ", "0", ".", "..", "/", "\0", "\n", "\x1b[2J", "‮", "é", "𝄞", "x" * 129,
    "x" * 600, b"", b"\0", b"\xff" * 16, [], {}, [[]], {"": None},
)  # fmt: skip
"""Values at the ends of what types hold, and texts that have ended programs before."""

DEEPER: Final = 0.8
"""How often what is exchanged lies in a container, and not the container itself."""

ODD_BYTES: Final = (0, 1, 0x7F, 0x80, 0xC1, 0xFF)

_TOKENS: Final = re.compile(rb"\w+|\s+|[^\w\s]")


@dataclass(frozen=True, kw_only=True)
class Form:
    """How samples of a target are taken apart and put together."""

    read: Callable[[bytes], Any]
    write: Callable[[Any], bytes]


MSGPACK: Final = Form(read=msgspec.msgpack.decode, write=msgspec.msgpack.encode)
JSON: Final = Form(read=json.loads, write=lambda value: json.dumps(value, default=repr).encode())


class Mutator:
    """Makes inputs out of samples.

    Args:
        samples: what is right, or was wrong once; at least one.
        form: of the samples; `None`: text, or nothing that we know of.
    """

    def __init__(self, samples: Sequence[bytes], form: Form | None = None) -> None:
        self._samples, self._form = samples, form
        self._tokens = sorted({token for data in samples for token in _TOKENS.findall(data)})

    def inputs(self, rng: random.Random) -> Iterator[bytes]:
        """One input after the other, without end. Of each there are some more with a single byte
        wrong: those cost next to nothing."""
        while True:
            for data in self.changed(rng.choice(self._samples), rng):
                yield data
                yield from _flipped(data, rng)

    def changed(self, data: bytes, rng: random.Random) -> Iterator[bytes]:
        """A few inputs, each with one thing more wrong than the one before."""
        changes = rng.randint(1, MOST_CHANGES)
        if self._form is not None and rng.random() < 0.75:
            try:
                value = self._form.read(data)
                for _ in range(changes):
                    value = self._exchanged(value, rng)
                    yield self._form.write(value)[:MOST_BYTES]
                return
            except ValueError, TypeError, RecursionError, OverflowError:
                pass  # not of that form any more, or nothing that it can hold
        for _ in range(changes):
            data = self._spoiled(data, rng)[:MOST_BYTES]
            yield data

    def _exchanged(self, value: Any, rng: random.Random) -> Any:
        """The value with something in it exchanged; its containers are changed in place."""
        place = _place(value, rng)
        if place is None or self._form is None:
            return deepcopy(rng.choice(ODD))
        container, key = place
        match rng.randrange(6):
            case 0:
                # Out of a value of its own: nothing may come to hold itself.
                other = _place(self._form.read(rng.choice(self._samples)), rng)
                container[key] = other and other[0][other[1]]
            case 1:
                del container[key]
            case 2 if type(container) is list:
                container.insert(key, deepcopy(container[key]))
            case 2:
                container[str(rng.choice(ODD))] = deepcopy(container[key])
            case 3:
                container[key] = _near(container[key], rng)
            case _:
                container[key] = deepcopy(rng.choice(ODD))
        return value

    def _spoiled(self, data: bytes, rng: random.Random) -> bytes:
        """With some bytes or tokens wrong."""
        begin = rng.randint(0, len(data))
        end = min(len(data), begin + rng.choice((1, 1, 2, 4, 8, 64)))
        match rng.randrange(7):
            case 0:
                new = bytes([rng.choice(ODD_BYTES)])
            case 1:
                new = rng.randbytes(end - begin)
            case 2:
                new = b""
            case 3:
                new = data[begin:end] * rng.choice((2, 3, 100))
            case 4:
                other = rng.choice(self._samples)
                place = rng.randint(0, len(other))
                new = other[place : place + rng.choice((1, 8, 64, 1024))]
            case 5 if self._tokens:
                begin, end = _token_at(data, begin)
                new = rng.choice(self._tokens)
            case _:
                new = str(rng.choice(ODD)).encode(errors="replace")
        return data[:begin] + new + data[end:]


def _flipped(data: bytes, rng: random.Random) -> Iterator[bytes]:
    """The data with one byte exchanged, a few times."""
    whole, size = bytearray(data), len(data)
    for _ in range(FLIPS if size else 0):
        place = int(rng.random() * size)
        right, whole[place] = whole[place], int(rng.random() * 256)
        yield bytes(whole)
        whole[place] = right


def _token_at(data: bytes, place: int) -> tuple[int, int]:
    """Where the token lies that begins there, or next."""
    found = _TOKENS.search(data, place)
    return found.span() if found else (place, place)


def _near(value: Any, rng: random.Random) -> Any:
    """Something of the same type."""
    match value:
        case bool():
            return not value
        case int():
            return value + rng.choice((-1, 1, -256, 256, 2**32))
        case float():
            return value * rng.choice((-1.0, 1e3, 1e-3, 1e300))
        case str() | bytes():
            whole: Any = value
            place = rng.randint(0, len(whole))
            return whole[:place] + whole[place + 1 :] if rng.random() < 0.5 else whole + whole
    return [value]


def _place(value: Any, rng: random.Random) -> tuple[Any, Any] | None:
    """A container somewhere in a value, and one of its keys; `None`: it has none."""
    found = None
    while type(value) in (dict, list) and value and (found is None or rng.random() < DEEPER):
        key = rng.choice([*value]) if type(value) is dict else rng.randrange(len(value))
        found = value, key
        value = value[key]
    return found

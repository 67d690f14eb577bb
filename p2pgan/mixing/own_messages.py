"""Writes and reads the messages of a user's algorithm that chooses what is sent.

On the wire, a message is a safetensors file. An entry's name begins with its network, and a number
is a tensor without dimensions. Shape letters: P values of a network.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Final, NamedTuple

import safetensors.torch
import torch
from torch import Tensor

from p2pgan.errors import ConfigError
from p2pgan.mixing.own import Exchange, Message
from p2pgan.mixing.own_calls import OwnCode, check_memory, checked_vector, described, is_finite
from p2pgan.text.notes import warn
from p2pgan.types import Net
from p2pgan.user_code import blamed, defined_at

_PADDING: Final = "-"
"""The entry that fills a message up to whole words of four bytes."""

_SPARE_BYTES: Final = 2**16


class Received(NamedTuple):
    vector_P: Tensor
    values: Mapping[str, float]


def _vector(own_P: Tensor, message: Message) -> Tensor:
    del own_P
    return torch.as_tensor(message["vector"])


@dataclass(frozen=True)
class OwnMessages:
    """Calls a user's `send` and `read`, and checks what they return."""

    code: OwnCode
    first: Mapping[Net, Tensor]
    """The networks that the run began with, as they are exchanged."""
    trial: Callable[[Net], Exchange]
    """Returns a throwaway `at` of the first round."""

    @property
    def most_bytes(self) -> int:
        """The size limit of a message: all values in float32, each with a position in int64."""
        return 12 * sum(map(len, self.first.values())) + _SPARE_BYTES

    @property
    def _place(self) -> str:
        return defined_at(self.code.algorithm.send) or self.code.place

    @cached_property
    def _forms(self) -> Mapping[Net, Mapping[str, str]]:
        """The form of each network's first message, which all others must have."""
        return {net: _form(self._entries(self.trial(net), own)) for net, own in self.first.items()}

    def write(self, calls: Sequence[tuple[Exchange, Tensor]]) -> bytes:
        """Returns the message of some networks, given the arguments of `send` for each.

        Raises:
            ConfigError: if `send` fails, or makes a message that its receivers would refuse.
        """
        entries: dict[str, Tensor] = {}
        for at, own_P in calls:
            made, (net,) = self._entries(at, own_P), at.nets
            if is_finite(own_P):  # the receivers refuse a network that has diverged
                self._read(net, made, own_P)
            entries |= {f"{net}.{name}": one for name, one in made.items()}
        odd = -sum(one.nbytes for one in entries.values()) % 4
        entries |= {_PADDING: torch.zeros(odd, dtype=torch.uint8)} if odd else {}
        if len(data := safetensors.torch.save(entries)) > self.most_bytes:
            expected = f"`send` to return at most {self.most_bytes:,} bytes"
            raise ConfigError(expected=expected, got=f"{len(data):,}", at=self._place)
        return data

    def read(self, net: Net, data: bytes, own_P: Tensor) -> Received:
        """Returns what a message says of one network, to a node that holds `own_P`.

        Raises:
            ValueError: if the message is invalid, or the user's `read` refuses it.
        """
        try:
            named = safetensors.torch.load(bytes(data)).items()
            entries = {name[2:]: one for name, one in named if name.startswith(f"{net}.")}
            return self._read(net, entries, own_P)
        except Exception as error:  # PyTorch raises many types for the shapes in a header
            warn(f"a neighbor's message could not be read, and is left out - at {self._place}")
            raise ValueError(str(error)) from error

    def received(self, net: Net, data: bytes, own_P: Tensor) -> Received:
        """Reads a message as `read` does. An invalid one stands for the node's own network."""
        try:
            return self.read(net, data, own_P)
        except ValueError:  # it has passed the gate, which knows only the first networks
            numbers = (name for name, form in self._forms[net].items() if form.endswith(" 0-D"))
            return Received(own_P.clone(), dict.fromkeys(numbers, 0.0))

    @torch.no_grad()
    def _entries(self, at: Exchange, own_P: Tensor) -> dict[str, Tensor]:
        send = self.code.algorithm.send
        assert send is not None
        with blamed("`send` to run without an error", self._place):
            made: object = send(at, own_P.detach().clone())
        check_memory(at.memory, "send", self._place)
        expected = "`send` to return a dictionary of tensors and numbers"
        if not isinstance(made, Mapping) or not all(isinstance(name, str) for name in made):
            raise ConfigError(expected=expected, got=described(made), at=self._place)
        with blamed(expected, self._place):
            return {name: _stored(one) for name, one in made.items()}

    @torch.no_grad()
    def _read(self, net: Net, entries: Mapping[str, Tensor], own_P: Tensor) -> Received:
        if (form := _form(entries)) != self._forms[net]:
            expected = f"`send` always to return the entries {described(self._forms[net])}"
            raise ConfigError(expected=expected, got=described(form), at=self._place)
        if not all(one.double().isfinite().all() for one in entries.values()):
            expected = "finite numbers from `send`"
            raise ConfigError(expected=expected, got="NaN or infinity", at=self._place)
        values = {name: one.item() for name, one in entries.items() if not one.dim()}
        message = {name: one.to(own_P.device, copy=True) for name, one in entries.items()} | values
        read = self.code.algorithm.read or _vector
        place = defined_at(self.code.algorithm.read or self.code.algorithm.send) or self.code.place
        expected = "an entry named `vector`" if read is _vector else "`read` to take the message"
        with blamed(expected, place):
            made = read(own_P.detach().clone(), message)
        return Received(checked_vector(made, [own_P], "`read` function", place), values)


def _stored(entry: Tensor | float) -> Tensor:
    if isinstance(entry, Tensor) and entry.dim():
        return entry.detach().to("cpu", copy=True, memory_format=torch.contiguous_format)
    return torch.tensor(float(entry), dtype=torch.float64)


def _form(entries: Mapping[str, Tensor]) -> dict[str, str]:
    return {name: f"{one.dtype}, {one.dim()}-D" for name, one in sorted(entries.items())}

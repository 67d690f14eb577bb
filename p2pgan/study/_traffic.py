"""Logs a site's links and exchanges with the records that any daemon writes."""

from collections.abc import Callable, Iterator, Sequence
from typing import Any

import msgspec
from msgspec.structs import replace

from p2pgan.record import schema
from p2pgan.study._families.turns import has_heads
from p2pgan.study.replica import Letter, Replica
from p2pgan.types import Net

_NOTHING = schema.Tally(messages=0, payload_bytes=0, bytes=0)


class TrafficLog:
    """Counts the messages of one site, and writes a record for each transfer of weights.

    A contribution is a vector of the kind `mix`, and a result one of the kind `adopt`. The caller
    holds the replica's lock.

    Args:
        nets: the networks that the sites share.
        record: writes a record.
    """

    def __init__(
        self, replica: Replica, nets: Sequence[Net], record: Callable[[schema.Body], None]
    ) -> None:
        self._replica, self._nets, self._record = replica, list(nets), record
        self._sent: dict[str, schema.Tally] = {}
        self._received: dict[str, schema.Tally] = {}
        self._count = 0

    def sending(self, peer: str, letter: Letter) -> tuple[Letter, bytes]:
        """Logs a message for `peer`, and returns it with the id of its weights, and its bytes."""
        name = self._replica.name
        if letter.parcel or letter.result:
            self._count += 1
            letter = replace(letter, exchange=f"{name}.{self._replica.status.boot}.{self._count}")
        data, vectors = msgspec.msgpack.encode(letter), [*self._vectors(name, peer, letter)]
        for fields in vectors:
            self._record(schema.VectorSent(**fields))
        _add(self._sent, f"progress to {peer}", vectors, len(data))
        return letter, data

    def lost(self, peer: str, letter: Letter) -> None:
        """Logs that a message for `peer` was not answered."""
        for fields in self._vectors(self._replica.name, peer, letter):
            self._record(schema.VectorDropped(**fields, reason="unanswered"))

    def received(self, peer: str, letter: Letter, size_bytes: int, used: Sequence[bool]) -> None:
        """Logs a message from `peer`. `used` says whether its contribution and result were new."""
        vectors = [*self._vectors(peer, peer, letter)]
        for fields in vectors:
            self._record(schema.VectorReceived(**fields))
            if used[fields["purpose"] is not None]:
                self._record(schema.VectorMixed(**fields))
            else:
                self._record(schema.VectorDropped(**fields, reason="unused"))
        _add(self._received, f"progress from {peer}", vectors, size_bytes)

    def flush(self) -> None:
        """Writes the counts since the last call."""
        if self._sent or self._received:
            round_ = self._replica.status.round
            self._record(schema.Traffic(round=round_, sent=self._sent, received=self._received))
            self._sent, self._received = {}, {}

    def _nets_of(self, site: str) -> list[Net]:
        """Returns the networks in a site's contribution."""
        held = self._replica.contributions.get(site)
        is_shared = self._replica.members.terms.rotates and held and has_heads(held.sum_P)
        return ["G", "D"] if is_shared else self._nets

    def _vectors(self, sender: str, peer: str, letter: Letter) -> Iterator[dict[str, Any]]:
        """Yields the fields of a record for each transfer of weights in a message."""
        common = {"peer": peer, "round": max(1, letter.rounds.get(sender, 0))}
        if (parcel := letter.parcel) is not None:
            origin = self._replica.members.name_of(parcel.share.key)
            yield common | {
                "nets": self._nets_of(origin or ""),
                "exchange": letter.exchange,
                "purpose": None,
                "origin": origin,
                "bytes": len(parcel.whole) + sum(map(len, parcel.changes)),
            }
        if letter.result:
            yield common | {
                "nets": ["G"],
                "exchange": f"{letter.exchange}r",
                "purpose": "adopt",
                "bytes": len(letter.result),
            }


def _add(
    tallies: dict[str, schema.Tally], plain: str, vectors: list[dict[str, Any]], size_bytes: int
) -> None:
    """Counts a message under the kinds of its weights, or under `plain` if it has none."""
    payloads = [(one["purpose"] or "mix", one["bytes"]) for one in vectors] or [(plain, 0)]
    header_bytes = size_bytes - sum(payload for _, payload in payloads)
    for kind, payload in payloads:
        before = tallies.get(kind, _NOTHING)
        tallies[kind] = schema.Tally(
            messages=before.messages + 1,
            payload_bytes=before.payload_bytes + payload,
            bytes=(before.bytes or 0) + payload + header_bytes,
        )
        header_bytes = 0

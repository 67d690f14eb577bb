"""Secure aggregation: a coordinator learns the sum of its workers' updates and nothing else.

Source: Bonawitz et al. 2017, "Practical secure aggregation for privacy-preserving machine
learning", figure 4, against a coordinator that is honest but curious. A worker adds to its words

- a mask for every other worker, which the other takes away, so that they cancel in the sum, and
- a mask of its own, which the coordinator takes away once it is known who is in the sum.

Both grow out of secrets that are shared out among the workers: `least` of them can tell one, fewer
nothing. Of a worker that is in the sum they tell its own mask, of one that is not those that it has
in common with others; never both. So an answer that comes late is still masked.

There are four steps. Each side speaks in tables of workers' places and bytes:

    worker -> coordinator: public keys          coordinator -> worker: those of all (the roster)
    worker -> coordinator: shares, sealed       coordinator -> worker: those that are for it
    worker -> coordinator: masked words         coordinator -> worker: whose have come
    worker -> coordinator: shares of the secrets that are due

Where we deviate: what two workers seal for each other is bound to the whole roster, so that nothing
opens if it was not the same for both, and to the workers' identities, in place of signatures.
Secrets are checked when they are put together, so that a wrong share costs a round and not the
model. `least` follows from the run's settings and not from who is there.

Shape letter: P words.
"""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from hashlib import blake2b
from typing import Final

import numpy as np

from p2pgan.errors import RemoteProtocolError
from p2pgan.mixing.secure_keys import (
    KEY_BYTES,
    PRIVATE_BYTES,
    PUBLIC_BYTES,
    SECRET_BYTES,
    TAG_BYTES,
    KeyPair,
    Random,
    add_mask,
    derive,
    draw,
    join,
    seal,
    split,
    unseal,
    weights,
)

PLACE_BYTES: Final = 4
"""Size of a worker's number in a table."""

INTRODUCTION_BYTES: Final = 2 * PUBLIC_BYTES + KEY_BYTES
"""Two public keys, and what the worker's own mask is checked by."""

SEALED_BYTES: Final = 2 * SECRET_BYTES + TAG_BYTES
"""A share of each of a worker's two secrets."""

Table = dict[int, bytes]
"""Bytes by the place of a worker, from 1 in the run's order; rising."""


@dataclass(frozen=True, kw_only=True)
class SumTerms:
    """The public parameters of one sum."""

    occasion: bytes
    """Run, round and other context that all parties must agree on."""
    least: int
    """Fewest workers that a sum may be of, and that can tell a secret."""
    most: int
    """Most workers that are asked for one."""


@dataclass(frozen=True, kw_only=True)
class Identity:
    """Keys by which workers know each other, of which the coordinator has none of the secret ones.

    Without them the coordinator has to be believed about whose keys are whose.
    """

    secret: bytes = field(repr=False)
    """Our own, for X25519."""
    public_of: Callable[[int], bytes]
    """The public key of the worker at a place; raises `RemoteProtocolError` if it is unknown."""


def least_of(most: int) -> int:
    """More than two thirds, as in the paper against a coordinator that tells workers different
    things: with more than half it never learns both secrets of a worker, and with this no update
    alone (docs/methods/privacy.md)."""
    return 2 * most // 3 + 1


def most_bytes(most: int) -> int:
    """Size of the largest table, the roster."""
    return most * (PLACE_BYTES + INTRODUCTION_BYTES)


def packed(table: Mapping[int, bytes]) -> bytes:
    """A table as it travels."""
    return b"".join(place.to_bytes(PLACE_BYTES) + table[place] for place in sorted(table))


def unpacked(data: bytes, body_bytes: int) -> Table:
    """A table that came.

    Raises:
        RemoteProtocolError: it is none of entries of that size.
    """
    size = PLACE_BYTES + body_bytes
    rows = [data[start : start + size] for start in range(0, len(data), size)]
    table = {int.from_bytes(row[:PLACE_BYTES]): row[PLACE_BYTES:] for row in rows}
    if not data or len(data) % size or packed(table) != data or 0 in table:
        raise _wrong("a table of workers in rising order", f"{len(data)} bytes")
    return table


class Masker:
    """A worker in one sum. Its methods are called once each, in their order; after an error, or
    out of turn, it says nothing more, since what it has said could give the rest away.

    Args:
        place: the worker's.
        terms: of the sum.
        random: source of its secrets.
        identity: by which others know the worker; `None`: all trust the coordinator in this.
    """

    def __init__(
        self, place: int, terms: SumTerms, random: Random, identity: Identity | None = None
    ) -> None:
        self._place, self._terms, self._random = place, terms, random
        self._identity = identity
        self._channel = KeyPair(random(PRIVATE_BYTES))
        self._seed, self._own = draw(random), draw(random)
        self._pairwise = _pairwise(self._seed)
        self._said = 0
        self._roster: Table = {}
        self._digest = b""
        self._agreed: dict[int, bytes] = {}
        """The secret shared with each other worker."""
        self._shares: dict[int, tuple[int, int]] = {}
        """Of each worker's two secrets, those that are ours to tell."""

    def introduce(self) -> bytes:
        """The worker's public keys, and the commitment to its own mask."""
        self._turn(0)
        self._said = 1
        return self._introduction

    @property
    def _introduction(self) -> bytes:
        return self._channel.public + self._pairwise.public + _check_of(self._own)

    def share(self, roster: bytes) -> bytes:
        """Shares of our two secrets, sealed for each of the others.

        Args:
            roster: introductions of all who take part.
        Raises:
            RemoteProtocolError: we are not in it, others are too few or too many, or we do not
                know a worker's public key.
        """
        self._turn(1)
        table, terms = unpacked(roster, INTRODUCTION_BYTES), self._terms
        if table.get(self._place) != self._introduction:
            raise _wrong("our own keys in the roster", "others")
        if not terms.least <= len(table) <= terms.most:
            raise _wrong(f"{terms.least} to {terms.most} workers", f"{len(table)}")
        self._roster, self._digest = table, _digest(terms, roster)
        others = [place for place in table if place != self._place]
        known = self._known(others)
        self._agreed = {
            other: self._channel.agree(table[other][:PUBLIC_BYTES]) + known[other]
            for other in others
        }
        places = list(table)
        seeds = split(self._seed, places, terms.least, self._random)
        owns = split(self._own, places, terms.least, self._random)
        self._shares[self._place] = seeds[self._place], owns[self._place]
        sealed = {
            other: seal(self._key(self._place, other), _bytes(seeds[other]) + _bytes(owns[other]))
            for other in others
        }
        self._said = 2
        return packed(sealed)

    def _known(self, others: Iterable[int]) -> dict[int, bytes]:
        """The secret shared with each worker's long-term identity."""
        identity = self._identity
        if identity is None:
            return dict.fromkeys(others, b"")
        pair = KeyPair(identity.secret)
        return {other: pair.agree(identity.public_of(other)) for other in others}

    def _key(self, sender: int, receiver: int) -> bytes:
        """What a worker's shares for another are sealed with."""
        other = receiver if sender == self._place else sender
        return derive(self._agreed[other] + self._digest + _places(sender, receiver), b"shares")

    def meet(self, sealed: bytes) -> tuple[int, ...]:
        """Opens the shares that are for us; the places of all whose masks are in the sum.

        Raises:
            RemoteProtocolError: they are too few, or something does not open.
        """
        self._turn(2)
        came = unpacked(sealed, SEALED_BYTES)
        if not came.keys() <= self._agreed.keys():
            raise _wrong("shares of others in the roster", "other shares")
        if len(came) + 1 < self._terms.least:
            raise _wrong(f"shares of {self._terms.least - 1} others", f"{len(came)}")
        for other, data in came.items():
            shares = unseal(self._key(other, self._place), data)
            seed, own = shares[:SECRET_BYTES], shares[SECRET_BYTES:]
            self._shares[other] = int.from_bytes(seed), int.from_bytes(own)
        self._said = 3
        return tuple(sorted(self._shares))

    def mask(self, words_P: np.ndarray) -> None:
        """Masks our words, in place."""
        self._turn(3)
        add_mask(derive(_bytes(self._own), b"own mask"), words_P)
        for other in self._shares:
            if other != self._place:
                key = _common_key(self._pairwise, self._roster[other], self._digest)
                add_mask(key, words_P, sign=1 if self._place < other else -1)
        self._said = 4

    def reveal(self, survivors: bytes) -> bytes:
        """Our share of one secret of each worker: of its own mask, if its words have come, else of
        those that it has in common with others.

        Args:
            survivors: a table of those whose masked words have come.
        Raises:
            RemoteProtocolError: they are too few, or we are not among them.
        """
        self._turn(4)
        came = unpacked(survivors, 0)
        if not {self._place} <= came.keys() <= self._shares.keys():
            raise _wrong("us, and others that take part", "other workers")
        if len(came) < self._terms.least:
            raise _wrong(f"words of {self._terms.least} workers", f"{len(came)}")
        return packed({v: _bytes(pair[v in came]) for v, pair in self._shares.items()})

    def _turn(self, said: int) -> None:
        before, self._said = self._said, -1
        if before != said:
            raise _wrong("the next question about masks", "another")


class Unmasker:
    """The coordinator of one sum. Its methods are called in order, and return the next message for
    each worker, by place. A worker that misses a step or sends malformed data is dropped.

    All raise `RemoteProtocolError` where no sum comes of it: too few are left.
    """

    def __init__(self, terms: SumTerms) -> None:
        self._terms = terms
        self._digest = b""
        self._roster: Table = {}
        self.shared: tuple[int, ...] = ()
        """Whose masks are in the sum."""
        self._came: tuple[int, ...] = ()
        """Whose words are in the sum."""

    def introduce(self, introductions: Mapping[int, bytes]) -> dict[int, bytes]:
        """The roster, for every worker."""
        sound = {p: i for p, i in introductions.items() if len(i) == INTRODUCTION_BYTES}
        self._enough(sound)
        self._roster = dict(sorted(sound.items()))
        data = packed(self._roster)
        self._digest = _digest(self._terms, data)
        return dict.fromkeys(self._roster, data)

    def relay(self, shares: Mapping[int, bytes]) -> dict[int, bytes]:
        """For every worker, the shares that the others have sealed for it."""
        sealed: dict[int, Table] = {}
        for place, data in shares.items():
            others = self._roster.keys() - {place}
            table = _unpacked_or_none(data, SEALED_BYTES)
            if place in self._roster and table is not None and table.keys() == others:
                sealed[place] = table
        self._enough(sealed)
        self.shared = tuple(sorted(sealed))
        return {
            place: packed({other: sealed[other][place] for other in self.shared if other != place})
            for place in self.shared
        }

    def survive(self, came: Iterable[int]) -> dict[int, bytes]:
        """The list of workers whose masked words have arrived, for each of them."""
        there = {*came}
        self._came = tuple(place for place in self.shared if place in there)
        self._enough(self._came)
        return dict.fromkeys(self._came, packed(dict.fromkeys(self._came, b"")))

    def unmask(self, sum_P: np.ndarray, revealed: Mapping[int, bytes]) -> None:
        """Takes all masks off the sum of the words that have come, in place.

        Args:
            sum_P: modulo 2³².
            revealed: what workers have told.
        """
        told: dict[int, Table] = {}
        for place, data in sorted(revealed.items()):
            table = _unpacked_or_none(data, SECRET_BYTES)
            if table is not None and tuple(table) == self.shared and place in self._came:
                told[place] = table
        self._enough(told)
        places = list(told)[: self._terms.least]
        counts = weights(places)
        for worker in self.shared:
            secret = join({p: int.from_bytes(told[p][worker]) for p in places}, counts)
            if worker in self._came:
                self._take_own(worker, secret, sum_P)
            else:
                self._take_common(worker, secret, sum_P)

    def _take_own(self, worker: int, secret: int, sum_P: np.ndarray) -> None:
        if _check_of(secret) != self._roster[worker][-KEY_BYTES:]:
            raise _wrong("shares of a worker's mask", "others")
        add_mask(derive(_bytes(secret), b"own mask"), sum_P, sign=-1)

    def _take_common(self, worker: int, secret: int, sum_P: np.ndarray) -> None:
        """Removes the pairwise masks of a worker that has dropped out."""
        pair = _pairwise(secret)
        if pair.public != self._roster[worker][PUBLIC_BYTES : 2 * PUBLIC_BYTES]:
            raise _wrong("shares of a worker's key", "others")
        for other in self._came:
            key = _common_key(pair, self._roster[other], self._digest)
            add_mask(key, sum_P, sign=-1 if other < worker else 1)

    def _enough(self, workers: Iterable[int]) -> None:
        count = len([*workers])
        if not self._terms.least <= count <= self._terms.most:
            raise _wrong(f"{self._terms.least} to {self._terms.most} workers", f"{count}")


def _pairwise(seed: int) -> KeyPair:
    """The keys that a worker's masks with others follow from."""
    return KeyPair(derive(_bytes(seed), b"mask keys", PRIVATE_BYTES))


def _common_key(pair: KeyPair, introduction: bytes, digest: bytes) -> bytes:
    """The key of the mask that two workers share."""
    other = introduction[PUBLIC_BYTES : 2 * PUBLIC_BYTES]
    return derive(pair.agree(other) + digest, b"common mask")


def _check_of(own: int) -> bytes:
    """A commitment to a secret."""
    return derive(_bytes(own), b"check")


def _digest(terms: SumTerms, roster: bytes) -> bytes:
    """What all keys of a sum are bound to."""
    return blake2b(len(terms.occasion).to_bytes(4) + terms.occasion + roster).digest()


def _bytes(secret: int) -> bytes:
    return secret.to_bytes(SECRET_BYTES)


def _places(*places: int) -> bytes:
    return b"".join(place.to_bytes(PLACE_BYTES) for place in places)


def _unpacked_or_none(data: bytes, body_bytes: int) -> Table | None:
    try:
        return unpacked(data, body_bytes)
    except RemoteProtocolError:
        return None


def _wrong(expected: str, got: str) -> RemoteProtocolError:
    return RemoteProtocolError(expected=expected, got=got, at="masks of a round")

"""Secure aggregation: a coordinator, or every member, learns a sum and nothing else.

Source: Bonawitz et al. 2017, "Practical secure aggregation for privacy-preserving machine
learning", figure 4, against an honest but curious coordinator. A worker encodes its update as
fixed-point integers ("words"), and adds

- a pairwise mask for every other worker, which that worker subtracts, so that they cancel, and
- a mask of its own, which the coordinator removes once it knows who is in the sum.

Both masks derive from secrets that are secret-shared among the workers: `least` shares recover a
secret, and fewer reveal nothing. For a worker in the sum, the others reveal its own mask. For a
dropout, they reveal its pairwise masks. They never reveal both, so a late answer stays masked.

There are four steps. Messages are tables that map a worker's number (its place) to bytes:

    worker -> coordinator: public keys          coordinator -> worker: those of all (the roster)
    worker -> coordinator: shares, sealed       coordinator -> worker: those that are for it
    worker -> coordinator: masked words         coordinator -> worker: whose have come
    worker -> coordinator: shares of the secrets that are due

We deviate from the paper in three ways. Instead of signatures, the shares that two workers encrypt
for each other are bound to their identities and to the whole roster, so decryption fails if their
rosters differ. Recovered secrets are verified, so a wrong share costs a round and not the model.
`least` follows from the run's settings and not from who is present.

Shape letter: P words.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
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
    AgreementKeys,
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
from p2pgan.types import SUMMANDS_MIN

PLACE_BYTES: Final = 4
"""Size of a worker's number in a table."""

INTRODUCTION_BYTES: Final = 2 * PUBLIC_BYTES + KEY_BYTES
"""The size of a worker's two public keys and the commitment to its own mask."""

SEALED_BYTES: Final = 2 * SECRET_BYTES + TAG_BYTES
"""The size of an encrypted message with one share of each of a worker's two secrets."""

Table = dict[int, bytes]
"""Maps a worker's place (its number in the run's order, from 1) to bytes, in ascending order."""


@dataclass(frozen=True, kw_only=True)
class SumTerms:
    """The public parameters of one round of secure aggregation, which all parties must share."""

    occasion: bytes
    """Run, round and other context that all parties must agree on."""
    least: int
    """The fewest workers that a sum may include, which is also the secret-sharing threshold."""
    most: int
    """The largest number of workers that are asked to contribute to a sum."""


@dataclass(frozen=True, kw_only=True)
class WorkerKeys:
    """Keys that authenticate workers to each other. The coordinator never holds the private keys.

    Without them, workers must trust the coordinator to relay public keys honestly.
    """

    secret: bytes = field(repr=False)
    """This worker's private X25519 key."""
    public_of: Callable[[int], bytes]
    """Returns the public key of the worker at a place, or raises `RemoteProtocolError`."""


def least_of(most: int) -> int:
    """Returns the fewest workers that secure aggregation needs: over two thirds of `most`.

    `most` is the number of workers that are asked. The result is also the secret-sharing threshold.
    Bonawitz et al. 2017 show that it keeps a single worker's update hidden even from a coordinator
    that lies to the workers (docs/security.md).
    """
    return 2 * most // 3 + 1


def most_bytes(most: int) -> int:
    """Returns the size of the largest key-exchange message: the public keys of `most` workers."""
    return most * (PLACE_BYTES + INTRODUCTION_BYTES)


def packed(table: Mapping[int, bytes]) -> bytes:
    """Serializes a mapping from worker number to bytes, in ascending order of the numbers."""
    return b"".join(place.to_bytes(PLACE_BYTES) + table[place] for place in sorted(table))


def unpacked(data: bytes, body_bytes: int) -> Table:
    """Parses the output of `packed` into a mapping from worker number to `body_bytes` bytes.

    Raises:
        RemoteProtocolError: if the data is empty or malformed.
    """
    size = PLACE_BYTES + body_bytes
    rows = [data[start : start + size] for start in range(0, len(data), size)]
    table = {int.from_bytes(row[:PLACE_BYTES]): row[PLACE_BYTES:] for row in rows}
    if not data or len(data) % size or packed(table) != data or 0 in table:
        raise _failed(f"received a malformed secure-aggregation message of {len(data)} bytes")
    return table


class Masker:
    """A worker's side of secure aggregation: masks its update so that only the sum is revealed.

    Call each method once, in order. After an error or a call out of order it refuses all further
    calls, because more answers could expose its update.

    Args:
        place: the worker's number.
        terms: the public parameters of the sum.
        random: the source of the worker's secrets.
        identity: keys that authenticate the workers; `None` trusts the coordinator instead.
    """

    def __init__(
        self, place: int, terms: SumTerms, random: Random, identity: WorkerKeys | None = None
    ) -> None:
        self._place, self._terms, self._random = place, terms, random
        self._identity = identity
        self._channel = AgreementKeys(random(PRIVATE_BYTES))
        self._seed, self._own = draw(random), draw(random)
        self._pairwise = _pairwise(self._seed)
        self._said = 0
        self._roster: Table = {}
        self._digest = b""
        self._agreed: dict[int, bytes] = {}
        """The secret shared with each other worker."""
        self._shares: dict[int, tuple[int, int]] = {}
        """This worker's shares of each worker's two secrets."""

    def introduce(self) -> bytes:
        """Returns this worker's first message: its public keys and a hash of its mask seed."""
        self._turn(0)
        self._said = 1
        return self._introduction

    @property
    def _introduction(self) -> bytes:
        return self._channel.public + self._pairwise.public + _check_of(self._own)

    def share(self, roster: bytes) -> bytes:
        """Splits this worker's two mask seeds into Shamir shares, and returns them for sending.

        Each other worker gets one share of each seed, encrypted for it. The shares let the
        coordinator remove this worker's masks from the sum later, even if the worker drops out.

        Args:
            roster: the coordinator's list of every participant's first message (`introduce`).
        Raises:
            RemoteProtocolError: if that list lacks this worker or has too few or too many entries,
                or if a worker's public key is unknown.
        """
        self._turn(1)
        table, terms = unpacked(roster, INTRODUCTION_BYTES), self._terms
        if table.get(self._place) != self._introduction:
            raise _failed("the coordinator's list of participants lacks this worker's public keys")
        if not terms.least <= len(table) <= terms.most:
            raise _miscounted(terms, len(table))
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
        """Returns a Diffie-Hellman secret of long-term keys for each worker in `others`.

        The secrets are empty if this worker has no long-term key.
        """
        identity = self._identity
        if identity is None:
            return dict.fromkeys(others, b"")
        pair = AgreementKeys(identity.secret)
        return {other: pair.agree(identity.public_of(other)) for other in others}

    def _key(self, sender: int, receiver: int) -> bytes:
        """Returns the key that encrypts the secret shares from worker `sender` to `receiver`."""
        other = receiver if sender == self._place else sender
        return derive(self._agreed[other] + self._digest + _places(sender, receiver), b"shares")

    def meet(self, sealed: bytes) -> tuple[int, ...]:
        """Decrypts and stores the secret shares that the other workers have sent to this one.

        Returns the numbers of the workers that are still taking part, including this one.

        Raises:
            RemoteProtocolError: if there are too few shares, or one cannot be decrypted.
        """
        self._turn(2)
        received = unpacked(sealed, SEALED_BYTES)
        if not received.keys() <= self._agreed.keys():
            raise _failed("received secret shares from a worker that is not in this round")
        if len(received) + 1 < self._terms.least:
            raise _miscounted(self._terms, len(received) + 1)
        for other, data in received.items():
            shares = unseal(self._key(other, self._place), data)
            seed, own = shares[:SECRET_BYTES], shares[SECRET_BYTES:]
            self._shares[other] = int.from_bytes(seed), int.from_bytes(own)
        self._said = 3
        return tuple(sorted(self._shares))

    def mask(self, words_P: np.ndarray) -> None:
        """Hides this worker's fixed-point update `words_P` by adding its random masks, in place."""
        self._turn(3)
        add_mask(derive(_bytes(self._own), b"own mask"), words_P)
        for other in self._shares:
            if other != self._place:
                key = _common_key(self._pairwise, self._roster[other], self._digest)
                add_mask(key, words_P, sign=1 if self._place < other else -1)
        self._said = 4

    def reveal(self, survivors: bytes) -> bytes:
        """Returns the secret shares that the coordinator needs to remove all masks from the sum.

        For a worker whose update arrived, that is a share of its private mask's seed. For one that
        dropped out, it is a share of the seed of its pairwise masks. It is never both.

        Args:
            survivors: the serialized list of workers whose masked updates reached the coordinator.
        Raises:
            RemoteProtocolError: if that list is too short, or lacks this worker.
        """
        self._turn(4)
        received = unpacked(survivors, 0)
        if not {self._place} <= received.keys() <= self._shares.keys():
            raise _failed(
                "the coordinator's list of updates omits this worker or has an unknown one"
            )
        if len(received) < self._terms.least:
            raise _miscounted(self._terms, len(received))
        return packed({v: _bytes(pair[v in received]) for v, pair in self._shares.items()})

    def _turn(self, said: int) -> None:
        before, self._said = self._said, -1
        if before != said:
            raise _failed("a secure-aggregation request came out of order or after an error")


class Unmasker:
    """The coordinator's side of secure aggregation: recovers the sum of masked worker updates.

    Call its methods in order. All but the last return the next message for each worker, by worker
    number. A worker that misses a step or sends malformed data is dropped.

    Every method raises `RemoteProtocolError` if too few workers are left to complete the sum.
    """

    def __init__(self, terms: SumTerms) -> None:
        self._terms = terms
        self._digest = b""
        self._roster: Table = {}
        self.shared: tuple[int, ...] = ()
        """The places of the workers whose masks are in the sum."""
        self._came: tuple[int, ...] = ()
        """The places of the workers whose words are in the sum."""

    def introduce(self, introductions: Mapping[int, bytes]) -> dict[int, bytes]:
        """Takes each worker's public keys, and returns for each worker the list of all of them."""
        sound = {p: i for p, i in introductions.items() if len(i) == INTRODUCTION_BYTES}
        self._enough(sound)
        self._roster = dict(sorted(sound.items()))
        data = packed(self._roster)
        self._digest = _digest(self._terms, data)
        return dict.fromkeys(self._roster, data)

    def relay(self, shares: Mapping[int, bytes]) -> dict[int, bytes]:
        """Takes the encrypted secret shares by sending worker, and returns them by receiver."""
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
        """Records the workers whose masked updates have arrived (`came`, by number).

        Returns the message for each of these workers, which lists all of them.
        """
        there = {*came}
        self._came = tuple(place for place in self.shared if place in there)
        self._enough(self._came)
        return dict.fromkeys(self._came, packed(dict.fromkeys(self._came, b"")))

    def unmask(self, sum_P: np.ndarray, revealed: Mapping[int, bytes]) -> None:
        """Removes all masks from the sum of the workers' masked updates, in place.

        Args:
            sum_P: the sum of the masked updates, modulo 2³².
            revealed: each worker's result of `Masker.reveal`, by worker number.
        """
        shares: dict[int, Table] = {}
        for place, data in sorted(revealed.items()):
            table = _unpacked_or_none(data, SECRET_BYTES)
            if table is not None and tuple(table) == self.shared and place in self._came:
                shares[place] = table
        self._enough(shares)
        places = list(shares)[: self._terms.least]
        counts = weights(places)
        for worker in self.shared:
            secret = join({p: int.from_bytes(shares[p][worker]) for p in places}, counts)
            if worker in self._came:
                self._take_own(worker, secret, sum_P)
            else:
                self._take_common(worker, secret, sum_P)

    def _take_own(self, worker: int, secret: int, sum_P: np.ndarray) -> None:
        if _check_of(secret) != self._roster[worker][-KEY_BYTES:]:
            raise _failed("cannot recover the sum of updates: a worker sent a wrong secret share")
        add_mask(derive(_bytes(secret), b"own mask"), sum_P, sign=-1)

    def _take_common(self, worker: int, secret: int, sum_P: np.ndarray) -> None:
        """Removes from `sum_P` the masks that others shared with a `worker` that has dropped out.

        `secret` is that worker's mask seed, recovered from the others' secret shares.
        """
        pair = _pairwise(secret)
        if pair.public != self._roster[worker][PUBLIC_BYTES : 2 * PUBLIC_BYTES]:
            raise _failed("cannot recover from a dropout: a worker sent a wrong secret share")
        for other in self._came:
            key = _common_key(pair, self._roster[other], self._digest)
            add_mask(key, sum_P, sign=-1 if other < worker else 1)

    def _enough(self, workers: Iterable[int]) -> None:
        count = len([*workers])
        if not self._terms.least <= count <= self._terms.most:
            raise _miscounted(self._terms, count)


def _pairwise(seed: int) -> AgreementKeys:
    """Derives the key pair from which a worker's pairwise masks are generated."""
    return AgreementKeys(derive(_bytes(seed), b"mask keys", PRIVATE_BYTES))


def _common_key(pair: AgreementKeys, introduction: bytes, digest: bytes) -> bytes:
    """Returns the key of the mask that one of two workers adds and the other subtracts.

    `pair` is one worker's key pair, `introduction` the other's message with its public keys, and
    `digest` the hash that identifies this round of secure aggregation.
    """
    other = introduction[PUBLIC_BYTES : 2 * PUBLIC_BYTES]
    return derive(pair.agree(other) + digest, b"common mask")


def _check_of(own: int) -> bytes:
    """Returns a hash of the mask seed `own`, to verify that seed once it is recovered."""
    return derive(_bytes(own), b"check")


def _digest(terms: SumTerms, roster: bytes) -> bytes:
    """Hashes the context of a secure aggregation and its participants' public keys (`roster`).

    Keys that two workers share depend on this hash, so workers that got different lists disagree.
    """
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


def _miscounted(terms: SumTerms, count: int) -> RemoteProtocolError:
    return _failed(f"secure aggregation needs {terms.least} to {terms.most} workers, not {count}")


def _failed(message: str) -> RemoteProtocolError:
    return RemoteProtocolError(message=message, at="secure aggregation")


# Secure aggregation without a coordinator: all members learn the sum and nothing else.
#
# Each node encodes its values as fixed-point integers ("words"), and adds
#
# - a pairwise mask for every other node, which that node subtracts, so they cancel in the sum, and
# - a mask of its own, whose key it reveals once all nodes' masked words have arrived.
#
# Pairwise masks come from a key agreement, so no secret is sent. All masks depend on the roster:
# the names and public keys of all participants. A node may therefore mask its words for successive
# rosters as others join and leave. Masked words leak nothing until the key of the node's own mask
# is revealed. A node reveals that key for one roster only, because two sums that differ by one node
# would expose that node's words.
#
# Unlike in `secure_sum`, no coordinator settles who has dropped out. The sum is lost if a node
# leaves after others have revealed their keys.
#
# Shape letter: P words.

WORD: Final = np.dtype("<u8")

_BOUND: Final = 0x80

Roster = Mapping[str, bytes]
"""The public key of each participant in a sum, by node name."""


class Masks:
    """One node's side of secure aggregation among peers: hides its values with random masks.

    Each mask is either shared with one other node, so that it cancels in the sum, or private, and
    removed later with a key that the node reveals. Masks change with every start of the process
    (`boot`), because the values may change too. With the same `secret`, a restarted node can still
    reveal the key from an earlier start.
    """

    def __init__(
        self,
        node: str,
        boot: str,
        secret: bytes,
        public_of: Callable[[str], bytes | None] | None = None,
    ) -> None:
        """Derives the node's key pair from its `secret` and `boot`, the id of this process start.

        `public_of`, if given, returns a node's long-term public key, and masks then depend on those
        keys too. A participant that announces a key in another node's name then cannot remove the
        mask that belongs to that name.
        """
        self._node, self._boot, self._secret, self._public_of = node, boot, secret, public_of
        self._pair = AgreementKeys(derive(self._of(boot), b"sum keys", PRIVATE_BYTES))

    @property
    def public(self) -> bytes:
        """The public key that other nodes need to derive the masks they share with this node.

        Its last bit, which X25519 ignores, is set if masks also depend on long-term keys.
        """
        public = self._pair.public
        return public[:-1] + bytes([public[-1] | _BOUND * (self._public_of is not None)])

    def _agreed(self, node: str, public: bytes) -> bytes:
        agreed = self._pair.agree(public[:-1] + bytes([public[-1] & ~_BOUND]) if public else public)
        if self._public_of is None:
            return agreed
        return agreed + AgreementKeys(self._secret).agree(self._public_of(node) or b"")

    def accepts(self, public: bytes, node: str = "") -> bool:
        """Returns whether a pairwise mask can be derived from another node's public key."""
        if not public or (public[-1] ^ self.public[-1]) & _BOUND:
            return False
        try:
            self._agreed(node, public)
        except RemoteProtocolError:
            return False
        return True

    def mask(self, words: bytes, roster: Roster) -> bytes:
        """Returns this node's values with its masks added, so that they are safe to send.

        Args:
            words: the values, as 64-bit integers. They must be the same in every call, because the
                same participants always give the same masks.
            roster: the public key of each participant in the sum, by node name. There must be at
                least `SUMMANDS_MIN` participants, this node among them.
        """
        assert len(roster) >= SUMMANDS_MIN, "a sum that would tell a single node's words"
        assert roster[self._node] == self.public, "a roster without us"
        sum_P = np.frombuffer(words, WORD).copy()
        digest = digest_of(roster)
        add_mask(self._own(digest, self._boot), sum_P)
        for other, public in roster.items():
            if other != self._node:
                key = derive(self._agreed(other, public) + digest, b"common mask")
                add_mask(key, sum_P, sign=1 if self._node < other else -1)
        return sum_P.tobytes()

    def key(self, roster: Roster, boot: str = "") -> bytes:
        """Returns the key that removes this node's private mask from a sum.

        `roster` holds the public keys of the sum's participants. `boot` selects an earlier start of
        the process instead of the current one. Reveal a key for only one set of participants,
        because the difference of two sums could expose a single node's values.
        """
        return self._own(digest_of(roster), boot or self._boot)

    @staticmethod
    def total(masked: Sequence[tuple[bytes, bytes]]) -> bytes:
        """Returns the unmasked sum, from each participant's results of `mask` and `key`."""
        sum_P = np.zeros(len(masked[0][0]) // WORD.itemsize, WORD)
        for words, key in masked:
            sum_P += np.frombuffer(words, WORD)
            add_mask(key, sum_P, sign=-1)
        return sum_P.tobytes()

    @staticmethod
    def learn(total: bytes) -> bytes:
        """Returns `total`, a sum that another node has already unmasked, unchanged."""
        return total

    def _of(self, boot: str) -> bytes:
        """Derives the secret that the node uses during the process start with the id `boot`."""
        return derive(self._secret + boot.encode(), b"sum life", PRIVATE_BYTES)

    def _own(self, digest: bytes, boot: str) -> bytes:
        return derive(self._of(boot) + digest, b"own mask", KEY_BYTES)


def digest_of(roster: Roster) -> bytes:
    """Hashes the names and public keys of a sum's participants; all mask keys depend on it."""
    digest = blake2b()
    for node, public in sorted(roster.items()):
        name = node.encode()
        digest.update(len(name).to_bytes(4) + name + public)
    return digest.digest()

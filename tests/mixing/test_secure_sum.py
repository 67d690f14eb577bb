"""Sums under masks: right whoever drops out, and all that a coordinator learns."""

from dataclasses import dataclass, field
from itertools import combinations, product
from os import urandom

import numpy as np
import pytest

from p2pgan.errors import RemoteProtocolError
from p2pgan.mixing import secure_sum as masking
from p2pgan.mixing.secure_keys import (
    PUBLIC_BYTES,
    SECRET_BYTES,
    WORD,
    AgreementKeys,
    derive,
    join,
    weights,
)
from p2pgan.mixing.secure_sum import (
    INTRODUCTION_BYTES,
    SEALED_BYTES,
    Masker,
    SumTerms,
    Unmasker,
    WorkerKeys,
    least_of,
    most_bytes,
    packed,
    unpacked,
)

NEVER = 4
"""A worker that drops out before none of the three questions."""

WORDS = 5


@dataclass
class Played:
    """A sum, and all that came to its coordinator."""

    terms: SumTerms
    introductions: dict[int, bytes] = field(default_factory=dict)
    sealed: dict[int, bytes] = field(default_factory=dict)
    words: dict[int, np.ndarray] = field(default_factory=dict)
    """Masked; of late workers as well."""
    revealed: dict[int, bytes] = field(default_factory=dict)
    came: tuple[int, ...] = ()
    sum_P: np.ndarray = field(default_factory=lambda: np.zeros(WORDS, WORD))

    def view(self):
        """To the byte."""
        words = {place: words_P.tobytes() for place, words_P in self.words.items()}
        return [self.introductions, self.sealed, words, self.revealed, self.sum_P.tobytes()]


def play(values, terms, drops=None, randoms=None):
    """All steps of a sum.

    Args:
        values: words of each worker.
        terms: of the sum.
        drops: the question that a worker does not answer any more: 1, 2, or 3. Masked words of who
            drops out before the second come late.
        randoms: where workers' secrets come from.
    """
    lost, randoms = drops or {}, randoms or {}

    def there(question):
        return [p for p in values if lost.get(p, NEVER) > question]

    played = Played(terms)
    workers = {p: Masker(p, terms, randoms.get(p, urandom)) for p in values}
    coordinator = Unmasker(terms)
    played.introductions = {p: worker.introduce() for p, worker in workers.items()}
    rosters = coordinator.introduce(played.introductions)
    played.sealed = {p: workers[p].share(rosters[p]) for p in there(1)}
    shares = coordinator.relay(played.sealed)
    for place, told in shares.items():
        assert workers[place].meet(told) == coordinator.shared
        played.words[place] = values[place].copy()
        workers[place].mask(played.words[place])
    told_3 = coordinator.survive(there(2))
    played.came = tuple(told_3)
    for place in played.came:
        played.sum_P += played.words[place]
    played.revealed = {p: workers[p].reveal(told_3[p]) for p in there(3)}
    coordinator.unmask(played.sum_P, played.revealed)
    return played


def values_of(count, seed=0):
    rng = np.random.default_rng(seed)
    return {p: rng.integers(0, 2**32, WORDS).astype(WORD) for p in range(1, count + 1)}


def total(values, places):
    sum_P = np.zeros(WORDS, WORD)
    for place in places:
        sum_P += values[place]
    return sum_P


# -- the sum ---------------------------------------------------------------------------------------


@pytest.mark.parametrize("drops", [*product((1, 2, 3, NEVER), repeat=3)], ids=str)
def test_masks_cancel_whoever_drops_out_and_when(drops):
    """To the bit, down to the threshold; below it there is no sum."""
    values, terms = values_of(3), SumTerms(occasion=b"", least=2, most=3)
    named = dict(enumerate(drops, 1))
    if sum(question == NEVER for question in drops) < terms.least:
        with pytest.raises(RemoteProtocolError, match="needs 2 to 3 workers"):
            play(values, terms, named)
        return
    played = play(values, terms, named)
    assert played.came == tuple(p for p, question in named.items() if question > 2)
    assert np.array_equal(played.sum_P, total(values, played.came))


@pytest.mark.parametrize("lost", [*combinations(range(1, 8), 2)][::4], ids=str)
def test_seven_may_lose_two(lost):
    values, terms = values_of(7), SumTerms(occasion=b"", least=least_of(7), most=7)
    played = play(values, terms, {lost[0]: 2, lost[1]: 3})
    assert np.array_equal(played.sum_P, total(values, played.came))
    assert len(played.came) == 6


def test_more_than_two_thirds_are_needed():
    assert [least_of(most) for most in (3, 4, 5, 6, 10, 20)] == [3, 3, 4, 5, 7, 14]
    assert most_bytes(3) == len(packed(dict.fromkeys((1, 2, 3), bytes(INTRODUCTION_BYTES))))


# -- what the coordinator learns -------------------------------------------------------------------


def known_keys(played):
    """Keys of masks that a coordinator can put together from all that came to it, whether the
    protocol has it do so or not: those of secrets of which it has enough shares."""
    shares = {}
    for place, data in played.revealed.items():
        size = 4 + SECRET_BYTES
        for start in range(0, len(data), size):
            row = data[start : start + size]
            by_place = shares.setdefault(int.from_bytes(row[:4]), {})
            by_place.setdefault(place, []).append(int.from_bytes(row[4:]))
    roster = packed(played.introductions)
    digest = masking._digest(played.terms, roster)
    found = set()
    for worker, by_place in shares.items():
        introduction = played.introductions[worker]
        for places in map(list, combinations(by_place, played.terms.least)):
            for told in product(*(by_place[place] for place in places)):
                secret = join(dict(zip(places, told, strict=True)), weights(places))
                if masking._check_of(secret) == introduction[-16:]:
                    found.add((own_key(secret), f"own {worker}"))
                pair = masking._pairwise(secret)
                if pair.public == introduction[PUBLIC_BYTES : 2 * PUBLIC_BYTES]:
                    for other, keys in played.introductions.items():
                        if other != worker:
                            key = masking._common_key(pair, keys, digest)
                            found.add((key, f"common {min(worker, other)} {max(worker, other)}"))
    return found


def own_key(secret):
    return derive(masking._bytes(secret), b"own mask")


def exposed(played):
    """Workers of whose words all masks are known to the coordinator."""
    known = {name for _, name in known_keys(played)}
    return {
        place
        for place in played.words
        if f"own {place}" in known
        and all(
            f"common {min(place, other)} {max(place, other)}" in known
            for other in played.words
            if other != place
        )
    }


FIVE = SumTerms(occasion=b"", least=4, most=5)


def test_no_worker_is_exposed_late_ones_neither():
    values = values_of(5)
    for drops in ({}, {3: 2}, {1: 2}, {5: 3}):
        played = play(values, FIVE, drops)
        assert known_keys(played), "it does learn some"
        assert exposed(played) == set()


def test_who_told_both_secrets_of_a_worker_would_expose_it(monkeypatch):
    """The weakness that two masks are there for; it has to be found."""

    def reveal_all(self, survivors):
        came = unpacked(survivors, 0)
        honest = {v: masking._bytes(pair[v in came]) for v, pair in self._shares.items()}
        return packed(honest) + packed(
            {v: masking._bytes(pair[v not in came]) for v, pair in self._shares.items()}
        )

    monkeypatch.setattr(Masker, "reveal", reveal_all)
    monkeypatch.setattr(Unmasker, "unmask", lambda *_: None)
    played = play(values_of(5), FIVE, {3: 2})
    assert exposed(played) == {1, 2, 3, 4, 5}


def test_a_single_mask_would_expose_who_is_late(monkeypatch):
    """Without a worker's own mask, those in common are told once it counts as lost."""
    played = play(values_of(5), FIVE, {3: 2})
    known = {name for _, name in known_keys(played)}
    assert {f"common {min(3, other)} {max(3, other)}" for other in (1, 2, 4, 5)} <= known
    assert "own 3" not in known


class Oracle:
    """Masks that are truly random, as AES is taken to be: a vector for each key."""

    def __init__(self, seed):
        self.rng = np.random.default_rng(seed)
        self.masks = {}
        self.changes = {}
        """What is added to the masks of some keys."""

    def add_mask(self, key, sum_P, *, sign=1):
        if key not in self.masks:
            self.masks[key] = self.rng.integers(0, 2**32, WORDS).astype(WORD)
        mask_P = self.masks[key] + self.changes.get(key, np.zeros(WORDS, WORD))
        sum_P += mask_P if sign > 0 else np.uint32(0) - mask_P


def seeded(seed):
    return {p: np.random.default_rng((seed, p)).bytes for p in range(1, 6)}


def two_views(monkeypatch, drops, moved, late=0):
    """The same sum twice: one worker has more by what another has less, and the mask that the two
    have in common is another. What a late one has is anything, under another mask of its own.

    Returns:
        Both, and the keys of the masks that were changed.
    """
    oracle = Oracle(0)
    monkeypatch.setattr(masking, "add_mask", oracle.add_mask)
    made = {}
    make = Masker.__init__

    def remember(self, place, *args):
        make(self, place, *args)
        made[place] = self

    monkeypatch.setattr(Masker, "__init__", remember)
    values = values_of(5)
    first = play(values, FIVE, drops, seeded(7))
    one, other = sorted(moved)
    difference_P = np.arange(1, WORDS + 1).astype(WORD) * np.uint32(123_456_789)
    common = masking._common_key(made[one]._pairwise, made[one]._roster[other], made[one]._digest)
    oracle.changes[common] = np.uint32(0) - difference_P
    secrets = {common}
    changed = {place: words_P.copy() for place, words_P in values.items()}
    changed[one] += difference_P
    changed[other] -= difference_P
    if late:
        own = own_key(made[late]._own)
        oracle.changes[own] = np.uint32(0) - difference_P
        changed[late] += difference_P
        secrets.add(own)
    return first, play(changed, FIVE, drops, seeded(7)), secrets


@pytest.mark.parametrize(
    ("drops", "moved", "late"),
    [
        ({}, (1, 2), 0),
        ({}, (5, 3), 0),
        ({3: 2}, (1, 4), 3),
        ({2: 3}, (2, 5), 0),
        ({1: 2}, (2, 5), 1),
    ],
)
def test_the_coordinator_learns_only_the_sum(monkeypatch, drops, moved, late):
    """Other updates with the same sum come with other masks that are as likely, and then all that
    the coordinator ever sees is the same to the byte; and it cannot know which masks they are."""
    first, second, changed = two_views(monkeypatch, drops, moved, late)
    assert first.view() == second.view()
    assert not changed & {key for key, _ in known_keys(first)}


def test_another_sum_is_seen(monkeypatch):
    """A late one that counts after all changes the sum, whatever its mask."""
    first, second, changed = two_views(monkeypatch, {}, (1, 2), late=3)
    assert first.view() != second.view()
    assert changed & {key for key, _ in known_keys(first)}


# -- who breaks the rules --------------------------------------------------------------------------


def circle(count=3):
    terms = SumTerms(occasion=b"run 1", least=count, most=count)
    return terms, {p: Masker(p, terms, urandom) for p in range(1, count + 1)}, Unmasker(terms)


def test_a_worker_answers_each_question_once_and_nothing_after_a_wrong_one():
    _, workers, coordinator = circle()
    rosters = coordinator.introduce({p: w.introduce() for p, w in workers.items()})
    told = coordinator.relay({p: w.share(rosters[p]) for p, w in workers.items()})
    with pytest.raises(RemoteProtocolError, match="out of order"):
        workers[1].share(rosters[1])
    with pytest.raises(RemoteProtocolError, match="out of order"):
        workers[1].meet(told[1])
    workers[2].meet(told[2])
    workers[2].mask(np.zeros(1, WORD))
    survivors = packed(dict.fromkeys((1, 2, 3), b""))
    workers[2].reveal(survivors)
    with pytest.raises(RemoteProtocolError, match="out of order"):
        workers[2].reveal(survivors)


def test_keys_that_a_coordinator_puts_in_the_place_of_others_open_nothing():
    """It shows one worker another roster; what the others seal for that one does not open."""
    terms, workers, coordinator = circle()
    introductions = {p: worker.introduce() for p, worker in workers.items()}
    forged = {**introductions, 3: Masker(3, terms, urandom).introduce()}
    rosters = coordinator.introduce(introductions)
    sealed = {1: workers[1].share(packed(forged)), 2: workers[2].share(rosters[2])}
    theirs = {p: unpacked(data, SEALED_BYTES) for p, data in sealed.items()}
    told = packed({1: theirs[1][2], 3: theirs[2][3]})
    workers[3].share(rosters[3])
    with pytest.raises(RemoteProtocolError, match="cannot decrypt"):
        workers[2].meet(told)


def known(keys, secrets):
    """Workers that know each other's keys."""
    return {
        place: WorkerKeys(secret=secret, public_of=lambda other: keys[other - 1].public)
        for place, secret in enumerate(secrets, 1)
    }


def test_workers_that_know_each_other_are_not_taken_in():
    """A coordinator that plays the others itself gets a sum of one; not of who knows better."""
    terms = SumTerms(occasion=b"", least=3, most=3)
    secrets = [urandom(32) for _ in range(3)]
    identities = known([AgreementKeys(secret) for secret in secrets], secrets)
    for identity, is_taken_in in ((None, True), (identities[1], False)):
        worker = Masker(1, terms, urandom, identity)
        played = {p: Masker(p, terms, urandom) for p in (2, 3)}
        coordinator = Unmasker(terms)
        everybody = {1: worker, **played}
        rosters = coordinator.introduce({p: m.introduce() for p, m in everybody.items()})
        told = coordinator.relay({p: m.share(rosters[p]) for p, m in everybody.items()})
        if is_taken_in:
            assert worker.meet(told[1]) == (1, 2, 3)
            continue
        with pytest.raises(RemoteProtocolError, match="cannot decrypt"):
            worker.meet(told[1])


def test_workers_that_know_each_other_have_their_sum():
    terms, secrets = SumTerms(occasion=b"", least=3, most=3), [urandom(32) for _ in range(3)]
    identities = known([AgreementKeys(secret) for secret in secrets], secrets)
    workers = {p: Masker(p, terms, urandom, identities[p]) for p in (1, 2, 3)}
    coordinator = Unmasker(terms)
    rosters = coordinator.introduce({p: m.introduce() for p, m in workers.items()})
    told = coordinator.relay({p: m.share(rosters[p]) for p, m in workers.items()})
    assert {m.meet(told[p]) for p, m in workers.items()} == {(1, 2, 3)}


@pytest.mark.parametrize(
    ("change", "match"),
    [
        (lambda table: {p: k for p, k in table.items() if p != 1}, "worker's public keys"),
        (lambda table: {**table, 1: bytes(INTRODUCTION_BYTES)}, "worker's public keys"),
        (lambda table: {p: k for p, k in table.items() if p != 3}, "3 to 3 workers"),
        (lambda table: {**table, 4: table[3]}, "3 to 3 workers"),
        (lambda table: {**table, 2: bytes(INTRODUCTION_BYTES)}, "public key"),
    ],
)
def test_a_roster_is_looked_at(change, match):
    _, workers, _ = circle()
    table = {p: worker.introduce() for p, worker in workers.items()}
    with pytest.raises(RemoteProtocolError, match=match):
        workers[1].share(packed(change(table)))


@pytest.mark.parametrize("came", [(2, 3), (1, 2), (1, 2, 3, 4), ()])
def test_a_worker_tells_nothing_for_a_sum_of_too_few_or_others(came):
    _, workers, coordinator = circle()
    rosters = coordinator.introduce({p: w.introduce() for p, w in workers.items()})
    told = coordinator.relay({p: w.share(rosters[p]) for p, w in workers.items()})
    workers[1].meet(told[1])
    workers[1].mask(np.zeros(1, WORD))
    with pytest.raises(RemoteProtocolError):
        workers[1].reveal(packed(dict.fromkeys(came, b"")))


@pytest.mark.parametrize("drops", [{}, {4: 2}])
def test_a_wrong_share_costs_the_round_and_not_the_model(monkeypatch, drops):
    honest = Masker.reveal

    def lie(self, survivors):
        told = unpacked(honest(self, survivors), SECRET_BYTES)
        return packed({**told, 4: bytes(SECRET_BYTES)}) if self._place == 1 else packed(told)

    monkeypatch.setattr(Masker, "reveal", lie)
    with pytest.raises(RemoteProtocolError, match="cannot recover"):
        play(values_of(5), FIVE, drops)


def test_who_says_what_makes_no_sense_is_left_out():
    terms = SumTerms(occasion=b"", least=2, most=4)
    workers, coordinator = {p: Masker(p, terms, urandom) for p in range(1, 5)}, Unmasker(terms)
    introductions = {p: worker.introduce() for p, worker in workers.items()}
    rosters = coordinator.introduce({**introductions, 4: b"?"})
    assert [*rosters] == [1, 2, 3]
    sealed = {p: workers[p].share(rosters[p]) for p in rosters}
    assert [*coordinator.relay({**sealed, 3: sealed[2]})] == [1, 2]


@pytest.mark.parametrize(
    "data",
    [b"", b"abc", bytes(6), packed({2: b"ab"}) + packed({1: b"cd"}), packed({1: b"ab"}) * 2],
)
def test_what_is_no_table_is_refused(data):
    with pytest.raises(RemoteProtocolError, match="malformed"):
        unpacked(data, 2)

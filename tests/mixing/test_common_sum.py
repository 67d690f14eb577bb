"""Sums among peers: exact, and all that one of them, or anybody who listens, learns by them."""

from itertools import combinations

import numpy as np
import pytest

from p2pgan.mixing.secure_keys import AgreementKeys, add_mask, derive
from p2pgan.mixing.secure_sum import WORD, Masks, digest_of

NODES = ("a", "b", "c", "d", "e")
WORDS = 5


def secret_of(seed):
    return np.random.default_rng(seed).bytes(32)


def added(vectors):
    """Modulo 2⁶⁴."""
    return np.asarray(np.sum(vectors, axis=0, dtype=np.uint64))


class Play:
    """Nodes with words of their own."""

    def __init__(self, nodes=NODES, seed=0):
        rng = np.random.default_rng(seed)
        self.masks = {n: Masks(n, "boot", secret_of(100 * seed + i)) for i, n in enumerate(nodes)}
        self.words = {n: rng.integers(0, 2**63, WORDS).astype(WORD) for n in nodes}

    def roster(self, *nodes):
        return {node: self.masks[node].public for node in nodes or self.masks}

    def under_masks(self, roster):
        return {
            node: np.frombuffer(self.masks[node].mask(self.words[node].tobytes(), roster), WORD)
            for node in roster
        }

    def sum_of(self, nodes):
        return added([self.words[node] for node in nodes])


@pytest.mark.parametrize("count", [3, 4, 5])
def test_the_total_is_exact(count):
    play = Play(NODES[:count], seed=count)
    roster = play.roster()
    parts = [
        (words.tobytes(), play.masks[node].key(roster))
        for node, words in play.under_masks(roster).items()
    ]
    assert Masks.total(parts) == play.sum_of(NODES[:count]).tobytes()


def test_a_sum_of_two_is_not_made():
    play = Play()
    with pytest.raises(AssertionError, match="single node"):
        play.masks["a"].mask(play.words["a"].tobytes(), play.roster("a", "b"))


def test_a_key_that_is_none_is_not_accepted():
    masks = Play().masks["a"]
    assert masks.accepts(Play().masks["b"].public)
    assert not any(masks.accepts(public) for public in (b"", bytes(32), b"\1" + bytes(31)))


def without_own(play, roster):
    """Masked words whose own masks are taken away, as everybody has them in the end."""
    found = play.under_masks(roster)
    for node, words_P in found.items():
        found[node] = words_P.copy()
        add_mask(play.masks[node].key(roster), found[node], sign=-1)
    return found


def known_masks(play, roster, node):
    """What a node can take away of the masks of each other one."""
    pair = play.masks[node]._pair
    masks = {}
    for other in roster.keys() - {node}:
        masks[other] = np.zeros(WORDS, WORD)
        key = derive(pair.agree(roster[other]) + digest_of(roster), b"common mask")
        add_mask(key, masks[other], sign=1 if other < node else -1)
    return masks


def recovered(vectors, play, seen_by):
    """Nodes whose words some sum or difference of these vectors is."""
    found = set()
    for size in range(1, len(vectors) + 1):
        for chosen in combinations(vectors, size):
            for signs in range(2 ** (size - 1)):
                flips = [-1 if signs >> k & 1 else 1 for k in range(size)]
                sum_P = np.zeros(WORDS, WORD)
                for flip, vector_P in zip(flips, chosen, strict=True):
                    sum_P = sum_P + vector_P if flip > 0 else sum_P - vector_P
                for node, words_P in play.words.items():
                    is_it = np.array_equal(sum_P, words_P) or np.array_equal(-sum_P, words_P)
                    if node != seen_by and is_it:
                        found.add(node)
    return found


def test_a_neighbor_recovers_nobodys_words():
    """It has all masked words and keys of the sum, its own words, and takes away each mask that it
    knows; and it has the masked words of an earlier roster, which came to no sum."""
    play = Play(NODES[:4])
    roster = play.roster()
    open_ = without_own(play, roster)
    ours = known_masks(play, roster, "a")
    seen = [open_[node] - ours[node] for node in "bcd"] + [play.words["a"]]
    assert np.array_equal(added(seen[:3]), play.sum_of("bcd")), "it sees right"
    earlier = play.roster("a", "b", "c")
    former = known_masks(play, earlier, "a")
    seen += [play.under_masks(earlier)[node] - former[node] for node in "bc"]

    assert recovered(seen, play, "a") == set()


def test_who_told_keys_for_two_rosters_would_be_uncovered():
    """The attack that the rule of one key is for, by which the search above shows that it finds
    something if there is anything."""
    play = Play(NODES[:4])
    whole, fewer = play.roster(), play.roster("a", "b", "c")
    sums = [added([*without_own(play, roster).values()]) for roster in (whole, fewer)]
    assert recovered(sums, play, "a") == {"d"}


def test_masks_of_other_rosters_have_nothing_in_common():
    """Differences of what a node says, one roster after the other, look random."""
    play = Play()
    masked = [
        play.under_masks(play.roster(*nodes))["a"] for nodes in ("abc", "abd", "abcd", "abcde")
    ]
    for one, other in combinations(masked, 2):
        assert len({*(one - other).tolist()}) == WORDS
        assert not np.any(one == other)


def test_masked_words_are_as_likely_for_any_words():
    """Without the key of its own mask, what a node says fits any words: bits are even."""
    zeros = bytes(8 * 20_000)
    masks, others = Masks("a", "boot", secret_of(1)), Play(("b", "c"))
    roster = {"a": masks.public, **others.roster()}
    bits = np.unpackbits(np.frombuffer(masks.mask(zeros, roster), np.uint8))
    assert abs(bits.mean() - 0.5) < 5 * 0.5 / np.sqrt(len(bits))


def test_a_later_life_can_tell_a_key_and_has_other_masks():
    """As long as it has the same secret."""
    play = Play(NODES[:3])
    roster, words = play.roster(), play.words["a"].tobytes()
    later = Masks("a", "again", secret_of(0))
    assert later.key(roster, "boot") == play.masks["a"].key(roster) != later.key(roster)
    assert later.public != play.masks["a"].public
    assert later.mask(words, {**roster, "a": later.public}) != play.masks["a"].mask(words, roster)


def test_masks_that_are_bound_to_lasting_keys_cannot_be_made_in_anothers_name():
    secrets = {node: bytes([number]) * 32 for number, node in enumerate("abcm", 1)}
    public_of = {node: AgreementKeys(secret).public for node, secret in secrets.items()}.get
    words = {node: np.full(4, number, "<u8").tobytes() for number, node in enumerate("abc", 1)}

    def total(*holders):
        masks = {
            n: Masks(n, "boot", secrets[by], public_of)
            for n, by in zip("abc", holders, strict=True)
        }
        roster = {node: one.public for node, one in masks.items()}
        parts = [(one.mask(words[n], roster), one.key(roster)) for n, one in masks.items()]
        return np.frombuffer(Masks.total(parts), "<u8").tolist()

    assert total("a", "b", "c") == [6] * 4
    assert total("a", "m", "m") != [6] * 4
    a, b = (Masks(node, "boot", secrets[node], public_of) for node in "ab")
    assert a.accepts(b.public, "b")
    assert not a.accepts(b.public, "invented")
    assert not a.accepts(Masks("b", "boot", secrets["b"]).public, "b")

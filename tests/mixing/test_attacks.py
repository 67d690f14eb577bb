"""What hostile members send, against the formulas written out."""

import numpy as np
import pytest
import torch

from p2pgan.config.robust import AttackConfig
from p2pgan.errors import ConfigError
from p2pgan.mixing.attacks import Crowd, Liar, attackers, forged
from p2pgan.seeds import stream

NODES = [str(number) for number in range(20)]

OWN_P = torch.tensor([1.0, -2.0, 2.0, 0.0])
RECEIVER_P = torch.tensor([3.0, 1.0, 0.0, 0.0])
KNOWN_KP = torch.tensor([[1.0, 1.0, 1.0, 1.0], [3.0, 1.0, -1.0, 1.0]])


def sent(kind, strength=None, **known):
    config = AttackConfig(kind=kind, strength=strength)  # type: ignore[arg-type]
    return forged(config, OWN_P, stream(0, "0", "attack"), **known)  # type: ignore[arg-type]


def test_as_many_members_are_hostile_as_asked_and_the_same_for_everybody():
    config = AttackConfig(kind="noise", nodes=4)
    hostile = attackers(config, NODES, 3)
    assert len(hostile) == 4
    assert hostile < set(NODES)
    assert attackers(config, NODES, 3) == hostile
    assert attackers(config, NODES, 4) != hostile


def test_members_may_be_named_and_nobody_is_hostile_without_an_attack():
    assert attackers(AttackConfig(kind="noise", members=("7",)), NODES, 0) == {"7"}
    assert attackers(AttackConfig(members=("7",)), NODES, 0) == frozenset()


def test_signs_are_flipped_and_vectors_scaled():
    assert sent("sign-flip").tolist() == [-1.0, 2.0, -2.0, 0.0]
    assert sent("scaled", 3.0).tolist() == [3.0, -6.0, 6.0, 0.0]


def test_noise_is_as_large_as_the_vector_times_the_strength():
    own_P = torch.full((100_000,), 0.5)
    config = AttackConfig(kind="noise", strength=2.0)
    noise_P = forged(config, own_P, stream(0, "0", "attack"))
    assert float(noise_P.std()) == pytest.approx(1.0, rel=0.02)
    assert float(noise_P.mean()) == pytest.approx(0.0, abs=0.02)
    assert torch.equal(noise_P, forged(config, own_P, stream(0, "0", "attack")))


def test_a_free_rider_sends_what_it_has_or_hides_it_in_noise():
    assert sent("free-rider").tolist() == OWN_P.tolist()
    noise_P = sent("noise", 0.1)
    assert torch.equal(sent("free-rider", 0.1), OWN_P + noise_P)


def test_a_liar_that_knows_nobody_sends_any_shape():
    liar, again = (Liar(AttackConfig(kind="noise", nets="G"), "3", 0) for _ in range(2))
    own = OWN_P.view(2, 1, 2)
    first, second = (liar.sent("G", own) for _ in range(2))
    assert first.shape == own.shape
    assert not torch.equal(first, second)
    assert torch.equal(again.sent("G", own), first)
    assert liar.sent("D", own) is own


def test_dissensus_pushes_the_receiver_away_from_the_mean():
    crowd = Crowd.of(KNOWN_KP)
    expected = [3 + 2 * (3 - 2.0), 1 + 2 * (1 - 1.0), 0 + 2 * (0 - 0.0), 0 + 2 * (0 - 1.0)]
    assert sent("dissensus", 2.0, receiver_P=RECEIVER_P, crowd=crowd).tolist() == expected


def test_little_is_so_many_deviations_off_the_mean():
    known = KNOWN_KP.numpy().astype(np.float64)
    expected = known.mean(0) - 1.5 * known.std(0)
    assert sent("little", crowd=Crowd.of(KNOWN_KP)).tolist() == pytest.approx(expected.tolist())


@pytest.mark.parametrize("kind", ["none", "dissensus", "little"])
def test_who_knows_nothing_of_others_sends_its_own_vector_copied(kind):
    vector_P = sent(kind)
    assert torch.equal(vector_P, OWN_P)
    assert vector_P.data_ptr() != OWN_P.data_ptr()


def test_only_the_chosen_networks_are_poisoned():
    assert AttackConfig().poisoned == ()
    assert AttackConfig(kind="noise").poisoned == ("G", "D")
    assert AttackConfig(kind="noise", nets="D").poisoned == ("D",)
    assert AttackConfig(kind="one-class").poisoned == (), "it sends what it has learnt"


def test_an_attack_without_a_number_is_refused():
    with pytest.raises(ConfigError, match=r"attack\.strength"):
        AttackConfig(kind="noise", strength=float("inf"))
    with pytest.raises(ConfigError, match=r"attack\.nodes"):
        AttackConfig(kind="noise", nodes=0)

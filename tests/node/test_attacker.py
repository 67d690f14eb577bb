"""What hostile members of a gossip run say, seen from whoever carries it."""

import dataclasses
from pathlib import Path

import numpy as np
import pytest

from p2pgan.config.robust import AttackConfig
from p2pgan.config.run import RunConfig
from p2pgan.node.attacker import speaker
from p2pgan.protocol import instructions as do
from p2pgan.protocol.frames import Arrival
from p2pgan.run.experiment import Experiment
from p2pgan.run.prepare import prepare
from p2pgan.types import NETS, Net


def attacked(attack: AttackConfig, algorithm: str = "gossip") -> Experiment:
    config = RunConfig(algorithm=algorithm, nodes=4, device="cpu", attack=attack)
    return prepare(config, Path("no-data-needed"))


def order(nets: tuple[Net, ...] = NETS, peer: str = "0") -> do.SendVector:
    return do.SendVector(peer=peer, exchange="x", nets=nets, round=1, clock=1)


def numbers(experiment: Experiment, value: float, nets: tuple[Net, ...] = NETS) -> bytes:
    return b"".join(np.full(experiment.exchanged_size(n), value, "<f4").tobytes() for n in nets)


def test_only_hostile_members_have_somebody_speak_for_them() -> None:
    experiment = attacked(AttackConfig(kind="noise", members=("2",)))
    assert [speaker(experiment, node) is not None for node in "0123"] == [False, False, True, False]
    workers = attacked(AttackConfig(kind="noise", members=("2",)), "fl-gan")
    assert speaker(workers, "2") is None


@pytest.mark.parametrize("nets", ["both", "G", "D"])
def test_the_chosen_networks_are_replaced(nets: str) -> None:
    attack = AttackConfig(kind="sign-flip", members=("2",), nets=nets)  # type: ignore[arg-type]
    experiment = attacked(attack)
    voice = speaker(experiment, "2")
    assert voice is not None
    said = voice.tell(order(), numbers(experiment, 1.0))
    wanted = b"".join(
        numbers(experiment, -1.0 if net in attack.poisoned else 1.0, (net,)) for net in NETS
    )
    assert said == wanted
    assert (
        voice.tell(order(("D",)), numbers(experiment, 1.0, ("D",)))
        == wanted[-len(said) :][len(numbers(experiment, 1.0, ("G",))) :]
    )


def test_it_aims_with_what_it_has_received() -> None:
    experiment = attacked(AttackConfig(kind="dissensus", strength=2.0, members=("2",)))
    voice = speaker(experiment, "2")
    assert voice is not None
    own = numbers(experiment, 9.0)
    assert voice.tell(order(), own) == own, "it knows nobody yet"
    came = Arrival(peer="0", exchange="a", nets=NETS, round=1, data=numbers(experiment, 1.0))
    other = dataclasses.replace(came, peer="1", data=numbers(experiment, 3.0))
    voice.hear([came, other])
    assert voice.tell(order(), own) == numbers(experiment, 1.0 + 2 * (1.0 - 2.0))
    assert voice.tell(order(peer="3"), own) == own, "it has not heard from that one"

"""Networks on their way from one node to another, without anybody in between."""

from pathlib import Path

import numpy as np
import pytest
import torch
from msgspec import structs
from safetensors.torch import save

from p2pgan.compression.formats import words
from p2pgan.config.exchange import CodecConfig, ExchangeConfig
from p2pgan.config.robust import AttackConfig
from p2pgan.config.run import RunConfig
from p2pgan.config.training import TrainConfig
from p2pgan.node.vectors import (
    MALFORMED,
    NORM,
    NOT_FINITE,
    VectorEncoder,
    attacker_of,
    of_networks,
    part,
)
from p2pgan.plan.own_code.registration import register_algorithm
from p2pgan.plan.prepare import prepare
from p2pgan.protocol import instructions as do
from p2pgan.protocol.frames import Arrival
from p2pgan.types import NETS
from p2pgan.user_code import brought
from tests.node.seats import seat_of

FORMATS = ["float32", "bfloat16", "int8"]


def experiment_of(format_="int8", **settings):
    config = RunConfig(nodes=3, device="cpu", codec=CodecConfig(format=format_), **settings)
    return prepare(config, Path("no-data-needed"))


def sent(experiment, nets=NETS, factor=1.0):
    """What every node begins with, times a factor, as another gets it."""
    rows, write = experiment.initial_rows(1), VectorEncoder(experiment)
    data = b"".join(write(net, words(factor * rows[net][0])) for net in nets)
    return Arrival(peer="1", exchange="e", nets=nets, round=1, data=data)


@pytest.mark.parametrize("format_", FORMATS)
@pytest.mark.parametrize("beta1", [0.0, 0.5])
def test_each_network_is_found_in_what_came(format_, beta1):
    experiment = experiment_of(
        format_, exchange=ExchangeConfig(moments="travel"), train=TrainConfig(beta1=beta1)
    )
    bundles = (NETS, ("D",))
    for nets in bundles:
        arrival = sent(experiment, nets)
        assert len(arrival.data) == sum(experiment.codecs[net].bytes for net in nets)
        for net in nets:
            own_E = experiment.initial_rows(1)[net][0]
            torch.testing.assert_close(part(experiment, arrival, net), own_E, rtol=0.01, atol=0.01)


@pytest.mark.parametrize("norm", [0.0, 10.0])
def test_what_is_not_finite_is_refused_whoever_looks_at_norms(norm):
    experiment = experiment_of("int8")
    inspect = of_networks(experiment, seat_of("0", Path()))
    assert inspect(sent(experiment), 1) == ""
    assert inspect(sent(experiment, factor=1000.0), 1) == NORM
    assert inspect(sent(experiment, factor=np.inf), 1) == NOT_FINITE


def test_a_hostile_member_writes_as_all_do():
    experiment = experiment_of(attack=AttackConfig(kind="sign-flip", members=("2",), nets="D"))
    voice = attacker_of(experiment, "2")
    assert voice is not None
    honest = sent(experiment)
    order = do.SendVector(peer="0", exchange="e", nets=NETS, round=1, clock=1)
    told = Arrival(peer="2", exchange="e", nets=NETS, round=1, data=voice.tell(order, honest.data))
    for net, sign in (("G", 1), ("D", -1)):
        came_E = part(experiment, told, net)  # type: ignore[arg-type]
        assert torch.equal(came_E, sign * part(experiment, honest, net))  # type: ignore[arg-type]


def test_peers_with_other_formats_refuse_each_other():
    """And so do those of whom one leaves out moments that the other needs."""
    travels = ExchangeConfig(moments="travel")
    known = {experiment_of(format_).architecture for format_ in FORMATS}
    for beta1 in (0.0, 0.5):
        settings = {"exchange": travels, "train": TrainConfig(beta1=beta1)}
        known.add(experiment_of("float32", **settings).architecture)
    assert len(known) == 5


def attacked(attack, algorithm="gossip"):
    config = RunConfig(algorithm=algorithm, nodes=4, device="cpu", attack=attack)
    return prepare(config, Path("no-data-needed"))


def order(nets=NETS, peer="0"):
    return do.SendVector(peer=peer, exchange="x", nets=nets, round=1, clock=1)


def numbers(experiment, value, nets=NETS):
    return b"".join(np.full(experiment.exchanged_size(n), value, "<f4").tobytes() for n in nets)


def test_only_hostile_members_have_somebody_speak_for_them():
    experiment = attacked(AttackConfig(kind="noise", members=("2",)))
    assert [attacker_of(experiment, node) is not None for node in "0123"] == [
        False,
        False,
        True,
        False,
    ]
    workers = attacked(AttackConfig(kind="noise", members=("2",)), "fl-gan")
    assert attacker_of(workers, "2") is None


@pytest.mark.parametrize("nets", ["both", "G", "D"])
def test_the_chosen_networks_are_replaced(nets):
    attack = AttackConfig(kind="sign-flip", members=("2",), nets=nets)  # type: ignore[arg-type]
    experiment = attacked(attack)
    voice = attacker_of(experiment, "2")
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


def test_it_aims_with_what_it_has_received():
    experiment = attacked(AttackConfig(kind="dissensus", strength=2.0, members=("2",)))
    voice = attacker_of(experiment, "2")
    assert voice is not None
    own = numbers(experiment, 9.0)
    assert voice.tell(order(), own) == own, "it knows nobody yet"
    came = Arrival(peer="0", exchange="a", nets=NETS, round=1, data=numbers(experiment, 1.0))
    other = structs.replace(came, peer="1", data=numbers(experiment, 3.0))
    voice.hear([came, other])
    assert voice.tell(order(), own) == numbers(experiment, 1.0 + 2 * (1.0 - 2.0))
    assert voice.tell(order(peer="3"), own) == own, "it has not heard from that one"


@pytest.mark.filterwarnings("ignore:a neighbor's message could not be read")
def test_the_gate_checks_what_an_own_message_stands_for():
    code = brought(f"{Path(__file__).parents[2] / 'examples/rules/top_k.py'}:top_k", "--algorithm")
    experiment = experiment_of("float32", algorithm=register_algorithm(code))
    inspect = of_networks(experiment, seat_of("0", Path()))

    def reason(place=3, weight=0.1, **more):
        entries = {"places": torch.tensor([place]).int(), "weights": torch.tensor([weight]).half()}
        data = save({f"G.{name}": one for name, one in (entries | more).items()})
        return inspect(Arrival(peer="1", exchange="e", nets=("G",), round=1, data=data), 1)

    assert reason() == ""
    assert reason(weight=60_000.0) == NORM
    assert reason(weight=np.inf) == reason(place=10**9) == MALFORMED
    assert reason(unknown=torch.ones(1)) == reason(weights=torch.ones(1, 1).half()) == MALFORMED
    assert inspect(sent(experiment), 1) == MALFORMED  # whole networks
    head = b'{"G.places":{"dtype":"I32","shape":[0,%d],"data_offsets":[0,0]}}' % 2**63
    too_wide = structs.replace(sent(experiment), data=len(head).to_bytes(8, "little") + head)
    assert inspect(too_wide, 1) == MALFORMED

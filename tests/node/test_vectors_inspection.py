"""What the numbers of vectors are held against, in every role."""

import dataclasses
import math
from pathlib import Path

import numpy as np
import pytest
import torch
from msgspec.structs import replace

from p2pgan.compression.formats import words
from p2pgan.config.exchange import ExchangeConfig, FederatedConfig, GateConfig, SplitConfig
from p2pgan.config.run import RunConfig
from p2pgan.config.training import JudgesConfig, TrainConfig
from p2pgan.gan.judges import Opinion
from p2pgan.gan.models import model
from p2pgan.mixing.guard import Segment, norms
from p2pgan.node.md_gan import Parties
from p2pgan.node.md_payloads import Payloads
from p2pgan.node.vectors import (
    MALFORMED,
    NORM,
    NOT_FINITE,
    inspection,
    network_parts,
    of_discriminators,
    of_feedback,
    of_networks,
    of_updates,
)
from p2pgan.plan.prepare import prepare
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.vectors.gate import FAULTS
from p2pgan.types import NETS
from tests.node.seats import seat_of

SEAT = seat_of("0", Path())


def experiment_of(**changes):
    return prepare(RunConfig(nodes=4, device="cpu", **changes), Path())


def arrival(data, nets=NETS, purpose="mix", peer="1", slot=0):
    return Arrival(
        peer=peer, exchange="e", nets=nets, round=1, data=data, purpose=purpose, slot=slot
    )


def scaled(data, factor, begin=0, end=None):
    """A vector of which some numbers are larger."""
    values = np.frombuffer(data, "<f4").copy()
    values[begin:end] *= factor
    return values.tobytes()


def own(experiment):
    rows = experiment.initial_rows(1)
    return b"".join(words(rows[net][0, : experiment.exchanged_size(net)]) for net in NETS)


def test_the_reason_is_one_that_counts_as_a_fault():
    assert NORM in FAULTS


def test_networks_of_the_run_come_in_and_scaled_ones_do_not():
    experiment = experiment_of()
    inspect, data = of_networks(experiment, SEAT), own(experiment)
    assert inspect(arrival(data), 1) == ""
    assert inspect(arrival(scaled(data, 3.0)), 1) == ""
    for factor in (100.0, 1000.0, -1000.0, 1e30):
        assert inspect(arrival(scaled(data, factor)), 1) == NORM


def test_one_layer_out_of_proportion_is_enough():
    """The last weights of the discriminator, a hundredth of it: its whole norm hardly changes."""
    experiment = experiment_of()
    inspect, data = of_networks(experiment, SEAT), own(experiment)
    assert inspect(arrival(scaled(data, 100.0, -129)), 1) == NORM


def test_what_is_usual_of_a_network_holds_whatever_it_travels_with():
    """Networks that have grown in a long training, and come together for the first time."""
    experiment = experiment_of(algorithm="gossip-ind")
    inspect, data = of_networks(experiment, SEAT), own(experiment)
    size = 4 * experiment.model.networks["G"].size
    for round_ in range(1, 1000):
        grown = math.sqrt(1 + round_)
        assert inspect(arrival(scaled(data[:size], grown), ("G",)), round_) == ""
        assert inspect(arrival(scaled(data[size:], grown), ("D",)), round_) == ""
    assert inspect(arrival(scaled(data, 30.0), purpose="judge"), 1000) == ""


def test_nobody_looks_if_nobody_wants_it():
    experiment = experiment_of(gate=GateConfig(norm=0))
    inspect, data = of_networks(experiment, SEAT), own(experiment)
    assert inspect(arrival(scaled(data, 1000.0)), 1) == ""


@pytest.mark.parametrize("moments", ["stay", "travel"])
def test_movements_are_known_by_the_first_that_come(moments):
    settings = {"exchange": ExchangeConfig(moments=moments), "train": TrainConfig(tracking=True)}
    experiment = experiment_of(algorithm="ad-psgd", **settings)
    inspect = of_networks(experiment, SEAT)
    end = experiment.exchanged_size("G")
    begin = end - experiment.model.networks["G"].size
    data = np.frombuffer(own(experiment), "<f4").copy()
    data[begin:end] = 1e-3
    for round_ in (1, 2):
        assert inspect(arrival(data.tobytes()), round_) == ""
    assert inspect(arrival(scaled(data.tobytes(), 1e4, begin, end)), 2) == NORM


def test_moments_are_known_by_the_first_that_come():
    experiment = experiment_of(exchange=ExchangeConfig(moments="travel"))
    inspect = of_networks(experiment, SEAT)
    size = experiment.model.networks["G"].size
    data = np.frombuffer(own(experiment), "<f4").copy()
    data[size : 3 * size] = 1e-3
    assert inspect(arrival(data.tobytes()), 1) == ""
    assert inspect(arrival(data.tobytes()), 2) == ""
    for begin in (size, 2 * size):
        spoilt = scaled(data.tobytes(), 1e5, begin, begin + size)
        assert inspect(arrival(spoilt), 2) == NORM


@pytest.mark.parametrize("name", ["mlp-digits", "cnn-mnist-small", "cnn-cifar10"])
def test_every_tensor_of_a_network_is_a_part(name):
    network = model(name).generator
    vector = network.initial_vector(np.random.default_rng(0), "he")
    parts = network_parts(network, vector, network.size)
    assert [part.values for part in parts] == [slot.size for slot in network.slots]
    assert (norms(vector.numpy(), parts) <= [part.norm * 1.0001 for part in parts]).all()
    assert all(part.norm > 0 for part in parts), "biases that begin at 0 will not stay there"
    with_moments = network_parts(network, vector, 3 * network.size)
    assert sum(part.values for part in with_moments) == 3 * network.size


def refused(inspect, honest, hostile):
    """Whether one is taken, and the other is not once something is known."""
    assert [inspect(replace(honest, round=round_), round_) for round_ in (1, 2)] == ["", ""]
    return inspect(replace(hostile, round=2), 2) == NORM


@pytest.mark.parametrize("send", ["weights", "deltas"])
def test_updates_pass_the_gate(send):
    experiment = experiment_of(algorithm="fl-gan", fl=FederatedConfig(send=send))
    data = own(experiment)
    if send == "deltas":
        data = scaled(data, 0.01)
    inspect = of_updates(experiment, seat_of("coordinator", Path()))
    hostile = arrival(scaled(data, 1000.0), purpose="update")
    assert refused(inspect, arrival(data, purpose="update"), hostile)


def test_moved_discriminators_may_have_seen_steeper_gradients():
    """Adam's moments are gradients, which grow many times in the first rounds of honest runs."""
    parties = Parties(experiment_of(algorithm="md-gan"))
    inspect, size = of_discriminators(parties), parties.network(1).size
    row = parties.discriminator_row(1)[0]
    row[size:] = 1e-6
    data = words(row)

    def moved(factor, begin, end):
        return arrival(scaled(data, factor, begin, end), ("D",), "move", slot=1)

    first, second = (size, 2 * size), (2 * size, 3 * size)
    assert [inspect(moved(1.0, *first), round_) for round_ in (1, 2)] == ["", ""]
    assert inspect(moved(20.0, *first), 3) == ""
    assert inspect(moved(20.0**2, *second), 3) == ""
    assert inspect(moved(1000.0, *first), 3) == NORM
    assert inspect(moved(1000.0**2, *second), 3) == NORM
    assert inspect(moved(20.0, 0, size), 3) == NORM, "weights grow slowly"


def test_discriminators_and_generated_images_pass_the_gate():
    experiment = experiment_of(algorithm="md-gan", md=SplitConfig(moments="reset"))
    parties = Parties(experiment)
    inspect = of_discriminators(parties)
    row = words(parties.discriminator_row(1)[0, : parties.network(1).size])
    moved, scaled_up = (
        arrival(data, ("D",), "move", slot=1) for data in (row, scaled(row, 1000.0))
    )
    assert refused(inspect, moved, scaled_up)
    images = words(torch.ones(Payloads.of(parties).batches_bytes // 4))
    batches, bright = (arrival(data, (), "batches") for data in (images, scaled(images, 100.0)))
    assert refused(inspect, batches, bright)


@pytest.mark.parametrize("images", ["float32", "bytes"])
def test_batches_of_many_classes_pass_the_gate(images, monkeypatch):
    """White images, whose bytes would be NaN as float32."""
    parties = Parties(experiment_of(algorithm="md-gan", md=SplitConfig(images=images)))
    payloads = dataclasses.replace(Payloads.of(parties), classes=5000)
    monkeypatch.setattr(Payloads, "of", lambda parties: payloads)
    white, labels_B = torch.ones(payloads.shape), torch.full(payloads.shape[:1], 4999)
    usual, large = (
        arrival(2 * payloads.batch(factor * white, labels_B), (), "batches") for factor in (1, 1e6)
    )
    assert refused(of_discriminators(parties), usual, large)


@pytest.mark.parametrize("norm", [0.0, 10.0])
def test_with_bytes_the_inspection_finds_what_is_not_finite(norm):
    md, gate = SplitConfig(images="bytes"), GateConfig(norm=norm)
    parties = Parties(experiment_of(algorithm="md-gan", md=md, gate=gate))
    inspect, payloads = of_discriminators(parties), Payloads.of(parties)
    diverged = payloads.batch(torch.full(payloads.shape, math.nan), torch.empty(0))
    assert inspect(arrival(2 * diverged, (), "batches"), 1) == NOT_FINITE
    row = words(parties.discriminator_row(1))
    assert inspect(arrival(row, ("D",), "move", slot=1), 1) == ""
    assert inspect(arrival(scaled(row, math.nan, 0, 1), ("D",), "move", slot=1), 1) == NOT_FINITE


@pytest.mark.parametrize("share", [1.0, 0.1])
@pytest.mark.parametrize("rule", ["mean", "odds"])
def test_feedback_passes_the_gate(share, rule):
    md, judges = SplitConfig(share=share), JudgesConfig(rule=rule)
    experiment = experiment_of(algorithm="md-gan", md=md, judges=judges)
    parties = Parties(experiment)
    payloads = Payloads.of(parties)
    rng = torch.Generator().manual_seed(0)
    gradient = torch.randn(payloads.shape, generator=rng) * 1e-3
    logits_B = None if rule == "mean" else torch.ones(payloads.shape[0])
    honest, hostile = (
        arrival(payloads.feedback(Opinion(said, logits_B)), (), "feedback")
        for said in (gradient, 1000 * gradient)
    )
    assert refused(of_feedback(parties), honest, hostile)


@pytest.mark.parametrize("purpose", ["gift", "mix", "swap", "model"])
def test_a_new_node_takes_networks_that_have_grown_with_their_age(purpose):
    experiment = experiment_of(iterations=4_000_000)
    inspect = of_networks(experiment, SEAT)
    grown = arrival(scaled(own(experiment), 20.0), purpose=purpose)
    assert inspect(grown, 0) == NORM
    assert inspect(replace(grown, round=100_000), 0) == ""
    assert inspect(replace(grown, round=100_000, data=scaled(grown.data, 100.0)), 0) == NORM


def test_no_vector_counts_as_older_than_the_run():
    experiment = experiment_of()
    grown = replace(arrival(scaled(own(experiment), 20.0)), round=10**9)
    assert of_networks(experiment, SEAT)(grown, 0) == NORM


def test_a_coordinator_that_resumes_while_gradients_vanish_takes_later_ones():
    parties = Parties(experiment_of(algorithm="md-gan"))
    inspect, values = of_feedback(parties), Payloads.of(parties).values
    for round_, (norm, verdict) in enumerate([(5e-5, ""), (0.6, ""), (600, NORM)], 200):
        data = words(torch.full((values,), norm / math.sqrt(values)))
        assert inspect(replace(arrival(data, (), "feedback"), round=round_), 0) == verdict


@pytest.mark.parametrize(
    ("values", "reason"),
    [([1, 100], ""), ([100, 100], NORM), ([1, 10_000], NORM), ([1, math.inf], NOT_FINITE)],
)
def test_each_piece_of_a_vector_is_held_against_its_own_norm(values, reason):
    pieces = [("small", [Segment(1, 1.0)]), ("large", [Segment(1, 100.0)])]
    inspect = inspection(10.0, lambda _: pieces, lambda one: np.frombuffer(one.data, "<f4"))
    assert inspect(arrival(np.array(values, "<f4").tobytes()), 1) == reason
    assert inspect(arrival(b"odd"), 1) == MALFORMED

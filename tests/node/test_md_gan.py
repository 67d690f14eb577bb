"""What a configuration stands for in MD-GAN; the same for simulator and daemons."""

import dataclasses
from pathlib import Path

import numpy as np
import pytest
import torch

from p2pgan.config.exchange import SplitConfig
from p2pgan.config.robust import RobustConfig
from p2pgan.config.run import RunConfig
from p2pgan.config.training import TrainConfig
from p2pgan.gan.judges import Opinion
from p2pgan.gan.model import Network
from p2pgan.gan.models import MODELS, model
from p2pgan.mixing.coordinator import first_places
from p2pgan.node.md_gan import Parties
from p2pgan.node.md_payloads import Payloads
from p2pgan.plan.prepare import prepare
from p2pgan.seeds import EVERYONE, stream

DIGITS = model("mlp-digits")
P = DIGITS.discriminator.size


def parties(**settings):
    defaults = {
        "algorithm": "md-gan",
        "nodes": 4,
        "iterations": 40,
        "device": "cpu",
    }
    return Parties(prepare(RunConfig(**defaults | settings), Path("no-data-needed")))


@pytest.fixture
def narrow(monkeypatch):
    """A second model for the same images."""
    layers = DIGITS.discriminator.layers
    network = Network((*layers[:2], *layers[4:]))
    other = dataclasses.replace(DIGITS, name="narrow", discriminator=network)
    monkeypatch.setitem(MODELS, "narrow", lambda: other)
    return other


def test_there_is_one_discriminator_per_worker_unless_somebody_says():
    assert parties().discriminators == 4
    assert parties(md=SplitConfig(discriminators=3)).discriminators == 3


def test_batches_are_counted_on_the_discriminators():
    assert parties(nodes=10).batches == 3
    assert parties(nodes=10, md=SplitConfig(discriminators=3)).batches == 1
    assert parties(md=SplitConfig(batches=4)).batches == 4


def test_feedback_on_the_same_images_is_made_one_by_the_rule():
    """Slots 0, 2 and 4 judge the second of two batches, 1 and 3 the first; 5 is silent."""
    given = parties(nodes=6, md=SplitConfig(batches=2), robust=RobustConfig(generator="median"))
    values = [1.0, 5.0, 2.0, 5.0, 1e30]
    feedback = {
        slot: Opinion(torch.full(given.batch_shape, value)) for slot, value in enumerate(values)
    }
    got = given.combined(feedback).flatten(1)[:, 0]
    assert got.tolist() == pytest.approx([2 / 5 * 5, 3 / 5 * 2])


@pytest.mark.parametrize(("batches", "own"), [(1, 1), (2, 2), (4, 2)])
def test_who_is_served_alone_gets_as_many_batches_as_it_needs(batches, own):
    assert parties(md=SplitConfig(batches=batches)).own_batches == own


def test_architectures_are_dealt_in_turn(narrow):
    dealt = parties(md=SplitConfig(models=("mlp-digits", "narrow")))
    assert [dealt.model(slot).name for slot in range(4)] == ["mlp-digits", "narrow"] * 2
    assert dealt.network(1).size < dealt.network(0).size
    assert [parties().model(slot) for slot in range(2)] == [DIGITS] * 2


def test_discriminators_begin_different_or_the_same():
    """With Adam's moments, still 0, behind the network."""
    different = parties()
    rows = torch.cat([different.discriminator_row(slot) for slot in range(3)])
    assert rows.shape == (3, 3 * P)
    assert not rows[:, P:].any()
    assert len({row.numpy().tobytes() for row in rows}) == 3
    same = parties(md=SplitConfig(initial="same"))
    rows = torch.cat([same.discriminator_row(slot) for slot in range(3)])
    assert torch.equal(rows[0], rows[1])
    assert torch.equal(rows[0], rows[2])


def test_a_discriminator_does_not_depend_on_how_many_there_are():
    """A daemon makes its own alone."""
    assert torch.equal(parties().discriminator_row(1), parties(nodes=9).discriminator_row(1))


def test_the_generator_begins_as_that_of_the_other_systems():
    """The same seed under several algorithms starts from the same generator."""
    row = parties(seed=3).generator_row()
    size = DIGITS.generator.size
    rng = stream(3, EVERYONE, "initial-weights")
    assert row.shape == (1, size)
    assert torch.equal(row[0], DIGITS.generator.initial_vector(rng, "he"))
    with_mean = parties(seed=3, train=TrainConfig(ema=0.9)).generator_row()
    assert torch.equal(with_mean, torch.cat([row, row], 1))


def test_the_running_mean_follows_the_generator():
    prepared = parties(train=TrainConfig(ema=0.9))
    row = prepared.generator_row()
    source, size = prepared.source(row), DIGITS.generator.size
    start = row.clone()
    with torch.inference_mode():
        made = source.generate(1)
        source.learn(made, torch.ones_like(made.images))
    moved = row - start
    assert moved[0, :size].any()
    torch.testing.assert_close(moved[0, size:], 0.9 * moved[0, :size], rtol=1e-2, atol=1e-6)


def test_the_game_is_as_configured():
    game = parties(train=TrainConfig(loss="hinge", discriminator_steps=3)).game
    assert (game.loss.name, game.discriminator_steps, game.conditional) == ("hinge", 3, False)


def test_places_are_drawn_from_the_coordinators_stream():
    """Each time from its start, so that whoever asks first changes nothing."""
    prepared = parties(nodes=9, md=SplitConfig(discriminators=3), seed=2)
    places = [first_places(prepared.plan.nodes, 3, prepared.draws()) for _ in range(2)]
    assert places[0] == places[1]


@pytest.mark.parametrize("largest", [0.5, 1.0, 7.0])
@pytest.mark.parametrize("classes", [0, 1000])
def test_bytes_are_the_nearest_level_and_labels_exact(largest, classes):
    """27 values, which do not fill whole words."""
    layout = Payloads((3, 1, 3, 3), classes, 1.0, has_bytes=True)
    images = torch.rand(2, *layout.shape, generator=torch.Generator().manual_seed(0)) * 2 - 1
    images = images * largest
    labels_KB = torch.tensor([[0, 256, 999], [255, 1, 300]]) * bool(classes)
    data = b"".join(map(layout.batch, images, labels_KB, strict=True))
    assert len(data) == layout.batches_bytes == 2 * (4 + 28 + 12 * bool(classes))
    got = layout.batches([data], torch.device("cpu"))
    assert torch.equal(torch.cat([fakes.labels_NB for fakes in got]), labels_KB)
    assert torch.equal(torch.cat([fakes.images for fakes in got]), layout.as_received(images))
    for batch, fakes in zip(images, got, strict=True):
        values = batch.flatten().tolist()
        scale = max(1.0, *map(abs, values))
        levels = [scale * (level / 127.5 - 1) for level in range(256)]
        wanted = [levels[np.abs(np.array(levels) - value).argmin()] for value in values]
        assert fakes.images.flatten().tolist() == pytest.approx(wanted, abs=1e-6 * scale)


@pytest.mark.parametrize("value", [np.nan, np.inf, -np.inf])
def test_bytes_do_not_hide_a_diverged_batch(value):
    images = torch.zeros(2, 3, 1, 3, 3)
    images[1, 0, 0, 0, 0] = value
    got = Payloads((3, 1, 3, 3), 0, 1.0, has_bytes=True).as_received(images)
    assert got[0].isfinite().all()
    assert not got[1].isfinite().any()

"""What a configuration stands for, and that a node meets the same in any company."""

import dataclasses
import os
from pathlib import Path

import msgspec
import numpy as np
import pytest
import torch

from p2pgan.config.exchange import ExchangeConfig
from p2pgan.config.run import RunConfig
from p2pgan.config.training import ScoreConfig, TrainConfig
from p2pgan.data.samplers import BatchSampler
from p2pgan.errors import ConfigError, DataError, OverlayError, P2PGanError
from p2pgan.gan.models import model
from p2pgan.pixels import to_float
from p2pgan.plan.batches import BATCHES_AT_ONCE, ShardBatches
from p2pgan.plan.prepare import prepare
from p2pgan.types import NETS
from tests.plan.experiments import NOWHERE, complaint, experiment


def test_open_settings_are_resolved():
    config = experiment(nodes=None, iterations=3000).config
    assert (config.nodes, config.model, config.batch_size) == (10, "mlp-digits", 16)
    assert (config.exchange_every, config.exchange_epochs) == (20, None)
    assert config.device == "auto"


def test_what_was_resolved_prepares_the_same_again():
    """`run.toml` given back as `--config` is the same run."""
    first = experiment(exchange_epochs=0.3, partition="dirichlet:2")
    again = prepare(first.config, NOWHERE)
    assert again.config == first.config
    assert all(np.array_equal(again.shards[node], first.shards[node]) for node in first.nodes)


def test_a_node_alone_trains_as_in_company():
    """A daemon's node has the shard, initial weights, batches and latents of the simulator's."""
    prepared = experiment(nodes=4, seed=5)
    together = prepared.cohort(prepared.nodes)
    losses = together.train(6)
    for index in (0, 2):
        alone = prepared.cohort([prepared.nodes[index]])
        own = alone.train(6)
        for net in NETS:
            difference = alone.vectors[net][0] - together.vectors[net][index]
            assert difference.abs().max() < 1e-5
        assert own.d[0] == pytest.approx(losses.d[index], abs=1e-4)
        assert own.g[0] == pytest.approx(losses.g[index], abs=1e-4)


def test_all_start_with_the_same_weights_and_no_shared_memory():
    cohort = experiment().cohort(["0", "1"])
    for net in NETS:
        first, second = cohort.vectors[net]
        assert torch.equal(first, second)
        first.add_(1.0)
        assert not torch.equal(first, second)


def test_moments_that_travel_begin_at_0_behind_the_network():
    plain, travel = (
        experiment(exchange=ExchangeConfig(moments=moments)).initial_rows(2)
        for moments in ("stay", "travel")
    )
    for net in NETS:
        size = plain[net].shape[1]
        assert travel[net].shape == (2, 3 * size)
        assert torch.equal(travel[net][:, :size], plain[net])
        assert not travel[net][:, size:].any()


@pytest.mark.parametrize("moments", ["stay", "travel"])
def test_a_generator_and_its_running_mean_start_alike_and_part(moments):
    """The networks train as if nobody kept a mean of them, and are exchanged without it."""
    exchange = ExchangeConfig(moments=moments)
    plain, other = (
        experiment(exchange=exchange, train=TrainConfig(ema=ema)).cohort(["0", "1"])
        for ema in (0.0, 0.1)
    )
    assert plain.scored.data_ptr() == plain.vectors["G"].data_ptr()
    assert torch.equal(other.scored, other.vectors["G"])
    wanted_NP = other.scored.clone()
    for _ in range(3):
        plain.train(1)
        other.train(1)
        wanted_NP = 0.1 * wanted_NP + 0.9 * other.vectors["G"]
        torch.testing.assert_close(other.scored, wanted_NP)
        for net in NETS:
            assert torch.equal(plain.exchanged[net], other.exchanged[net])
    assert not torch.equal(other.scored, other.vectors["G"])


@pytest.mark.parametrize("init", ["he", "glorot"])
def test_the_seed_and_the_scheme_decide_the_initial_weights(init):
    def generator(seed, scheme):
        prepared = experiment(seed=seed, train=TrainConfig(init=scheme))
        return prepared.cohort(["0"]).vectors["G"][0]

    assert torch.equal(generator(1, init), generator(1, init))
    assert not torch.equal(generator(1, init), generator(2, init))
    assert not torch.equal(generator(1, "he"), generator(1, "glorot"))


def test_batches_are_the_shards_images_as_floats():
    """Each node's own stream decides which; a block asks for its nodes only."""
    prepared = experiment()
    dataset, rng = prepared.dataset, np.random.default_rng
    shards = [np.arange(40), np.arange(40, 90), np.arange(90, 130)]
    samplers = [BatchSampler(shard, 4, rng(node)) for node, shard in enumerate(shards)]
    (batch,) = ShardBatches(prepared.images_of([]), samplers, torch.device("cpu"))(range(1, 3), 1)
    for row, node in enumerate((1, 2)):
        (chosen,) = BatchSampler(shards[node], 4, rng(node)).take(1)
        assert np.array_equal(batch.images[row].numpy(), to_float(dataset.images[chosen]))
        assert np.array_equal(batch.labels_NB[row].numpy(), dataset.labels[chosen])


class CountingSampler:
    """A sampler of one image a batch that notes what it was asked for."""

    def __init__(self):
        self.asked = []

    def take(self, count):
        start = sum(self.asked)
        self.asked.append(count)
        return np.arange(start, start + count)[:, None]


def test_a_long_round_draws_its_batches_in_portions():
    """A round of millions of iterations must not fill the memory with indices."""
    dataset = experiment().images_of([])
    sampler = CountingSampler()
    count = 2 * BATCHES_AT_ONCE + 1
    batches = ShardBatches(dataset, [sampler], torch.device("cpu"))
    labels = [int(batch.labels_NB) for batch in batches(range(1), count)]
    assert sampler.asked == [BATCHES_AT_ONCE, BATCHES_AT_ONCE, 1]
    assert labels == dataset.labels[:count].tolist()


@pytest.mark.parametrize(("epochs", "every"), [(1.0, 33), (0.5, 17), (2.0, 67), (1e-6, 1)])
def test_epochs_become_iterations_of_the_mean_shard(epochs, every):
    """1600 training images on 3 nodes are 533 each, 33 batches of 16."""
    assert experiment(exchange_epochs=epochs).exchange_every == every


def test_epochs_of_unequal_shards_are_common_to_all():
    unequal = experiment(exchange_epochs=1.0, partition="quantity:2", seed=1)
    assert len({len(shard) for shard in unequal.shards.values()}) > 1
    assert unequal.exchange_every == 33


def test_fewer_images_are_dealt_to_all_nodes():
    experiment = prepare(RunConfig(nodes=4, images=200, seed=3), Path("unused"))
    assert len(experiment.dataset.images) == 200
    assert sorted(np.concatenate(list(experiment.shards.values())).tolist()) == list(range(200))
    again = prepare(RunConfig(nodes=2, images=200, seed=3), Path("unused"))
    whole = prepare(RunConfig(nodes=2, seed=3), Path("unused"))
    assert again.score_real() == whole.score_real()
    assert (again.dataset.images == experiment.dataset.images).all()


def test_too_many_nodes_are_refused_before_an_overlay_is_made():
    """A complete overlay of a billion nodes would never be finished."""
    text = complaint(DataError, nodes=10**9)
    assert "at most 100 nodes, so that each gets a batch of 16" in text
    assert len(experiment(nodes=100).shards) == 100


def test_a_batch_larger_than_the_data_blames_the_batch():
    text = complaint(DataError, nodes=2, batch_size=1601)
    assert "got `1601` - at --batch-size" in text


@pytest.mark.parametrize(
    ("settings", "nearest"),
    [
        ({"algorithm": "gosip"}, "gossip"),
        ({"overlay": "rign"}, "ring"),
        ({"dataset": "digts"}, "digits"),
        ({"model": "mlp-digit"}, "mlp-digits"),
        ({"partition": "by-clas"}, "by-class:K"),
        ({"train": TrainConfig(loss="hing")}, "hinge"),
        ({"score": ScoreConfig(scorer="digit")}, "digits"),
    ],
)
def test_unknown_names_come_with_the_nearest(settings, nearest):
    assert f"(hint: did you mean `{nearest}`?)" in complaint(P2PGanError, **settings)


def test_a_model_of_other_images():
    text = complaint(ConfigError, model="mlp-mnist")
    assert "(1, 28, 28) - at --model" in text
    assert "try `mlp-digits`" in text


def test_a_scorer_of_other_images():
    text = complaint(ConfigError, score=ScoreConfig(scorer="mnist"))
    assert " - at score.scorer" in text


@pytest.mark.slow
def test_batch_norm_needs_more_than_one_image():
    data_dir = Path(os.environ.get("P2PGAN_DATA_DIR", "/nonexistent"))
    if not (data_dir / "mnist").is_dir():
        pytest.skip("no `mnist` in P2PGAN_DATA_DIR")
    config = RunConfig(dataset="mnist", model="cnn-mnist-ch4", nodes=2, batch_size=1)
    with pytest.raises(ConfigError, match=r"at least 2, .*batch norm.*--batch-size"):
        prepare(config, data_dir)


def test_a_model_without_classes_cannot_be_conditional():
    assert "train.conditional" in complaint(ConfigError, train=TrainConfig(conditional=True))


def test_a_disconnected_overlay(tmp_path):
    path = tmp_path / "two.edges"
    path.write_text("a b\nc d\n")
    text = complaint(OverlayError, overlay=str(path), nodes=None)
    assert all(f"`{node}`" in text for node in "ac")
    accepted = experiment(overlay=str(path), nodes=None, allow_disconnected=True)
    assert accepted.nodes == ("a", "b", "c", "d")


@pytest.mark.skipif(torch.cuda.is_available(), reason="there is a CUDA device")
def test_cuda_without_a_device():
    assert "--device cpu" in complaint(ConfigError, device="cuda")


@pytest.mark.parametrize(
    ("settings", "same"),
    [
        ({"seed": 3}, True),
        ({"nodes": 2, "partition": "by-class"}, True),
        ({"exchange": ExchangeConfig(fanout=2)}, True),
        ({"train": TrainConfig(loss="hinge")}, True),
        ({"exchange": ExchangeConfig(probability=0.5, staleness="polynomial:1")}, True),
        ({"algorithm": "gossip-ind"}, False),
        ({"algorithm": "gosgd"}, False),
        ({"algorithm": "push-sum"}, False),
        ({"algorithm": "ad-psgd"}, False),
        ({"exchange": ExchangeConfig(moments="reset")}, False),
        ({"exchange": ExchangeConfig(moments="travel")}, False),
    ],
)
def test_the_architecture_says_who_can_exchange(settings, same):
    assert (experiment().architecture == experiment(**settings).architecture) is same


def test_the_architecture_of_another_model_differs():
    """Conditional networks have the vectors of unconditional ones, but expect other latents."""
    plain = experiment()
    train = TrainConfig(conditional=True)
    others = [
        dataclasses.replace(plain, model=model("mlp-mnist")),
        dataclasses.replace(plain, model=model("cnn-mnist")),
        dataclasses.replace(plain, config=msgspec.structs.replace(plain.config, train=train)),
        dataclasses.replace(plain, config=msgspec.structs.replace(plain.config, final="agree")),
    ]
    assert len({each.architecture for each in (plain, *others)}) == 5


@pytest.mark.skipif(not torch.cuda.is_available(), reason="no CUDA device")
@pytest.mark.filterwarnings("ignore:Synchronization debug mode is a prototype")
def test_a_round_on_a_gpu_never_waits_for_it():
    """Batches, latents and steps are queued ahead; one value read back would drain the queue."""
    cohort = experiment(device="cuda").cohort(["0", "1", "2"])
    cohort.train(2)  # kernels are loaded, memory is taken
    torch.cuda.set_sync_debug_mode("error")
    try:
        ((nodes, block),) = cohort.blocks.items()
        feed = cohort._feed(nodes, 4)
        with torch.inference_mode(), block.loaded():
            for _ in range(4):
                block.iterate(feed)
    finally:
        torch.cuda.set_sync_debug_mode("default")

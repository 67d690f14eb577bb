"""A coordinator's experiment, with images and without."""

from pathlib import Path

import pytest

from p2pgan.config.exchange import FederatedConfig, SplitConfig
from p2pgan.config.run import RunConfig
from p2pgan.config.training import JudgesConfig, PrivacyConfig, TrainConfig
from p2pgan.data.benchmarks.read import MissingDataError
from p2pgan.errors import ConfigError
from p2pgan.node.roles import check_algorithm
from p2pgan.plan.facts import with_worker
from p2pgan.plan.placement import device_of
from p2pgan.plan.prepare import prepare
from tests.sites import write_sites

SYSTEMS = ("fl-gan", "md-gan")


def config(**settings):
    usual = {"algorithm": "fl-gan", "nodes": 3, "model": "mlp-digits", "device": "cpu"}
    return RunConfig(**{**usual, **settings})


def coordinator(say=lambda line: None, **settings):
    return prepare(config(**settings), Path("nowhere"), say, is_coordinator=True)


@pytest.fixture(scope="module")
def sites(tmp_path_factory):
    return write_sites(tmp_path_factory.mktemp("sites"))


@pytest.mark.parametrize("algorithm", SYSTEMS)
@pytest.mark.parametrize("dataset", ["mnist", "folder:scans", "own"])
def test_a_coordinator_needs_no_images(algorithm, dataset):
    said = []
    found = coordinator(said.append, algorithm=algorithm, dataset=dataset, model=None)
    assert not found.scoring.can_score
    assert [line for line in said if "does not score" in line] == said != []
    assert any("statistics of theirs" in line for line in said) == (dataset == "own")
    assert found.data_name == dataset.partition(":")[0]
    assert found.size_of("0") is None


@pytest.mark.parametrize("algorithm", SYSTEMS)
def test_it_agrees_with_workers_that_bring_their_own(algorithm, sites):
    worker = prepare(config(algorithm=algorithm, data=str(sites / "a")), Path("nowhere"))
    own = {"dataset": "own"}, {"data": str(sites / "b")}, {"dataset": f"sites:{sites}"}
    for images in own:
        found = coordinator(algorithm=algorithm, **images)
        assert found.architecture == worker.architecture
        assert found.scoring.can_score == (images != {"dataset": "own"})
        assert found.size_of("0") is None, "what others have, they say"


def test_with_the_data_set_it_is_as_all_others():
    found = coordinator(dataset="digits")
    assert found.scoring.can_score
    assert found.size_of("0") == len(found.shards["0"]) > 0


def test_a_worker_needs_them():
    with pytest.raises(MissingDataError):
        prepare(config(dataset="mnist", model=None), Path("nowhere"))


def test_what_cannot_be_known_without_images_is_refused():
    with pytest.raises(ConfigError, match="exchange-every"):
        coordinator(dataset="mnist", model=None, exchange_epochs=1.0)
    odds = {"judges": JudgesConfig(rule="odds"), "md": SplitConfig(moves=False)}
    with pytest.raises(ConfigError, match=r"judges\.rule"):
        coordinator(dataset="own", algorithm="md-gan", **odds)
    with pytest.raises(ConfigError, match="classes"):
        coordinator(dataset="own", model="mlp-mnist", train=TrainConfig(conditional=True))
    found = coordinator(dataset="own", fl=FederatedConfig(secure=True))
    with pytest.raises(ConfigError, match=r"fl\.weighting"):
        check_algorithm(found)


def test_nobody_knows_what_privacy_has_cost_unknown_images():
    """A worker's ledger does."""
    train = TrainConfig(loss="nonsaturating")
    found = coordinator(dataset="own", train=train, privacy=PrivacyConfig(epsilon=5.0))
    assert found.epsilon(100) is None


def test_a_late_worker_takes_the_last_shard_of_a_larger_split():
    begun, larger = coordinator(), coordinator(nodes=5)
    joined = with_worker(begun, "late", 2)
    assert joined.shards["late"].tolist() == larger.shards["4"].tolist()
    assert joined.shards["0"].tolist() == begun.shards["0"].tolist()
    assert with_worker(joined, "late", 3) is joined


@pytest.mark.parametrize(
    ("asked", "gpus", "device"),
    [
        ("auto", 0, "cpu"),
        ("auto", 2, "cuda"),
        ("cpu", 2, "cpu"),
        ("cuda:1", 2, "cuda:1"),
        ("cuda:2", 2, ""),
    ],
)
def test_the_device_must_be_among_the_gpus(monkeypatch, asked, gpus, device):
    monkeypatch.setattr("torch.cuda.is_available", lambda: gpus > 0)
    monkeypatch.setattr("torch.cuda.device_count", lambda: gpus)
    monkeypatch.setattr("torch.cuda.current_device", lambda: 0)
    monkeypatch.setattr("p2pgan.plan.device_check.fault_of", lambda *_: "")
    if device:
        assert device_of(config(device=asked)) == device
    else:
        with pytest.raises(ConfigError, match="numbered from 0"):
            device_of(config(device=asked))

"""FID against everybody's test images: by sums that nodes add up, and with all in one place."""

from pathlib import Path

import msgspec
import numpy as np
import pytest
import torch

from p2pgan.config.run import RunConfig
from p2pgan.config.training import PrivacyConfig, ScoreConfig, SiteConfig
from p2pgan.data.datasets import load
from p2pgan.gan.scoring.scorer import load_scorer
from p2pgan.gan.scoring.scores import Reference, activations, score
from p2pgan.gan.scoring.sums import Sums, everybody, images_min, noisy, reach
from p2pgan.pixels import to_float
from p2pgan.plan.prepare import prepare
from p2pgan.sim.virtual.run import simulate
from tests.protocol.sharing.sharers import COMPLETE, Sharers
from tests.sites import write_sites

CLASSES = {"a": (0, 1, 2, 3), "b": (4, 5, 6), "c": (7, 8, 9)}
"""Digits of each node."""


@pytest.fixture(scope="module")
def digits():
    return load("digits", Path("no-data-needed"))


def images_of(data, labels):
    return torch.from_numpy(to_float(data.images[np.isin(data.labels, labels)]))


@pytest.mark.slow
def test_gossiped_statistics_give_the_fid_of_all_images_in_one_place(digits):
    """Within 1 %, by the machines that daemons have."""
    scorer = load_scorer("digits")
    features = {
        node: activations(scorer, images_of(digits, labels))[1] for node, labels in CLASSES.items()
    }
    words = {node: Sums.of(own).encode() for node, own in features.items()}
    party = Sharers(COMPLETE, words=words)
    party.start()
    party.settle()
    in_one_place = Reference.of(torch.cat([*features.values()]))
    rng = np.random.default_rng(0)
    noise = torch.from_numpy(rng.normal(0, 0.3, (300, 1, 8, 8)).astype(np.float32))
    generated = [images_of(digits, (0, 1))[:300], images_of(digits, tuple(range(10)))[:300] + noise]
    for node in party.members:
        known = everybody((len(total.nodes), total.data) for total in party.totals[node])
        assert known is not None
        assert (known.nodes, known.real.samples) == (3, in_one_place.samples)
        for images in generated:
            found = score(scorer, in_one_place, images, known.real)
            assert found.fid_all == pytest.approx(found.fid, rel=0.01)


def test_nobody_knows_everybody_without_totals():
    assert everybody(()) is None


@pytest.fixture(scope="module")
def sites(tmp_path_factory):
    classes = {"a": (0, 1), "b": (2, 3), "c": (4, 5)}
    return write_sites(tmp_path_factory.mktemp("sites"), classes, count=80)


def config(sites, **settings):
    usual = {
        "dataset": f"sites:{sites}",
        "model": "mlp-digits",
        "iterations": 60,
        "exchange_every": 10,
        "device": "cpu",
        "score": ScoreConfig(samples=20, scorer="digits"),
        "site": SiteConfig(test_share=0.5),
    }
    return RunConfig(**usual | settings)


def all_in_one_place(experiment):
    images = torch.from_numpy(to_float(experiment.dataset.test_images))
    return Reference.of(activations(experiment.scoring.scorer, images)[1])


@pytest.mark.slow
def test_a_simulation_adds_up_what_its_nodes_would_share(sites):
    experiment = prepare(config(sites), Path())
    known = experiment.scoring.shared_reference
    assert known is not None
    assert known.nodes == 3
    whole = all_in_one_place(experiment)
    assert known.real.samples == whole.samples == len(experiment.dataset.test_images)
    torch.testing.assert_close(known.real.covariance_FF, whole.covariance_FF, rtol=1e-4, atol=1e-4)


def test_a_node_with_few_test_images_shares_none(tmp_path):
    said = []
    experiment = prepare(config(write_sites(tmp_path)), Path(), said.append)
    for node, line in zip(experiment.nodes, said[-3:], strict=True):
        count = len(experiment.tests[node])
        assert line.startswith(f"`{node}` has {count} test images, too few to share statistics")
    assert experiment.sums_bytes
    assert max(map(len, experiment.tests.values())) < images_min(experiment.scoring.scorer.features)
    assert not any(map(experiment.gives_sums, experiment.nodes))
    assert experiment.scoring.shared_reference is None


def test_it_can_be_turned_off(sites):
    score_config = ScoreConfig(samples=20, scorer="digits", shared=False)
    experiment = prepare(config(sites, score=score_config), Path())
    assert not experiment.sums_bytes
    assert experiment.scoring.shared_reference is None


def test_where_all_have_the_same_test_images_there_is_nothing_to_share():
    experiment = prepare(RunConfig(nodes=3, device="cpu", iterations=1), Path())
    assert not experiment.sums_bytes
    assert experiment.scoring.shared_reference is None


@pytest.mark.slow
def test_machines_in_virtual_time_find_the_same(sites, tmp_path):
    asked = config(sites, iterations=300)
    found = simulate(asked, Path(), tmp_path / "run").summary["scores"]["fid_all"]
    assert (found["nodes"], found["images"]) == (
        3,
        len(prepare(asked, Path()).dataset.test_images),
    )


def test_privacy_shortens_long_features_and_adds_noise_to_all_sums(digits):
    scorer = load_scorer("digits")
    features = activations(scorer, images_of(digits, tuple(range(10))))[1]
    longest = reach(scorer)
    assert (features.norm(dim=1) > longest).double().mean() < 0.05
    plain = Sums.of(features * (longest / features.norm(dim=1, keepdim=True)).clamp(max=1))
    rng = np.random.default_rng(0)
    without, drawn = noisy(features, longest, 0.0, rng), noisy(features, longest, 2.0, rng)
    torch.testing.assert_close(without.products_FF, plain.products_FF)
    errors = (drawn.products_FF - plain.products_FF) / longest**2
    rows, columns = torch.triu_indices(*errors.shape, offset=1)
    torch.testing.assert_close(errors, errors.mT, rtol=0, atol=1e-12)
    # sigma 2, a sensitivity of 1.44; products of two features count twice in it
    assert errors.diagonal().std() == pytest.approx(2.87, rel=0.3)
    assert errors[rows, columns].std() == pytest.approx(2.03, rel=0.1)


@pytest.mark.slow
def test_a_private_node_shares_noisy_sums(sites):
    pytest.importorskip("opacus")
    plain = prepare(config(sites), Path())
    private = prepare(config(sites, privacy=PrivacyConfig(noise=1.0), batch_size=10), Path())
    node = plain.nodes[0]
    exact, noised = (Sums.decode(run.sums(node)) for run in (plain, private))
    assert exact.count == len(plain.tests[node])
    assert noised.count != exact.count
    assert msgspec.structs.asdict(private.config.score) == msgspec.structs.asdict(
        plain.config.score
    )

"""Groups that are too small at each site are learned only together, and never by site."""

import runpy

import numpy as np
import pytest
import torch

import p2pgan
from p2pgan.gan.sampler import unknown_classes
from p2pgan.gan.sites._joint.networks import JointGenerator
from p2pgan.gan.sites._joint.small_groups import merge_shares, taught_clusters
from p2pgan.run.results.saved import Run
from tests.gan.sites.plans import SMALL, plan_of

pytestmark = pytest.mark.usefixtures("pretrained")

POOLING = {"model": "joint-8-gray", "site__small_groups": "pool", "train__conditional": True}


def write_sites(root, *counts, seed_of_last=0):
    """Writes sites with so many training images of each class. The last class has its own seed."""
    root.mkdir()
    for site, own in enumerate(counts):
        labels = np.repeat(range(len(own)), own)
        images, others = (
            np.random.default_rng([site, seed]).integers(
                256, size=(len(labels) + 4, 8, 8), dtype="u1"
            )
            for seed in (9, seed_of_last)
        )
        training = np.where((labels == len(own) - 1)[:, None, None], others[4:], images[4:])
        tests = {"x_test": images[:4], "y_test": labels[:1].repeat(4)}
        np.savez(root / f"{site}.npz", x_train=training, y_train=labels, **tests)
    return f"sites:{root}"


@pytest.mark.parametrize("seed", range(10))
def test_a_pool_is_sampled_only_if_it_is_full_and_an_export_hides_its_sites(seed):
    rng, generator = np.random.default_rng(seed), JointGenerator(1, 8, 6)
    least, sizes = int(rng.integers(4, 60)), generator.sizes[..., 0]
    patients = torch.tensor(rng.integers(least // 2 + 1, size=(5, 4)))
    sizes[0, :4], sizes[1:, :4] = 0.002, patients / least * generator.SHARE
    latents = torch.cat([torch.randn(500, 4), torch.zeros(500, 6)], 1)
    for _ in range(2):
        labels, slots = generator.choices(latents)
        assert labels.bincount(minlength=6)[1:].gt(0).equal(patients.sum(1) >= least)
        assert (slots == generator.SLOTS).equal(labels > 0)
        merge_shares(sizes)
    assert not sizes[1:, :4].any()


@pytest.mark.slow
@pytest.mark.parametrize("large", [12, 0])
def test_a_site_trains_on_a_small_class_only_once_the_others_have_enough(tmp_path, large):
    def trained(seed):
        sites = write_sites(tmp_path / f"{seed}", (large, 5), (12, 5), seed_of_last=seed)
        plan = plan_of(sites, **POOLING)
        cohort = plan.cohort(plan.nodes[:1])
        plan.model.family.skip_warm_up(cohort)
        cohort.train(1)
        alone = torch.cat([cohort.vectors[net][0] for net in "GD"])
        table = plan.model.family.site_table(cohort.vectors["G"][0])
        other = plan.size_table.slot(plan.nodes[1])
        table.sizes_KS1[1, other] = JointGenerator.SHARE / 2
        table.enter(other)
        cohort.train(1)
        return alone, cohort.vectors["G"][0]

    assert [*map(torch.equal, trained(1), trained(2))] == [True, False]


@pytest.mark.parametrize("is_full", [True, False])
def test_one_patient_moves_the_taught_mean_less_than_in_a_class_at_the_limit(tmp_path, is_full):
    def means(seed):
        plan = plan_of(
            write_sites(tmp_path / f"{seed}", (12, 1), (12, 12), seed_of_last=seed), **POOLING
        )
        (examples,) = plan.cohort(plan.nodes[:1]).task.examples
        sizes = torch.tensor([[0.0, 0.0], [0.01, JointGenerator.SHARE * is_full]])
        weights = dict(examples.generator.weights)
        taught = taught_clusters(examples, weights, sizes, np.random.default_rng(0))
        return torch.stack([examples.clusters.means_GD[1], taught.means_GD[1]])

    own, taught = (means(1) - means(2)).norm(dim=1)
    assert 0 < taught < own / 10 if is_full else taught == 0


def test_draws_that_run_away_do_not_drag_a_pool_along(tmp_path):
    plan = plan_of(write_sites(tmp_path / "sites", (12, 1), (12, 12)), **POOLING)
    (examples,) = plan.cohort(plan.nodes[:1]).task.examples
    sizes = torch.tensor([[0.0, 0.0], [0.01, JointGenerator.SHARE]])
    weights, rng = dict(examples.generator.weights), np.random.default_rng(0)
    for gain in (0.2, 0.5, 1.0, 1e6):
        weights["prior_out"] = gain * torch.randn_like(weights["prior_out"])
        assert taught_clusters(examples, weights, sizes, rng).means_GD.abs().max() < 16


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::UserWarning")
@pytest.mark.parametrize(
    "given",
    [{}, {"clock": "virtual"}, {"algorithm": "fl-gan", "fl": {"secure": True}, "clock": "virtual"}],
)
def test_sites_make_a_class_together_until_one_withdraws(tmp_path, given):
    sites = write_sites(tmp_path / "sites", (12, 3), (12, 3), (0, 4))
    given = SMALL | given | {"site": {"min_patients": 10, "small_groups": "pool"}}
    given |= {"model": "joint-8-gray", "train": {"conditional": True}, "exchange_every": 1}
    run = p2pgan.simulate(dataset=sites, iterations=6, out=tmp_path / "run", **given)

    def saved():
        stored = Run.open(run.path)
        return stored.model, stored.checkpoint(stored.saved_nodes[-1]).generator

    model, generator = saved()
    clocks = model.family.site_table(generator).clocks()
    assert [clock > 0.9 for clock in clocks.values()] == [True] * 3
    assert run.sample(2, label="1").isfinite().all()
    export = runpy.run_path(str(run.export(tmp_path / "g.safetensors").with_suffix(".py")))
    assert export["layers"].sizes[1].count_nonzero() == 1
    run.withdraw("2", force=True)
    assert unknown_classes(*saved()) == [1]

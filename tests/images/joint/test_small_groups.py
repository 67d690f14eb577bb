"""Groups that are too small at each site are learned only together, and never by site."""

import runpy

import numpy as np
import pytest
import torch

import p2pgan
from p2pgan.gan.sampler import unknown_classes
from p2pgan.images.joint.networks import JointGenerator
from p2pgan.images.joint.small_groups import SmallGroups, merge_shares
from p2pgan.results.saved import Run
from tests.images.plans import SMALL, plan_of
from tests.images.stand_ins import examples_of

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

    assert [*map(torch.equal, trained(1), trained(2), strict=True)] == [True, False]


def test_a_small_group_gets_the_noise_that_its_own_few_patients_need():
    large, small = examples_of([20, 4], pools=True).profile.mean_errors_G
    assert small > 20 * large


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


def test_a_site_announces_the_share_of_a_small_class_instead_of_its_images():
    sizes = torch.ones(4, 3)
    SmallGroups(examples_of([6, 2], pools=True), 2).announce(sizes)
    wanted = torch.ones(4, 3)
    wanted[1, 2] = 2 / 5 * JointGenerator.SHARE
    torch.testing.assert_close(sizes, wanted)


@pytest.mark.parametrize(
    ("others", "is_admitted"),
    [
        (0, False),
        (0.4 * JointGenerator.SHARE, False),
        (0.6 * JointGenerator.SHARE, True),
        (1, True),
    ],
    ids=["alone", "one patient short", "a full pool", "a site with enough"],
)
def test_a_small_class_is_admitted_only_once_all_sites_together_have_enough(others, is_admitted):
    sizes = torch.zeros(4, 2)
    sizes[1, 1] = others
    mixed, only = (SmallGroups(examples_of([large, 2], pools=True), 0) for large in (6, 0))
    mixed.announce(sizes)
    admitted = mixed.admitted(sizes)
    assert admitted.labels[admitted.shard].tolist() == [0] * 6 + [1] * 2 * is_admitted
    assert admitted.patients.tolist() == admitted.shard.tolist()
    assert mixed.admitted(sizes) is admitted
    assert (only.admitted(sizes) is not None) == is_admitted


def test_the_prior_learns_a_pooled_class_under_the_code_of_no_site():
    small = SmallGroups(examples_of([6, 2], pools=True), 7)
    assert small.slots(torch.tensor([0, 1, 0])).tolist() == [7, JointGenerator.SLOTS, 7]


def test_a_pool_counts_at_least_as_much_as_an_average_site():
    sizes = torch.tensor([[0.2, 0.4, -0.1, 0], [0, -0.1, -0.05, -0.05], [0.2, -0.05, -0.04, 0]])
    wanted = [[0.2, 0.4, 0, 0, 0.3], [0, 0, 0, 0, 2 * JointGenerator.POOL_SIZE], [0.2, 0, 0, 0, 0]]
    torch.testing.assert_close(JointGenerator.offered(sizes), torch.tensor(wanted))


def test_merged_shares_keep_the_sum_of_a_full_pool_and_drop_the_others():
    sizes = torch.tensor([[0.2, 0.4, 0], [-0.07, -0.05, 0], [-0.05, -0.04, 0]])
    merge_shares(sizes)
    torch.testing.assert_close(sizes, torch.tensor([[0.2, 0.4, 0], [0, 0, -0.12], [0, 0, 0]]))

"""Momentum speeds up what sites agree on, and stays bounded whatever arrives."""

import pytest
import torch

from p2pgan.gan.serialisation import packed, restored, unpacked
from p2pgan.images.joint.momentum import OuterMomentum, outer_share, paired_share_max

SIZE = 200


def gossip(sites, delay, step, rounds=80):
    """Returns the weights after each round, in which a site averages with the next on a ring."""
    momenta, history = [OuterMomentum() for _ in range(sites)], [torch.zeros(sites, SIZE)]
    sent, drifts = history * delay, history[0]
    for _ in range(rounds):
        rows = zip(momenta, history[-1], drifts, strict=True)
        starts = torch.stack(
            [row + one.outer_step(row, drift, sites, 8) for one, row, drift in rows]
        )
        drifts = step(starts)
        sent.append(starts + drifts)
        history.append((sent[-1] + sent[-1 - delay].roll(1, 0)) / 2)
    return torch.stack(history)


@pytest.mark.parametrize(
    ("sites", "period", "share"), [(1, 8, 0), (2, 8, 0.5), (4, 16, 0.65), (64, 64, 0.65 / 4)]
)
def test_few_sites_and_long_rounds_take_shorter_outer_steps(sites, period, share):
    assert outer_share(sites, period) == pytest.approx(share)


@pytest.mark.parametrize("sites", [2, 4])
def test_a_common_slope_under_noise_is_descended_by_the_geometric_series(sites):
    rng, share = torch.Generator().manual_seed(sites), outer_share(sites, 8)
    history = gossip(sites, 0, lambda rows: 1 + 5 * torch.randn(rows.shape, generator=rng))
    assert float(history[30:].diff(dim=0).mean()) == pytest.approx(1 / (1 - share), rel=0.1)


@pytest.mark.parametrize("delay", [0, 1, 3])
@pytest.mark.parametrize("sites", [2, 5])
def test_sites_settle_at_a_minimum_of_any_steepness(sites, delay):
    steepness = 0.3 + 0.7 * torch.rand(sites, SIZE, generator=torch.Generator().manual_seed(delay))
    history = gossip(sites, delay, lambda rows: steepness * (1 - rows))
    assert (history[-1] - 1).abs().max() < 0.01


def in_pairs(sites, step, rng, *, is_ring=False):
    """Returns the weights after each round, in which pairs of sites average fresh weights."""
    momenta, history = [OuterMomentum() for _ in range(sites)], [torch.zeros(sites, SIZE)]
    drifts, most = history[0], paired_share_max(sites, 4)
    for number in range(120):
        rows = zip(momenta, history[-1], drifts, strict=True)
        starts = torch.stack(
            [row + one.outer_step(row, drift, sites, 4, most) for one, row, drift in rows]
        )
        drifts = step(starts)
        order = (
            torch.arange(sites).roll(number) if is_ring else torch.randperm(sites, generator=rng)
        )
        weights, pairs = starts + drifts, order.view(-1, 2)
        weights[pairs] = weights[pairs].mean(1, keepdim=True)
        history.append(weights)
    return torch.stack(history)


@pytest.mark.slow
@pytest.mark.parametrize(("sites", "share"), [(4, 0.65), (8, 0.725), (16, 0.8), (32, 0.8)])
def test_more_paired_sites_descend_a_noisy_slope_faster(sites, share):
    rng = torch.Generator().manual_seed(sites)
    history = in_pairs(sites, lambda rows: 1 + 10 * torch.randn(rows.shape, generator=rng), rng)
    assert float(history[50:].diff(dim=0).mean()) == pytest.approx(1 / (1 - share), rel=0.1)


@pytest.mark.slow
@pytest.mark.parametrize("is_ring", [False, True])
@pytest.mark.parametrize("seed", range(2))
def test_many_paired_sites_settle_at_a_minimum(seed, is_ring):
    rng = torch.Generator().manual_seed(seed)
    steepness = 0.1 + 0.9 * torch.rand(16, SIZE, generator=rng)
    history = in_pairs(16, lambda rows: steepness * (1 - rows), rng, is_ring=is_ring)
    assert (history[-1] - 1).abs().max() < 0.01


def test_half_of_a_merge_counts_as_movement():
    momentum, zero = OuterMomentum(), torch.zeros(2)
    assert not momentum.outer_step(zero, zero, 2, 8).any()
    outer_step = momentum.outer_step(torch.tensor([1.0, 1.0]), torch.tensor([1.0, 0.0]), 2, 8)
    assert outer_step.tolist() == [0.25, 0.125]


@pytest.mark.parametrize("seed", range(3))
def test_no_merge_makes_an_outer_step_longer_than_the_own_steps(seed):
    rng, momentum = torch.Generator().manual_seed(seed), OuterMomentum()
    scales = torch.tensor([0, 1e-3, 1, 1e6, 1e30, torch.inf, torch.nan])
    for scale in [*scales[torch.randint(len(scales), (60,), generator=rng)], 1, 1]:
        weights, drift = torch.randn(2, SIZE, generator=rng)
        outer_step = momentum.outer_step(scale * weights, drift, 64, 8)
        assert outer_step.norm() <= 1.001 * drift.norm()
    assert outer_step.any()


@pytest.mark.parametrize("seed", range(3))
def test_no_outer_step_outruns_its_own_round_when_rounds_vary(seed):
    rng, momentum = torch.Generator().manual_seed(seed), OuterMomentum()
    weights, drift = torch.zeros(2, 1)
    for period in (2 ** torch.randint(8, (60,), generator=rng)).tolist():
        outer_step = momentum.outer_step(weights, drift, 4, period)
        assert outer_step <= 1.001 * min(period, 16)  # each step has a length of 1
        drift = torch.tensor([float(period)])
        weights = weights + outer_step + 1.1 * drift
    assert outer_step > 0


@pytest.mark.parametrize(
    ("sites", "period", "share"),
    [(2, 4, 0.65), (4, 4, 0.65), (8, 4, 0.725), (16, 1, 0.8), (64, 4, 0.8), (16, 8, 0.725)],
)
def test_many_paired_sites_with_short_rounds_may_take_longer_outer_steps(sites, period, share):
    most = paired_share_max(sites, period)
    assert most == pytest.approx(share)
    assert outer_share(100, period, most) == pytest.approx(share)


def outer_steps(momentum, merges, weights):
    """Plays rounds whose own steps add up to 1, and whose merges move the weights sideways."""
    drift, steps = torch.tensor([1.0, 0.0]), []
    for merge in merges:
        weights += drift + torch.tensor([0, merge])
        steps.append(momentum.outer_step(weights, drift, 2, 8))
        weights += steps[-1]
    return torch.stack(steps)


def test_outer_steps_pause_from_the_second_round_without_a_merge_until_the_next_merge():
    steps = outer_steps(OuterMomentum(), [0, 0.02, 0.005, 0.005, 0, 0.02, 0], torch.zeros(2))
    assert steps.any(1).tolist() == [False, True, True, False, False, True, True]


def test_restored_momentum_takes_the_same_outer_steps():
    one, other, weights = OuterMomentum(), OuterMomentum(), torch.zeros(2)
    outer_steps(one, [0, 0.5, 0], weights)
    restored(other, unpacked(packed(one), torch.device("cpu")))
    for merges in ([0.5, 0.5], [0], [0]):
        steps = [
            outer_steps(each, merges, own) for each, own in ((other, 1 * weights), (one, weights))
        ]
        assert torch.equal(*steps)
        other = restored(OuterMomentum(), unpacked(packed(one), torch.device("cpu")))

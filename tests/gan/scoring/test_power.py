"""What an audit says that it could have missed is what simulated audits do miss."""

import numpy as np
import pytest
import torch
from scipy import stats

from p2pgan.gan.scoring._copies import FALSE_ALARM, FoundCopies
from p2pgan.gan.scoring._power import AUC_WANTED, LEAK_MAX, CopyPower, MembershipPower
from p2pgan.gan.scoring.leaks import Attack


def noticed(auc, members, controls):
    """Returns the share of simulated attacks with this true AUC that succeed."""
    rng, lead = np.random.default_rng(0), 2**0.5 * stats.norm.ppf(auc)
    trials = torch.from_numpy(rng.standard_normal((300, members + controls)))
    return np.mean([Attack.of(one[:members] + lead, one[members:]).succeeds for one in trials])


@pytest.mark.parametrize(("members", "controls"), [(24, 20), (300, 40)])
def test_the_stated_auc_is_noticed_in_four_of_five_audits(members, controls):
    power = MembershipPower.of(members, controls, FALSE_ALARM)
    assert 0.72 < noticed(power.auc, members, controls) < 0.92
    more = members + power.more_training, controls + power.more_held_out
    assert 0.72 < noticed(AUC_WANTED, *more) < 0.92


def test_many_patients_need_no_more_and_none_see_nothing():
    assert MembershipPower.of(500, 500, FALSE_ALARM) == MembershipPower(0.57, 0, 0)
    assert MembershipPower.of(30, 0, FALSE_ALARM).auc == 1


def rule(known, samples=None):
    real = torch.linspace(0.5, 1, known).double()
    samples = torch.ones(1000) if samples is None else samples
    return FoundCopies.among(samples, real, known, FALSE_ALARM, has_exact=True)


@pytest.mark.parametrize("known", [40, 1000])
@pytest.mark.parametrize("ratios", [[0.001, 0.9], [0.49, 0.49, 0.9]], ids=["exact", "near"])
def test_a_leak_of_the_stated_share_rarely_passes(known, ratios):
    rng, planted = np.random.default_rng(0), torch.tensor(ratios)
    share = CopyPower.of({"blur": planted}, rule(known), FALSE_ALARM).least_leak["blur"]
    leaks = [np.where(rng.random(1000) < share, rng.choice(ratios, 1000), 1) for _ in range(100)]
    assert share < 0.3
    assert sum(rule(known, torch.from_numpy(one)).are_many for one in leaks) >= 90


def test_each_alteration_must_be_found_and_more_patients_help_only_with_near_copies():
    planted = {"flip": torch.tensor([0.001]), "blur": torch.tensor([0.49])}
    few = CopyPower.of(planted, rule(40), FALSE_ALARM)
    assert (few.missed, few.found) == (["blur"], {"flip": 1, "blur": 1})
    enough = CopyPower.of(planted, rule(40 + few.more_patients), FALSE_ALARM)
    assert (enough.missed, enough.more_patients) == ([], 0)
    assert enough.least_leak["blur"] == pytest.approx(LEAK_MAX, rel=0.1)
    blind = CopyPower.of({"warp": torch.tensor([0.9])}, rule(40), FALSE_ALARM)
    assert (blind.least_leak, blind.more_patients) == ({"warp": 1}, None)

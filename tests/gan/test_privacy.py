"""ε: Opacus's own, whatever is asked and however it is added up."""

import math
import sys
from types import SimpleNamespace

import numpy as np
import pytest
import torch
from opacus.accountants import RDPAccountant
from opacus.accountants.analysis import rdp
from scipy import optimize, stats

from p2pgan.errors import ConfigError
from p2pgan.gan import privacy
from p2pgan.gan.privacy import PrivacyTerms, Spending, check_library, epsilon, noise_for


def by_hand(history, delta):
    accountant = RDPAccountant()
    accountant.history = history
    return float(accountant.get_epsilon(delta, alphas=[*(1 + x / 10 for x in range(1, 100))]))


@pytest.mark.always
@pytest.mark.parametrize(("noise", "rate", "steps"), [(1.0, 0.1, 300), (2.0, 0.02, 5000)])
def test_it_is_what_the_library_says(noise, rate, steps):
    """Its usual orders have ten to a whole; ours may lie a little beside the best."""
    got = epsilon([Spending(noise=noise, rate=rate, steps=steps)], 1e-5)
    assert got == pytest.approx(by_hand([(noise, rate, steps)], 1e-5), rel=0.01)


@pytest.mark.always
def test_steps_of_several_kinds_add_up():
    """Somebody may go on with more noise than before."""
    spent = [Spending(noise=1.0, rate=0.1, steps=100), Spending(noise=2.0, rate=0.1, steps=900)]
    got = epsilon(spent, 1e-5)
    assert got == pytest.approx(by_hand([(1.0, 0.1, 100), (2.0, 0.1, 900)], 1e-5), rel=0.01)
    assert got > max(epsilon([part], 1e-5) for part in spent)


def test_nothing_costs_nothing_and_no_noise_costs_all():
    assert epsilon([], 1e-5) == epsilon([Spending(noise=0.0, rate=0.1, steps=0)], 1e-5) == 0
    assert epsilon([Spending(noise=0.0, rate=0.1, steps=1)], 1e-5) == math.inf


@pytest.mark.always
@pytest.mark.parametrize("target", [0.5, 8.0])
def test_the_noise_for_a_target_is_the_least_that_keeps_it(target):
    noise = noise_for(target, 1e-5, 0.1, 200)
    assert epsilon([Spending(noise=noise, rate=0.1, steps=200)], 1e-5) <= target
    assert epsilon([Spending(noise=0.98 * noise, rate=0.1, steps=200)], 1e-5) > target


def test_what_no_noise_can_keep_is_refused():
    with pytest.raises(ConfigError, match=r"privacy\.epsilon"):
        noise_for(1e-6, 1e-5, 1.0, 10**6)


def test_who_lacks_the_library_is_told_how_to_get_it(monkeypatch):
    monkeypatch.setitem(sys.modules, "opacus", None)
    with pytest.raises(ConfigError, match="pip install"):
        check_library()


@pytest.mark.parametrize("file", ["rdp.py", "elsewhere.py"])
def test_opacus_is_imported_whole_if_its_file_does_not_load_alone(file, tmp_path, monkeypatch):
    folder = tmp_path / "accountants/analysis"
    folder.mkdir(parents=True)
    (folder / file).write_text("from . import sibling")
    package = SimpleNamespace(submodule_search_locations=[tmp_path])
    monkeypatch.setattr(privacy, "find_spec", lambda _: package)
    assert privacy._opacus.__wrapped__() is rdp


def test_releases_of_all_images_compose_into_one_exact_gaussian_mechanism():
    spent = [Spending(noise=2.0, rate=1, steps=3), Spending(noise=4.0, rate=1, steps=24)]
    mu = math.sqrt(3 / 4 + 24 / 16)

    def excess(eps):
        tails = stats.norm.cdf([mu / 2 - eps / mu, -mu / 2 - eps / mu])
        return tails[0] - math.exp(eps) * tails[1] - 1e-5

    assert epsilon(spent, 1e-5) == pytest.approx(optimize.brentq(excess, 0, 50))


def test_one_release_without_noise_costs_all_whatever_the_others_have():
    spent = [Spending(noise=noise, rate=1, steps=1) for noise in (0.0, 5.0)]
    assert epsilon(spent, 1e-5) == math.inf


def test_a_part_of_the_nodes_keeps_their_own_padding_and_sources_of_noise():
    streams = [np.random.default_rng(seed) for seed in range(3)]
    terms = PrivacyTerms(torch.eye(3), streams, clip=2.0, noise=1.0, batch=4).part(slice(1, 2))
    assert terms.streams == streams[1:2]
    shares = terms.shares(torch.tensor([[1.0, 8, 1, 0, 4]]))
    assert (4 * shares).tolist() == [[0, 0.25, 0, 1, 0.5]]

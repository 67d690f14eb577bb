"""What a run says before it trains."""

import re
from unittest.mock import Mock

import pytest

from p2pgan.errors import CheckpointError
from p2pgan.gan.size_table import AGE_UNIT, SizeTable
from p2pgan.images.joint import critic
from p2pgan.request.briefing import Forecast
from p2pgan.results import scoring_time
from tests.images.plans import plan_of
from tests.sites import write_shaded

pytestmark = pytest.mark.usefixtures("pretrained")


@pytest.fixture(scope="module")
def sites(tmp_path_factory):
    root = tmp_path_factory.mktemp("sites")
    for site in "abcd":
        write_shaded(root / site, "dark", 24, side=17)
    return f"sites:{root}"


@pytest.mark.parametrize(("slots", "is_warned"), [(3, True), (4, False)])
def test_it_warns_if_there_are_more_sites_than_slots(sites, slots, is_warned):
    plan = plan_of(sites)
    vars(plan)["size_table"] = SizeTable.of((1, slots, 1), plan.nodes, is_trusting=True)
    assert any("2 sites share" in line for line in Forecast(plan, 0.1).lines()) == is_warned


@pytest.mark.parametrize(
    ("model", "is_secure", "is_warned"),
    [("joint-17-gray", True, True), ("joint-17-gray", False, False), ("mlp-digits", True, False)],
)
def test_it_warns_that_secure_sums_show_each_sites_classes(sites, model, is_secure, is_warned):
    plan = plan_of(sites, algorithm="fl-gan", fl__secure=is_secure, model=model)
    lines = Forecast(plan, 0.1).lines()
    assert any("`fl.secure` does not hide" in line for line in lines) == is_warned


def test_a_run_directory_as_the_start_is_answered_with_its_checkpoint(sites, tmp_path):
    (path := tmp_path / "nodes" / "west" / "checkpoint.safetensors").parent.mkdir(parents=True)
    path.touch()
    with pytest.raises(CheckpointError, match="is a folder") as caught:
        _ = plan_of(sites, start_from=str(tmp_path)).given_vectors
    assert str(path) in str(caught.value)


@pytest.mark.slow
def test_a_node_that_sits_out_a_round_is_not_expected_to_send(sites):
    def megabytes(overlay):
        lines = Forecast(plan_of(sites, overlay=overlay, exchange__draw="pairs"), 0.1).lines(100)
        return float(re.search(r"sends about ([0-9.]+) MB", " ".join(lines))[1])

    assert megabytes("star") == pytest.approx(megabytes("complete") / 2, abs=0.1)


@pytest.mark.parametrize(
    ("length", "expected"), [({"minutes": 5}, "sends up to about"), ({}, "sends about")], ids=str
)
def test_the_traffic_of_a_timed_run_is_given_as_a_bound(sites, length, expected):
    assert expected in " ".join(Forecast(plan_of(sites, **length), 0.1).lines())


@pytest.mark.parametrize(
    ("done", "iterations", "seconds"), [(0, 60, 6), (0, 150, 20), (90, 60, 11), (200, 60, 12)]
)
def test_the_forecast_counts_the_slower_iterations(sites, monkeypatch, done, iterations, seconds):
    forecast = Forecast(plan_of(sites), 0.1)
    family = type(forecast.plan.model.family)
    monkeypatch.setattr(family, "slowdown", lambda *_: (100, 2.0))
    assert forecast.seconds(iterations, done) == pytest.approx(seconds)
    assert forecast.fitting(seconds, done) == pytest.approx(iterations)


@pytest.mark.parametrize("every", [None, 0, 1, 3, 5])
@pytest.mark.parametrize("is_one_node", [False, True])
def test_the_forecast_counts_the_scores(sites, monkeypatch, every, is_one_node):
    monkeypatch.setattr(scoring_time, "sample_s", lambda _: 0.4)
    length = {"iterations": 100, "exchange_every": 10, "engine__threads": 2}
    plan = plan_of(sites, score__every=every, score__samples=10, **length)
    scorings = sum(map(plan.length.is_scored, range(1, 10))) + scoring_time.CLOSING_SCORINGS
    seconds = 10 + scorings * (1 if is_one_node else 2)
    assert f"about {seconds} s for 100" in " ".join(Forecast(plan, 0.1, is_one_node).lines())


def test_scores_lengthen_no_worker_and_lower_no_rate(sites, monkeypatch):
    def expected(sample_s, **settings):
        monkeypatch.setattr(scoring_time, "sample_s", lambda _: sample_s)
        return Forecast(plan_of(sites, iterations=100, **settings), 0.1, True).lines()[-1]

    assert "about 10 s for 100" in expected(1.0, algorithm="fl-gan")
    (quick, rate), (slow, same_rate) = (expected(one).split("; ") for one in (0.0, 1.0))
    assert quick != slow
    assert rate == same_rate


def continued(sites, age, **settings):
    """Returns the plan of a run that begins with a generator of so many iterations."""
    plan = plan_of(sites, batch_size=3, **settings)
    generator = plan.random_vectors["G"].clone()
    plan.model.family.site_table(generator).age.fill_(age / AGE_UNIT)
    vars(plan).update(given_vectors={"G": generator})
    vars(plan).pop("first_vectors", None)
    return plan


@pytest.mark.parametrize(("left", "slower"), [(500, 0), (60, 40), (-500, 100)])
def test_the_forecast_counts_the_iterations_of_the_generator_to_begin_with(sites, left, slower):
    forecast = Forecast(continued(sites, critic.START // 3 - left), 1.0)
    assert forecast.seconds(100) == pytest.approx(100 + slower * (critic.SLOWDOWN - 1))


@pytest.mark.parametrize("is_asynchronous", [False, True])
def test_the_forecast_of_md_gan_counts_no_second_critic(sites, is_asynchronous):
    settings = {"algorithm": "md-gan", "md__asynchronous": is_asynchronous}
    forecast = Forecast(continued(sites, critic.START // 3 - 60, **settings), 1.0)
    assert forecast.seconds(100) == pytest.approx(100)


@pytest.mark.parametrize(("sizes", "share"), [((12, 12), 0), ((12, 30), 0.5), ((30, 30), 1)])
def test_the_forecast_counts_the_critic_only_at_sites_that_have_it(tmp_path, sizes, share):
    for site, size in zip("ab", sizes, strict=True):
        write_shaded(tmp_path / site, "dark", size, side=17)
    forecast = Forecast(continued(f"sites:{tmp_path}", critic.START), 1.0)
    assert forecast.seconds(100) == pytest.approx(100 + 100 * share * (critic.SLOWDOWN - 1))


def test_the_trial_of_an_old_generator_leaves_out_the_second_critic(sites, monkeypatch):
    monkeypatch.setattr(critic.Critic, "study", study := Mock())
    Forecast.of(continued(sites, critic.START))
    study.assert_not_called()

"""The length of a comparison's runs, on a machine of a known speed."""

from types import SimpleNamespace

import pytest

from p2pgan.comparison import comparing
from p2pgan.comparison.comparing import checked_minutes, length_line, shortness_lines
from p2pgan.comparison.directory import Cell, Manifest
from p2pgan.comparison.grid import PlannedRun
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import with_settings
from p2pgan.errors import ConfigError, RecordError
from p2pgan.gan.models import model
from p2pgan.request.briefing import Forecast
from p2pgan.request.time_limit import length_in_processor_time


def cell(**fields):
    return Cell(run="run", algorithm="gossip", nodes=4, seed=0, **fields)


def planned(**settings):
    return PlannedRun(cell(), with_settings(RunConfig(model="mlp-digits"), settings))


@pytest.fixture
def half_a_second(monkeypatch):
    """An iteration of all nodes keeps two threads busy for a quarter of a second."""
    experiment = SimpleNamespace(round_nodes=4, threads=2, exchange_every=10, config=None)
    experiment.model = model("mlp-digits")
    experiment.first_vectors = {"G": None}
    forecast = Forecast(experiment, 0.25)
    monkeypatch.setattr(comparing, "_forecast", lambda run: forecast)
    return forecast


def test_a_stored_comparison_keeps_its_minutes():
    stored = Manifest(cells=(cell(minutes=3.0),))
    assert checked_minutes(2, Manifest(), ()) == 2
    assert checked_minutes(None, stored, ()) == checked_minutes(3, stored, ()) == 3
    with pytest.raises(RecordError, match="at --minutes"):
        checked_minutes(2, stored, ())
    with pytest.raises(RecordError, match="at --iterations"):
        checked_minutes(None, stored, ["iterations"])


def test_minutes_and_iterations_exclude_each_other():
    assert checked_minutes(None, Manifest(), ["iterations"]) == 0
    with pytest.raises(ConfigError, match="both processor time and iterations"):
        checked_minutes(2, Manifest(), ["iterations"])


def test_a_timed_run_gets_the_iterations_that_fit_its_processor_time(half_a_second):
    def fitted(settings):
        half_a_second.plan.config = planned(**settings).config
        return length_in_processor_time(half_a_second, 2, settings)

    assert fitted({"score.times": 4}) == {"iterations": 240, "score.every": 6}
    assert fitted({"score.every": 5}) == {"iterations": 240}


@pytest.mark.usefixtures("half_a_second")
def test_the_expected_time_counts_all_runs_and_all_seeds():
    short, long = [planned(iterations=120)] * 2, [planned(iterations=720)] * 2
    assert "for 4 min of processor time: 24 min in all" in length_line(short, 3, 4)
    assert "about 6 min of" in length_line(short, 3, 0)
    assert ["--minutes 5" in length_line(runs, 3, 0) for runs in (short, long)] == [False, True]


def test_the_slowest_run_decides_how_many_minutes_are_advised():
    cells = [cell(minutes=2.0, defaults={"iterations": count}) for count in (900, 100)]
    assert shortness_lines(cells[:1]) == []
    assert "`--minutes 6`" in shortness_lines(cells)[0]

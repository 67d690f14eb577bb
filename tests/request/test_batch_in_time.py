"""A run gets the large batch exactly if it has the iterations, or the time, for it."""

import re
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import numpy as np
import pytest
from typer.testing import CliRunner

from p2pgan.cli.app import app
from p2pgan.comparison.comparing import timed
from p2pgan.config.toml import with_settings
from p2pgan.images.joint import critic
from p2pgan.plan import settling
from p2pgan.plan.prepare import prepare
from p2pgan.request.briefing import Forecast, brief
from p2pgan.sim.lockstep.simulation import Simulation
from tests.sites import write_shaded

pytestmark = pytest.mark.usefixtures("pretrained")

COMMANDS = {
    "train": "train north",
    "simulate": "simulate --data north --nodes 2",
    "compare": "compare --data north --nodes 2 --algorithms gossip --set engine.threads=1 --out c",
}
ITERATION_S = {6: 0.1, 24: 0.3}


class BegunError(Exception):
    """Ends a command when its training would begin."""


@pytest.fixture
def begun(tmp_path, monkeypatch):
    """Returns the settings with which a command begins, on a machine of a known speed."""
    monkeypatch.chdir(tmp_path)
    write_shaded(Path("north"), "dark", 44, side=17)
    configs = []

    def forecast(experiment, **_):
        return Forecast(experiment, ITERATION_S[experiment.config.batch_size])

    def begin(self, experiment, *_, **__):
        configs.append(experiment.config)
        raise BegunError

    def plan(*arguments):
        configs.append(timed(*arguments).config)
        raise BegunError

    def settings(words):
        result = CliRunner().invoke(app, [*words.split(), "--set", "score.scorer=random"])
        settings.output = result.output
        assert configs, result.exception
        return configs[0]

    for module in ("api.simulation", "request.briefing"):
        monkeypatch.setattr(f"p2pgan.{module}.time", SimpleNamespace(monotonic=lambda: 0.0))
    monkeypatch.setattr(Forecast, "of", forecast)
    monkeypatch.setattr(Simulation, "__init__", begin)
    monkeypatch.setattr("p2pgan.comparison.comparing.timed", plan)
    return settings


def test_the_smaller_batch_needs_no_second_reading_of_the_images(begun, monkeypatch):
    gathered = Mock(wraps=settling.gathered)
    monkeypatch.setattr(settling, "gathered", gathered)
    assert begun("train north --minutes 0.5").batch_size == 6
    assert gathered.call_count == 1


@pytest.mark.sampled
@pytest.mark.parametrize("command", COMMANDS)
@pytest.mark.parametrize(("fitting", "batch"), [((50, 639), 6), ((641, 5000), 24)])
def test_a_time_limit_is_filled_with_the_batch_that_suits_it(begun, command, fitting, batch):
    seconds = ITERATION_S[24] * np.random.default_rng(len(command)).uniform(*fitting)
    config = begun(f"{COMMANDS[command]} --minutes {seconds / 60}")
    assert config.batch_size == batch
    assert config.iterations < 350 or "too short" not in begun.output
    slower = max(0, config.iterations - critic.START // batch)
    effort = config.iterations + (critic.SLOWDOWN - 1) * slower
    assert effort == pytest.approx(seconds / ITERATION_S[batch], abs=8)


@pytest.mark.slow
@pytest.mark.parametrize("command", COMMANDS)
def test_the_batch_of_a_user_is_kept(begun, command):
    assert begun(f"{COMMANDS[command]} --minutes 1 --set batch_size=24").batch_size == 24


@pytest.mark.parametrize(("iterations", "batch"), [(639, 6), (640, 24)])
def test_iterations_decide_without_a_time_limit(begun, iterations, batch):
    assert begun(f"train north -i {iterations}").batch_size == batch


def test_a_comparison_of_lengths_does_not_also_compare_batches(begun, monkeypatch):
    batches = []

    def note(runs, *_):
        batches.extend(run.config.batch_size for run in runs.values())
        raise BegunError

    monkeypatch.setattr("p2pgan.comparison.comparing._possible", note)
    CliRunner().invoke(app, f"{COMMANDS['compare']} --vary iterations=600,700".split())
    assert batches == [6, 6]


def test_a_share_that_is_smaller_than_the_large_batch_is_not_refused(begun):
    config = begun("simulate --data north -n 2 --set train.conditional=false")
    assert config.batch_size == 24
    assert max(map(len, prepare(config, Path()).shards.values())) < 24


@pytest.mark.parametrize("iterations", [2, 640])
@pytest.mark.parametrize(("images", "warnings"), [(5, 1), (16, 0)])
def test_only_a_site_that_cannot_fill_the_small_batch_is_warned(
    begun, iterations, images, warnings
):
    write_shaded(Path("few"), "dark", images, side=17)
    told = []
    prepare(begun(f"train few -i {iterations} --set site.min_patients=3"), Path(), told.append)
    assert sum("fewer than a batch" in line for line in told) == warnings
    assert not any("a batch of" in line for line in told)


@pytest.mark.slow
@pytest.mark.parametrize("command", ["train", "simulate"])
def test_a_short_run_names_at_its_start_a_time_that_suffices(begun, command):
    minutes = np.random.default_rng(len(command)).uniform(0.1, 1.4)
    begun(f"{COMMANDS[command]} --minutes {minutes} --set batch_size=24")
    (enough,) = re.findall(r"too short .* `--minutes (\d+)`", begun.output)
    assert 300 <= 60 * int(enough) / ITERATION_S[24] < 600


@pytest.mark.slow
@pytest.mark.parametrize(("spent_s", "closing_s"), [(50, 0), (0, 50), (500, 200)])
def test_the_start_and_the_end_of_a_run_count_toward_its_time(
    begun, monkeypatch, spent_s, closing_s
):
    def said(minutes):
        clock = SimpleNamespace(monotonic=lambda: spent_s)
        monkeypatch.setattr("p2pgan.request.briefing.time", clock)
        begun(f"train north --minutes {minutes} --set batch_size=24 --set score.samples=100")
        return begun.output

    monkeypatch.setattr("p2pgan.request.briefing.sample_s", lambda _: closing_s / 400)
    (enough,) = re.findall(r"too short .* `--minutes (\d+)`", said(2))
    assert "too short" not in said(enough)
    (announced,) = re.findall(r"for (\d+) iterations", begun.output)
    assert 300 <= int(announced) <= (60 * int(enough) - spent_s - closing_s) / ITERATION_S[24]


def test_a_smaller_size_is_not_advised_in_virtual_time(begun):
    config, said = with_settings(begun("train north -i 2"), {"minutes": 0.001}), []
    brief(prepare(config, Path()), said.append, is_virtual=True)
    assert "too short" in said[-1]
    assert "size=" not in said[-1]

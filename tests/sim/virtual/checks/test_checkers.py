"""Checks that follow a sample of the nodes: what they still find, and that they change nothing."""

import msgspec
import pytest

from p2pgan.config.virtual import VirtualConfig
from p2pgan.errors import CheckFailed, ConfigError
from p2pgan.sim.virtual.checks.checkers import SWEEP_S, SWEEPS_PER_WHOLE
from p2pgan.sim.virtual.checks.nodes import LinksHeal
from tests.sim.virtual import planted
from tests.sim.virtual.trials import TRIAL_NODES, Recorded, clean_trial
from tools.trials import DURATION_S, END_S, checked_run, drawn


def sampled_trace(seed, folder, check_nodes):
    config = drawn(seed, TRIAL_NODES)
    virtual = msgspec.structs.replace(config.virtual, check_nodes=check_nodes)
    run = checked_run(msgspec.structs.replace(config, virtual=virtual), folder)
    run.world.run(DURATION_S + END_S)
    return run.trace.digest()


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, 2, 4])
def test_a_sample_raises_no_false_alarm_and_changes_no_event(seed, tmp_path):
    assert sampled_trace(seed, tmp_path, 4) == clean_trial(seed, watched=False).trace


@pytest.mark.slow
@pytest.mark.parametrize(
    ("plant", "seed"),
    [(planted.wrong_weights, 0), (planted.lost_acknowledgment, 0), (planted.mass_lost, 4)],
)
def test_a_sample_finds_mistakes(plant, seed, tmp_path, monkeypatch):
    plant(monkeypatch)
    with pytest.raises(CheckFailed):
        sampled_trace(seed, tmp_path, 2)


def test_only_followed_nodes_have_a_story(tmp_path):
    story = Recorded(tmp_path, virtual={"check_nodes": 2}).until(15.0).checkers.story
    assert ["TrainingDone" in story.of(node) for node in "012"] == [True, False, True]


@pytest.mark.slow
@pytest.mark.parametrize(("check_nodes", "sweeps"), [(3, SWEEPS_PER_WHOLE), (2, 1)])
def test_a_sample_sweeps_the_whole_overlay_rarely(check_nodes, sweeps, tmp_path, monkeypatch):
    swept = []
    monkeypatch.setattr(LinksHeal, "sweep", lambda self: swept.append(self))
    Recorded(tmp_path, virtual={"check_nodes": check_nodes}).until(SWEEPS_PER_WHOLE * SWEEP_S)
    assert len(swept) == sweeps


def test_trials_follow_every_node():
    assert drawn(0, 500).virtual.check_nodes == 500


def test_a_sample_is_not_empty():
    with pytest.raises(ConfigError, match=r"virtual\.check_nodes"):
        VirtualConfig(check_nodes=0)

"""Long runs as users meet them: resumed, trained on, begun from networks, ended early."""

import itertools
from unittest.mock import Mock

import numpy as np
import pytest
import tomli_w
import torch

import p2pgan
from p2pgan.api.resuming import Resumed, resumed
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import merge, nested
from p2pgan.errors import CheckpointError, ConfigError
from p2pgan.gan.checkpoint import load
from p2pgan.gan.models import model
from p2pgan.gan.scoring.scores import Scores
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.start import versions
from p2pgan.record.rundir import RunDirectory
from p2pgan.sim.virtual.replay import check_same
from p2pgan.system.signals import Interrupt
from tests.sites import write_shaded

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore::UserWarning")]
SCORE = {"samples": 20, "every": 0}


def play(out, **settings):
    usual = {"nodes": 2, "iterations": 4, "exchange_every": 2, "score": SCORE}
    return p2pgan.simulate(out=out, defaults="plain", device="cpu", **usual | settings)


def saved(run, name="checkpoint", node="0"):
    return load(run / "nodes" / node / f"{name}.safetensors", model("mlp-digits"))


@pytest.mark.always
def test_a_finished_run_stays_and_other_settings_are_refused(tmp_path):
    summary = play(tmp_path).summary
    with pytest.warns(Warning, match="has finished"):
        assert p2pgan.simulate(resume=tmp_path).summary == summary
    for given in ({"iterations": 2}, {"seed": 1}, {"privacy": {"noise": 1}}, {"out": "other"}):
        with pytest.raises(ConfigError, match=next(iter(given))):
            p2pgan.simulate(resume=tmp_path, **given)


def test_images_in_memory_are_passed_again_and_the_overlay_file_may_be_gone(tmp_path):
    images = np.random.default_rng(0).integers(0, 256, (200, 1, 8, 8), dtype=np.uint8)
    overlay = tmp_path / "overlay.edgelist"
    overlay.write_text("2 0\n3 1\n1 2\n0 3\n2 3\n")
    settings = {"data": images, "overlay": overlay, "nodes": 4, "batch_size": 4}
    play(tmp_path / "a", **settings)
    play(tmp_path / "b", **settings, iterations=8)
    overlay.unlink()
    with pytest.raises(CheckpointError, match="cannot resume"):
        p2pgan.simulate(resume=tmp_path / "a", data=images // 2, iterations=8)
    for total in (6, 8):
        p2pgan.simulate(resume=tmp_path / "a", data=images.copy(), iterations=total)
    assert torch.equal(saved(tmp_path / "a").generator, saved(tmp_path / "b").generator)


@pytest.mark.parametrize("algorithm", ["gossip", "fl-gan"])
def test_virtual_time_resumes_as_if_never_stopped(tmp_path, monkeypatch, algorithm):
    one, other, steps = tmp_path / "run", tmp_path / "whole/run", itertools.count()
    with monkeypatch.context() as patch:
        patch.setattr(Interrupt, "is_noted", property(lambda _: next(steps) > 10))
        assert play(one, clock="virtual", algorithm=algorithm).interrupted
    (one / "nodes").mkdir(exist_ok=True)
    (one / "nodes/notes.txt").write_text("mine")
    with pytest.warns(Warning, match="from its beginning"):
        assert not p2pgan.simulate(resume=one).interrupted
    assert (one / "nodes/notes.txt").read_text() == "mine"
    best = play(other, clock="virtual", algorithm=algorithm).summary["best"]["path"]
    assert check_same(RunDirectory(one), RunDirectory(other))
    assert (one / best).read_bytes() == (other / best).read_bytes()


@pytest.mark.always
def test_more_private_iterations_need_a_budget(tmp_path):
    spent = play(tmp_path, privacy={"noise": 2}).summary["privacy"]["epsilon"]
    for privacy in (None, {"budget": spent}):
        with pytest.raises(ConfigError, match="privacy budget"):
            p2pgan.simulate(resume=tmp_path, iterations=8, privacy=privacy)
    run = p2pgan.simulate(resume=tmp_path, iterations=8, privacy={"budget": 2 * spent})
    assert spent < run.summary["privacy"]["epsilon"] <= 2 * spent


@pytest.mark.parametrize(("algorithm", "node"), [("gossip", "0"), ("md-gan", "coordinator")])
def test_a_run_begins_with_given_networks_and_keeps_a_copy(tmp_path, algorithm, node):
    first, second = tmp_path / "a", tmp_path / "b"
    play(first, seed=5)
    given, file = saved(first, "best"), first / "nodes/0/best.safetensors"
    still = {"learning_rate_g": 1e-12, "learning_rate_d": 1e-12}
    play(second, start_from=file, algorithm=algorithm, train=still)
    file.unlink()
    p2pgan.simulate(resume=second, iterations=6)
    torch.testing.assert_close(saved(second, node=node).generator, given.generator)
    torch.testing.assert_close(saved(second).vectors["D"], given.vectors["D"])
    with pytest.raises(CheckpointError, match="--from"):
        play(tmp_path / "c", start_from=file)
    assert not (tmp_path / "c").exists()


@pytest.mark.parametrize("clock", ["lockstep", "virtual"])
def test_patience_ends_a_run_and_the_best_networks_stay(tmp_path, monkeypatch, clock):
    fids = itertools.chain([9.0, 10.0, 5.0, float("nan")], itertools.repeat(7.0))
    monkeypatch.setattr(LoadedPlan, "score", lambda *_: Scores(next(fids), 1.0, 20))
    settings = {"algorithm": "md-gan", "clock": clock}
    run, short = tmp_path / "a", tmp_path / "b"
    score = SCORE | {"every": 1, "patience": 2}
    summary = play(run, iterations=14, score=score, **settings).summary
    assert (summary["rounds"], summary["interrupted"]) == (5, False)
    assert (summary["best"]["fid"], summary["best"]["iterations"]) == (5.0, 6)
    play(short, iterations=6, **settings)
    best = saved(run, "best", "coordinator")
    assert torch.equal(best.generator, saved(short, node="coordinator").generator)
    assert p2pgan.simulate(resume=run, score={"patience": 0}).summary["rounds"] == 7


@pytest.mark.parametrize(("defaults", "algorithm"), [("plain", "gossip"), ("best", "md-gan")])
def test_given_networks_decide_on_classes(tmp_path, defaults, algorithm):
    usual = {"nodes": 2, "iterations": 2, "score": SCORE}
    p2pgan.simulate(out=tmp_path / "a", defaults=defaults, **usual)
    file = tmp_path / "a/nodes/0/checkpoint.safetensors"
    assert not p2pgan.simulate(start_from=file, algorithm=algorithm, **usual).interrupted


@pytest.mark.always
def test_no_shorter_play_replaces_a_run(tmp_path):
    play(tmp_path / "a", clock="virtual")
    with pytest.raises(ConfigError, match="shorter"):
        p2pgan.simulate(resume=tmp_path / "a", virtual={"duration_s": 0.001})


def reopened(path, given, stored=(), clock="lockstep", wanted="lockstep", interrupted=None):
    """Resumes a run of which only the settings, and perhaps a summary, are there."""
    usual = {"nodes": 2, "iterations": 40, "exchange_every": 10, "engine.threads": 1}
    values = usual | dict(stored) | {"run": {"clock": clock, "versions": versions()}}
    tables, directory = merge(*itertools.starmap(nested, values.items())), RunDirectory(path)
    directory.run_toml.write_text(tomli_w.dumps(tables))
    if interrupted is not None:
        directory.write_summary({"interrupted": interrupted})
    return resumed(path, given, out=None, recipe=None, wanted_clock=wanted)


@pytest.mark.always
@pytest.mark.parametrize(
    ("interrupted", "given", "is_over"),
    [
        (None, {}, False),
        (True, {}, False),
        (False, {"iterations": 40, "device": "cpu"}, True),
        (False, {"iterations": 41}, False),
        (False, {"score": {"patience": 3}}, False),
    ],
)
def test_a_finished_run_goes_on_only_with_another_length(tmp_path, interrupted, given, is_over):
    assert reopened(tmp_path, given, interrupted=interrupted).is_over is is_over


@pytest.mark.always
def test_minutes_reopen_a_run_in_lockstep_for_at_least_a_round(tmp_path):
    run = reopened(tmp_path, {"minutes": 5}, interrupted=False)
    assert (run.is_over, run.minutes) == (False, 5)
    assert (run.config.iterations, run.config.minutes) == (50, None)


@pytest.mark.always
def test_a_change_that_affects_rounding_is_pointed_out(tmp_path):
    assert reopened(tmp_path, {"engine": {"checkpoint_s": 5}}).notes == []
    (note,) = reopened(tmp_path, {"engine": {"threads": 2}}).notes
    assert "start: engine.threads; results may differ" in note


def test_a_resume_after_an_upgrade_does_not_promise_the_same_training(tmp_path, monkeypatch):
    monkeypatch.setattr("p2pgan.api.resuming.versions", lambda: versions() | {"p2pgan": "99"})
    (note,) = reopened(tmp_path, {}).notes
    assert note.endswith("start: p2pgan; it may train differently")


@pytest.mark.always
def test_a_run_resumes_with_its_own_clock(tmp_path):
    assert reopened(tmp_path, {}, clock="virtual").clock == "virtual"
    with pytest.raises(ConfigError, match="began with `--clock lockstep`"):
        reopened(tmp_path, {}, wanted="virtual")


@pytest.mark.always
@pytest.mark.parametrize(("table", "key"), [("virtual", "duration_s"), ("score", "patience")])
def test_a_limit_in_virtual_time_may_only_be_loosened(tmp_path, table, key):
    def with_limit(value):
        return reopened(tmp_path, {table: {key: value}}, {f"{table}.{key}": 5}, "virtual")

    for value in (0, 5, 6):
        assert getattr(getattr(with_limit(value).config, table), key) == value
    with pytest.raises(ConfigError, match="cannot tighten"):
        with_limit(4)


@pytest.mark.always
def test_a_run_resumes_on_its_own_copy_of_an_overlay_file(tmp_path):
    run = reopened(tmp_path, {}, {"overlay": "moved.json"})
    assert run.config.overlay == str(run.directory.overlay_json)


@pytest.mark.always
def test_daemons_do_not_resume_as_a_simulation(tmp_path):
    (tmp_path / "nodes/0").mkdir(parents=True)
    (tmp_path / "nodes/0/events.jsonl").write_text("{}\n")
    with pytest.raises(ConfigError, match="networked run"):
        reopened(tmp_path, {})


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::UserWarning")
def test_a_refusal_without_advice_of_its_own_ends_with_the_new_run(tmp_path, monkeypatch):
    refusal = p2pgan.DataError(message="the table is empty", at="site.labels")
    monkeypatch.setattr("p2pgan.api.resuming.prepared", Mock(side_effect=refusal))
    old = Resumed(RunDirectory(tmp_path), RunConfig(), "lockstep", is_over=False, notes=[])
    with pytest.raises(p2pgan.DataError, match=r"start a new run with `--from [^`]*`\)$"):
        old.start("lockstep")


def test_a_run_whose_images_are_refused_today_is_not_advised_a_setting_that_it_keeps(tmp_path):
    write_shaded(tmp_path / "few", "dark", count=6, side=8)
    settings = {"iterations": 2, "batch_size": 2, "site": {"min_patients": 3}}
    stored = RunDirectory(p2pgan.train(tmp_path / "few", progress=False, **settings).path)
    stored.run_toml.write_text(stored.run_toml.read_text().replace("patients = 3", "patients = 9"))
    with pytest.raises(
        p2pgan.DataError, match=r"new run with `--from .*for that one .*min_patients="
    ):
        p2pgan.train(resume=stored.path, iterations=4, progress=False)

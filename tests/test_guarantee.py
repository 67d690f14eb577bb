"""The record of the guarantee: it is true, restarts keep it, and every view prints it."""

import json
import random
import re
import shutil

import msgspec
import pytest
from PIL import Image

import p2pgan
from p2pgan import guarantee as _guarantee
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import with_settings
from p2pgan.errors import CheckpointError, ConfigError
from p2pgan.guarantee import Guarantee
from p2pgan.node.ledger import Ledger, ledger_of
from p2pgan.plan.prepare import prepare
from p2pgan.plan.promise import notice, promised, recorded
from p2pgan.plan.start import first_record
from p2pgan.record.rundir import RunDirectory
from p2pgan.results.saved import Run
from p2pgan.results.stored_privacy import guarantee_here
from p2pgan.stored.privacy import unrecorded
from tests.sites import digits
from tools.defaults import best_settings

UNITS = ("image", "file", "patient")
QUICK = {"progress": False, "score": {"samples": 20, "scorer": "random"}}


def write_scans(folder, without_id=0):
    folder.mkdir(parents=True)
    for number, image in enumerate(digits().images[:80]):
        name = f"scan{number}" if number < without_id else f"patient{number // 2}_{number}"
        Image.fromarray(image[0]).save(folder / f"{name}.png")
    return folder


def plan_of(folder, **settings):
    usual = {"data": str(folder), "model": "mixture-8-gray-x1", "nodes": 1, "privacy.epsilon": 5}
    return prepare(with_settings(RunConfig(), usual | settings), folder)


def log_start(log, plan):
    envelope = {"schema": "1.0", "run": "run", "node": "0", "seq": 0, "time_s": 0, "clock": 0}
    body = msgspec.to_builtins(first_record(plan, node="0"), enc_hook=str)
    log.parent.mkdir(parents=True, exist_ok=True)
    log.write_text(json.dumps(envelope | {"wall": "2026-01-01T00:00:00Z"} | body) + "\n")


@pytest.mark.slow
@pytest.mark.parametrize("model", ["mixture-8-gray-x1", "mlp-digits"])
def test_no_restart_changes_the_record(tmp_path, model):
    scans, directory = write_scans(tmp_path / "scans"), RunDirectory(tmp_path / "run")
    usual = {"model": model, "batch_size": 4, "iterations": 10}
    first = recorded(plan_of(scans, **usual), "0", directory)
    assert (first.unit, first.epsilon) == ("patient", pytest.approx(5, rel=0.02))
    changes = [{"site.together": "none"}, {"site.together": "file"}, {"privacy.delta": 1e-3}]
    if model.startswith("mixture"):
        changes += [{"privacy.epsilon": 50}, {"privacy.epsilon": 1}]
    for change in changes:
        with pytest.raises(ConfigError) as refusal:
            recorded(plan_of(scans, **usual, **change), "0", directory)
        assert refusal.value.at.endswith("guarantee.json")
    assert recorded(plan_of(scans, **usual), "0", directory) == first
    assert _guarantee.in_directory(directory) == first


@pytest.mark.always
@pytest.mark.parametrize("noises", [(2, 0), (0, 2)])
def test_no_restart_turns_privacy_on_or_off(tmp_path, noises):
    scans, directory = write_scans(tmp_path / "scans"), RunDirectory(tmp_path / "run")
    usual = {"model": "mlp-digits", "batch_size": 4, "iterations": 10, "privacy.epsilon": None}
    first, second = (plan_of(scans, **usual, **{"privacy.noise": noise}) for noise in noises)
    record = recorded(first, "0", directory)
    log_start(directory.node_events("0"), first)
    with pytest.raises((ConfigError, CheckpointError), match=r"without (it|differential privacy)"):
        ledger_of(second, "0", directory.checkpoint("0"))
    ledger_of(first, "0", directory.checkpoint("0"))
    assert _guarantee.in_directory(directory) == record


def test_a_restart_with_less_noise_stays_within_the_record(tmp_path):
    scans, path = write_scans(tmp_path / "scans"), tmp_path / "privacy.json"
    usual = {"model": "mlp-digits", "batch_size": 4, "iterations": 100, "privacy.epsilon": None}
    Ledger(plan_of(scans, **usual, **{"privacy.noise": 2}), "0", path).spend(10)
    ledger = Ledger(plan_of(scans, **usual, **{"privacy.noise": 1.5}), "0", path)
    assert 0 < ledger.left < 90
    ledger.spend(ledger.left)
    assert ledger.epsilon <= _guarantee.stored(tmp_path).epsilon * (1 + 1e-9)


@pytest.mark.slow
@pytest.mark.parametrize("together", ["patient", "name:_"])
def test_one_image_without_an_id_refuses_patients(tmp_path, together):
    whole, partial = write_scans(tmp_path / "whole"), write_scans(tmp_path / "partial", 1)
    assert promised(plan_of(whole, **{"site.together": together})).unit == "patient"
    with pytest.raises(ConfigError) as refusal:
        plan_of(partial, **{"site.together": together})
    assert refusal.value.at == "site.together"


def mark_as_stored(directory, revision):
    """Makes a run's `run.toml` say that an earlier version has begun it."""
    text = directory.run_toml.read_text() if directory.run_toml.is_file() else "[run]\n"
    text = re.sub(r"(?m)^(format = \d+|revision = .*)\n", "", text)
    directory.run_toml.write_text(f"revision = {revision}\n{text}")


@pytest.mark.slow
@pytest.mark.parametrize(("without_id", "unit"), [(0, "patient"), (78, "image")])
def test_a_run_without_a_record_exports_the_unit_that_holds(tmp_path, without_id, unit):
    scans, out = write_scans(tmp_path / "scans"), tmp_path / "run"
    private = {"privacy": {"epsilon": 5}, "site": {"together": "patient"}}
    p2pgan.train(scans, out=out, **private, **QUICK)
    (out / "guarantee.json").unlink()
    mark_as_stored(RunDirectory(out), 4)
    shutil.rmtree(scans)
    write_scans(scans, without_id)
    p2pgan.open(out).export(tmp_path / "g.safetensors")
    privacy = json.loads((tmp_path / "g.json").read_text())["privacy"]
    assert (privacy["unit"], privacy["epsilon"]) == (unit, pytest.approx(5, rel=0.02))
    assert any("TIFF" in line for line in privacy["not_covered"])


def test_a_stored_node_that_changed_its_grouping_resumes_under_the_unit_of_its_release(tmp_path):
    scans, directory = write_scans(tmp_path / "scans"), RunDirectory(tmp_path / "run")
    folder = directory.checkpoint("0").parent
    folder.mkdir(parents=True)
    (folder / "privacy.json").write_text('[{"noise":0.5002,"rate":1.0,"steps":1}]')
    log_start(folder / "events.jsonl", plan_of(scans))
    mark_as_stored(directory, 4)
    plan = plan_of(scans, **{"site.together": "patient"})
    for _ in range(2):
        record = recorded(plan, "0", directory)
        assert (record.unit, record.epsilon) == ("image", pytest.approx(10, rel=0.01))


@pytest.mark.slow
def test_notice_summary_and_export_print_the_record(tmp_path):
    scans, out = write_scans(tmp_path / "scans"), tmp_path / "run"
    run = p2pgan.train(scans, out=out, privacy={"epsilon": 5}, site={"together": "file"}, **QUICK)
    record = json.loads((out / "guarantee.json").read_text())
    run.export(tmp_path / "g.safetensors")
    assert json.loads((tmp_path / "g.json").read_text())["privacy"] == record
    assert run.summary["guarantee"] == record
    assert record["unit"] == "file"
    guarantee = msgspec.convert(record, Guarantee)
    assert notice(plan_of(scans), "0", guarantee)[0] == guarantee.text


@pytest.mark.parametrize(
    ("given", "listed"),
    [
        ({}, ["size", "color", "classes"]),
        ({"size": 8, "train.conditional": False}, ["color"]),
        ({"size": 8, "site.color": "gray", "classes": ["a", "b"]}, []),
        ({"model": "mixture-8-gray-x10", "train.conditional": False}, []),
        ({"batch_size": 4}, ["size", "color"]),
    ],
)
def test_choices_that_no_setting_makes_are_listed(tmp_path, given, listed):
    write_scans(tmp_path / "scans/a")
    given = given | {"dataset": f"folder:{tmp_path}/scans", "privacy.epsilon": 5}
    best = best_settings(with_settings(RunConfig(), given), given, "all nodes", tmp_path)
    assert best.get("privacy.from_images", []) == listed


@pytest.mark.slow
@pytest.mark.parametrize("privacy", [{"privacy.noise": 1}, {"privacy.epsilon": 9, "batch_size": 4}])
@pytest.mark.parametrize("mode", ["L", "RGB"])
def test_dp_sgd_gets_a_model_that_it_can_train(tmp_path, privacy, mode):
    for number, image in enumerate(digits().images[:40]):
        picture = Image.fromarray(image[0]).resize((28, 28)).convert(mode)
        picture.save(tmp_path / f"{number}.png")
    given = privacy | {"data": str(tmp_path), "nodes": 1, "iterations": 2, "batch_size": 4}
    config = with_settings(RunConfig(), given)
    plan = prepare(
        with_settings(config, best_settings(config, given, "daemon", tmp_path)), tmp_path
    )
    assert plan.model.image_shape[-1] in (28, 32)


def test_a_result_is_no_stronger_than_any_site():
    rng = random.Random(0)
    for _ in range(200):
        sites = [
            Guarantee(
                epsilon=rng.choice([1, 5, 10]),
                delta=rng.choice([1e-6, 1e-5]),
                unit=rng.choice(UNITS),
                not_covered=tuple(str(rng.randrange(99)) for _ in range(rng.randrange(20))),
            )
            for _ in range(rng.randrange(1, 4))
        ]
        common = _guarantee.weakest(sites).limited(_guarantee.ELSEWHERE)
        assert msgspec.json.decode(msgspec.json.encode(common), type=Guarantee) == common
        for site in sites:
            assert site.epsilon <= common.epsilon
            assert site.delta <= common.delta
            assert UNITS.index(site.unit) >= UNITS.index(common.unit)


@pytest.mark.slow
@pytest.mark.parametrize(("delta", "is_warned"), [(1e-5, False), (0.1, True)])
def test_the_notice_warns_of_a_large_delta_and_lists_what_a_run_cannot_know(
    tmp_path, delta, is_warned
):
    settings = {"model": "mlp-digits", "batch_size": 4, "iterations": 2, "privacy.delta": delta}
    said = "\n".join(notice(plan_of(write_scans(tmp_path / "scans"), **settings)))
    assert ("revealed outright" in said) == is_warned
    assert "`--from`" in said
    assert "several sites" in said


def test_a_finished_run_refuses_another_epsilon(tmp_path):
    scans, out = write_scans(tmp_path / "scans"), tmp_path / "run"
    p2pgan.simulate(dataset=f"sites:{scans}|", out=out, privacy={"epsilon": 5}, **QUICK)
    with pytest.raises(ConfigError, match="cannot change its guarantee"):
        p2pgan.simulate(resume=out, privacy={"epsilon": 1}, progress=False)
    with pytest.warns(UserWarning, match="has finished"):
        p2pgan.simulate(resume=out, privacy={"epsilon": 5}, progress=False)


@pytest.mark.parametrize(
    ("settings", "words", "is_listed"),
    [
        ({}, "knows the seed", True),
        ({"data": "scans"}, "knows the seed", False),
        ({"dataset": "own"}, "layout of the folders", True),
        ({"privacy.from_images": ["color"]}, "have color", True),
        ({"model": "mlp-digits"}, "DP-SGD depends", True),
        ({"model": "mixture-8-gray-x1"}, "DP-SGD depends", False),
    ],
)
def test_a_guarantee_lists_the_limits_of_its_settings(settings, words, is_listed):
    limits = _guarantee.described(with_settings(RunConfig(), settings), 5, "image").not_covered
    assert any(words in line for line in limits) == is_listed


@pytest.mark.parametrize(
    ("revision", "words", "is_listed"),
    [(2, "the seed", True), (3, "the seed", False), (4, "TIFF", True), (5, "TIFF", False)],
)
def test_a_stored_run_keeps_the_limits_of_its_version(tmp_path, revision, words, is_listed):
    mark_as_stored(directory := RunDirectory(tmp_path), revision)
    limits = unrecorded(RunConfig(dataset="own"), directory, 5, "image").not_covered
    assert any(words in line for line in limits) == is_listed


def test_a_directory_has_its_weakest_guarantee_and_none_if_a_node_trained_without(tmp_path):
    run = Run(RunDirectory(tmp_path), RunConfig())
    for node, epsilon in {"0": 2, "1": 5}.items():
        (folder := tmp_path / "nodes" / node).mkdir(parents=True)
        record = Guarantee(epsilon=epsilon, delta=1e-5, unit="image")
        (folder / "guarantee.json").write_bytes(msgspec.json.encode(record))
        (folder / "events.jsonl").touch()
        run.file(node).touch()
    assert guarantee_here(run).epsilon == 5
    (folder / "guarantee.json").unlink()
    assert guarantee_here(run) is None


@pytest.mark.parametrize(
    ("name", "read"),
    [
        ("guarantee.json", lambda path: _guarantee.stored(path.parent)),
        ("privacy.json", _guarantee.read_ledger),
    ],
)
@pytest.mark.parametrize(
    "damage",
    [lambda path: path.write_text("{"), lambda path: path.symlink_to(path)],
    ids=["cut short", "out of reach"],
)
def test_a_damaged_record_is_not_taken_for_a_missing_one(tmp_path, name, read, damage):
    damage(tmp_path / name)
    with pytest.raises(CheckpointError, match="cannot read"):
        read(tmp_path / name)

"""The audit flags a generator that copies, and only such a one."""

import json

import numpy as np
import pytest
import torch
from typer.testing import CliRunner

from p2pgan.cli.app import app
from p2pgan.gan.scoring.leaks import Attack, Estimate
from tests.sites import write_sites
from tools.studies.audit import patterns


def done(command):
    result = CliRunner().invoke(app, command.split())
    assert result.exit_code == 0, (result.output, result.exception)
    return result.stdout


def test_an_attack_agrees_with_a_plain_loop_and_a_weak_one_is_inconclusive():
    members, controls = torch.randn(2, 200, generator=torch.Generator().manual_seed(0)).double()
    found = Attack.of(members + 1, controls)
    assert found.auc.value == pytest.approx(
        np.mean([m + 1 > c for m in members.tolist() for c in controls.tolist()])
    )
    assert found.hits.value == np.mean([(controls >= m + 1).sum() <= 2 for m in members])
    blind = Attack.of(members, controls)
    assert [blind.outcome(one) for one in (found, blind, None)] == [
        "no leak found",
        "inconclusive",
        "inconclusive",
    ]
    assert Estimate.of_share(5, 10) == pytest.approx((0.5, 0.2366, 0.7634), abs=1e-4)


@pytest.mark.slow
@pytest.mark.parametrize(
    "more",
    ["--set privacy.epsilon=10", "--model mlp-digits -i 20 --set train.conditional=true"],
    ids=["private", "open"],
)
@pytest.mark.usefixtures("rough_audits")
def test_the_page_and_the_export_carry_the_verdict(tmp_path, monkeypatch, more):
    monkeypatch.chdir(tmp_path)
    write_sites(tmp_path / "sites", {"a": (0, 1), "<b>": (2,)}, count=150)
    (tmp_path / "sites/a/digit-0").rename(tmp_path / "sites/a/<i>")
    done(f"simulate --dataset sites:sites --out run --no-pictures --set score.samples=20 {more}")
    found = json.loads(done("audit run --json"))
    page = (tmp_path / "audit.html").read_text()
    assert found == json.loads((tmp_path / "audit.json").read_text())
    assert found["outcome"] != "leak"
    assert found["worth"].keys() == {"own images", "samples", "both"}
    assert {one["name"] for one in found["worth_by_site"]} == {"a", "<b>"}
    assert (len(found["attacks"]), bool(found["privacy"])) == (
        (2, True) if "privacy" in more else (3, False)
    )
    assert "the generator's weights" in found["left"][0]["what"]
    assert not [word for word in ("anonym", "<i>", "<b>", "REAL", str(tmp_path)) if word in page]
    done("export run --out g.safetensors")
    assert json.loads((tmp_path / "g.json").read_text())["audit"]["verdict"] in page
    done("audit run --show-real --out real.html")
    assert "REAL" in (tmp_path / "real.html").read_text()
    assert (tmp_path / "real.html").stat().st_mode & 0o077 == 0


@pytest.mark.slow
def test_a_small_site_is_audited_by_its_own_part_and_a_script_can_gate_on_it(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    images = patterns(np.random.default_rng(0).standard_normal((2200, 25)))[:, 0]
    (tmp_path / "sites").mkdir()
    np.savez("sites/small.npz", x_train=images[:12], x_test=images[12:150])
    np.savez("sites/large.npz", x_train=images[160:], x_test=images[150:160])
    monkeypatch.setattr("p2pgan.images.audit.report._SAMPLES", 500)
    quick = "--no-pictures --set score.samples=20 --set score.scorer=random"
    private = "--set privacy.epsilon=1000 --set site.min_patients=12"
    done(f"simulate --dataset sites:sites --out run {private} {quick}")
    result = CliRunner().invoke(app, ["audit", "run", "--fail-on", "leak"])
    assert (result.exit_code, "`small`" in result.stdout) == (3, True), result.output
    sites = json.loads((tmp_path / "audit.json").read_text())["sites"]
    assert {one["name"]: one["outcome"] for one in sites} == {
        "small": "leak",
        "large": "inconclusive",
    }
    said = CliRunner().invoke(app, ["export", "run", "--out", "g.safetensors"]).exception
    assert "an audit has found a leak" in str(said)
    done("export run --out g.safetensors --accept-leak")
    assert "small" not in (tmp_path / "g.json").read_text()


@pytest.mark.slow
def test_an_audit_of_other_images_than_those_of_the_training_does_not_pass(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    images = patterns(np.random.default_rng(0).standard_normal((260, 25)))[:, 0]
    np.savez("scans.npz", x_train=images[:200], x_test=images[200:])
    monkeypatch.setattr("p2pgan.images.audit.report._SAMPLES", 500)
    quick = "--set score.samples=20 --set score.scorer=random"
    done(f"train scans.npz --out run -i 2 {quick}")
    assert "have changed" not in done("audit run")
    np.savez("scans.npz", x_train=images[1:200], x_test=images[200:])
    found = json.loads(done("audit run --json --force"))
    assert found["outcome"] == "inconclusive"
    assert "have changed" in found["answers"]["reasons"][0]

"""Private runs that `bf7adb4f` wrote, without a record of their guarantee, resume and export it.

All have trained on the images in `scans`. `mixture` is a simulation that protects patients at
ε = 5. The others are single daemons: `released` has released a mixture's statistics at ε = 5, and
`dp-sgd` has made 4 steps at noise 2. `switched-on` has made 4 steps without privacy, and was then
resumed for 4 with it. The archive leaves out the checkpoints of the GANs.
"""

import json
import tarfile
from pathlib import Path

import pytest
import torch

import p2pgan
from p2pgan import guarantee
from p2pgan.compression.formats import numbers
from p2pgan.config.toml import with_settings
from p2pgan.gan.privacy import epsilon
from p2pgan.node.ledger import Ledger
from p2pgan.plan.extending import stored_config
from p2pgan.plan.prepare import prepare
from p2pgan.plan.promise import recorded_in
from p2pgan.record.rundir import RunDirectory
from p2pgan.request.sources import Sources
from p2pgan.results.export import privacy_of
from p2pgan.results.run_evaluation import UNKNOWN, split_doubt
from p2pgan.results.saved import Run


@pytest.fixture(autouse=True)
def _stored(tmp_path, monkeypatch):
    with tarfile.open(Path(__file__).with_name("bf7adb4f-private.tar.xz")) as archive:
        archive.extractall(tmp_path, filter="data")
    monkeypatch.chdir(tmp_path)


def plan_of(name, **changes):
    here = {"data": "scans", "overlay": f"{name}/overlay.json"}
    return prepare(with_settings(stored_config(RunDirectory(Path(name))), here | changes), Path())


def claimed(name):
    return privacy_of(Run.open(Path(name)))


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:changed since the last start")
def test_a_simulation_goes_on_with_its_release_and_the_limits_of_its_revision():
    """Its reader held out 2 images, and today's holds out 4."""
    released = Run.open(Path("mixture")).checkpoint("0").generator
    before = claimed("mixture")
    assert before["epsilon"] == pytest.approx(4.9622, abs=1e-4)
    assert any("TIFF" in line for line in before["not_covered"])
    assert before["unit"] == "image"  # the images have moved, so nothing shows that each has an id
    for total in (2, 3):
        p2pgan.simulate(resume="mixture", dataset="sites:scans|", iterations=total, progress=False)
    settings = Path("mixture/run.toml")
    settings.write_text(settings.read_text().replace("/data/hospital/", ""))
    run = Run.open(Path("mixture"))
    assert run.checkpoint("0").iterations == 3
    assert torch.equal(run.checkpoint("0").generator, released)
    assert split_doubt(run, "0", plan_of("mixture", data=None).dataset) == UNKNOWN
    p2pgan.open("mixture").export("g.safetensors")
    after = json.loads(Path("g.json").read_text())["privacy"]
    assert (after["epsilon"], after["delta"]) == (before["epsilon"], before["delta"])
    assert {*after["not_covered"]} >= {line for line in before["not_covered"] if "TIFF" in line}


def test_a_new_run_from_stored_settings_gets_the_protections_of_today():
    stored = stored_config(RunDirectory(Path("released"))).site
    new = Sources({}, file=Path("released/run.toml")).config().site
    assert (stored.min_patients, stored.burned_in_text) == (1, "keep")
    assert (new.min_patients, new.burned_in_text) == (16, "ask")


def test_a_daemon_sends_its_stored_statistics_again_and_spends_nothing():
    folder, before = Path("released/nodes/0"), claimed("released")
    spent, sent = (folder / "privacy.json").read_bytes(), (folder / "released.bin").read_bytes()
    ledger = Ledger(
        plan_of("released", **{"site.together": "patient"}), "0", folder / "privacy.json"
    )
    assert torch.equal(ledger.once(torch.zeros(len(sent) // 4)), numbers(sent))
    assert (folder / "privacy.json").read_bytes() == spent
    assert (before["epsilon"], before["unit"]) == (pytest.approx(4.9622, abs=1e-4), "image")
    assert claimed("released") == before


def test_a_ledger_of_dp_sgd_counts_towards_a_larger_budget():
    path = Path("dp-sgd/nodes/0/privacy.json")
    before = claimed("dp-sgd")["epsilon"]
    assert before == epsilon(guarantee.read_ledger(path), 1e-5) > 0
    assert Ledger(plan_of("dp-sgd"), "0", path).left == 0
    ledger = Ledger(plan_of("dp-sgd", iterations=8, **{"privacy.budget": 1}), "0", path)
    ledger.spend(ledger.left)
    assert before < ledger.epsilon <= claimed("dp-sgd")["epsilon"] == 1


def test_a_daemon_that_has_also_trained_without_privacy_resumes_but_claims_no_epsilon():
    name = "switched-on"
    assert claimed(name) is None
    plan = plan_of(name, **{"privacy.noise": 2, "privacy.budget": 9})
    record = recorded_in(Path(name, "nodes/0"), plan, "0")
    assert any("privacy was off" in line for line in record.not_covered)
    assert claimed(name) is None

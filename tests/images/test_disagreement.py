"""`data check` and every kind of run warn of a site with exchanged labels, and drop nothing."""

import json

import numpy as np
import pytest
from PIL import Image
from typer.testing import CliRunner

import p2pgan
from p2pgan.cli.app import app
from p2pgan.images.joint import descent
from p2pgan.images.joint.lanes import Gradients
from p2pgan.images.joint.prior.flow import Regression
from p2pgan.images.joint.step import JointTask, descended
from p2pgan.record.problems import disagreement_text
from p2pgan.record.rundir import RunDirectory, skimmed
from p2pgan.record.schema import Disagreement
from p2pgan.results.generators import warn_if_unfinished
from p2pgan.results.saved import Run
from p2pgan.text.notes import note
from p2pgan.views.site_names import named
from p2pgan.views.terminal.sentences import text_of, weigh

SWAPPED = Disagreement(
    site="south",
    others=["east", "north"],
    reason="labels",
    classes={"dark": "light", "light": "dark"},
)
WORDS = "`dark` of `south` looks like `light` of `east` and `north`, and its `light` like their"


@pytest.fixture(scope="module")
def sites(tmp_path_factory):
    """Ramps of two shades. The site `south` has exchanged their names."""
    root, rng = tmp_path_factory.mktemp("sites"), np.random.default_rng(0)
    for site in ("east", "north", "south"):
        shades = (120, 20) if site == "south" else (20, 120)
        for name, shade in zip(("dark", "light"), shades, strict=True):
            (root / site / name).mkdir(parents=True)
            for number in range(24):
                pixels = shade + 4 * np.arange(17) + rng.integers(60, size=(17, 17))
                Image.fromarray(pixels.astype(np.uint8)).save(root / site / name / f"{number}.png")
    return root


def test_a_warning_names_the_site_and_its_classes_and_what_to_check():
    assert WORDS in disagreement_text(SWAPPED)
    assert disagreement_text(SWAPPED).endswith("check the labels of `south`")
    negatives = Disagreement(site="0", others=["1"], reason="negatives")
    text = disagreement_text(negatives, {"0": "north\x1b"})
    assert "negatives of those of `1`" in text
    assert "one of the two sites" in text
    assert "north" in text
    assert "\x1b" not in text


@pytest.mark.slow
@pytest.mark.usefixtures("pretrained")
def test_data_check_names_the_site(sites, tmp_path):
    paths = [str(site) for site in sorted(sites.iterdir())]
    result = CliRunner().invoke(
        app, ["data", "check", *paths, "--json", "--out", str(tmp_path / "sheet.png")]
    )
    report = json.loads(result.stdout)
    assert [Disagreement(**one) for one in report["disagreements"]] == [SWAPPED]
    assert WORDS in result.stderr
    assert report["sites"].keys() == {"east", "north", "south"}


@pytest.fixture
def only_the_prior_learns(monkeypatch):
    """Training the decoder takes most of the time, and has no effect on the prior."""

    def gradients(task, learner, tensors, _judge, drawn):
        loss = task._prior_loss(learner.descent.named(tensors), drawn)
        return Gradients(0 * loss.detach(), (), *descended({"prior": loss}, tensors))

    usual = descent._optimizer
    monkeypatch.setattr(JointTask, "_gradients", gradients)
    monkeypatch.setattr(
        descent, "_optimizer", lambda name: usual(name) if "prior" in name else Regression
    )


@pytest.mark.slow
@pytest.mark.usefixtures("pretrained", "only_the_prior_learns")
@pytest.mark.filterwarnings("ignore:the class .* looks like")
@pytest.mark.parametrize("given", [{"clock": "virtual"}, {"algorithm": "fl-gan"}], ids=str)
def test_a_run_names_the_site_before_its_end(sites, given, caplog, tmp_path):
    note.cache_clear()
    given = given | {"model": "joint-8-gray", "iterations": 192, "batch_size": 2, "progress": False}
    score = {"scorer": "random", "samples": 16, "times": 4}
    run = p2pgan.simulate(dataset=f"sites:{sites}", score=score, out=tmp_path / "run", **given)
    log = named(RunDirectory(run.path))
    records = [one for one in skimmed(log) if one.kind == "sites_compared"]
    # A node may first compare only the two honest sites, if it has older news of the third.
    assert records[-1].body.disagreements == [SWAPPED]
    records = [one for one in records if one.body.disagreements]
    assert all(one.body.disagreements == [SWAPPED] for one in records)
    assert 128 <= records[0].body.iterations < 192
    assert caplog.text.count(WORDS) == 1
    assert weigh(records[0]) == "warning"
    assert WORDS in text_of(records[0])
    said = []
    warn_if_unfinished(Run.open(run.path), ["0"], said.append)
    assert any(WORDS in line for line in said)

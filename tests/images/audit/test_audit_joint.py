"""The audit of a `joint-` model checks its site table, its prior and its discriminator."""

import json

import numpy as np
import pytest

from p2pgan.api.simulation import simulated
from p2pgan.config.run import RunConfig
from p2pgan.images.audit.joint import critic_features
from p2pgan.images.audit.report import audit
from p2pgan.request.planning import Request, plan_run
from p2pgan.request.sources import Sources
from p2pgan.results import saved
from p2pgan.results.evaluation import Worth
from p2pgan.results.generators import choose
from p2pgan.results.run_evaluation import Evaluation

SETTINGS = (
    *("model=joint-8-gray", "iterations=2", "exchange_every=2", "batch_size=2", "engine.threads=1"),
    *("score.scorer=random", "score.samples=8", "score.times=1", "site.min_patients=2"),
    "train.conditional=true",
)


@pytest.fixture(scope="module")
def report(tmp_path_factory):
    """The audit of a site with a class of two images, and of one that has left a class out."""
    folder, rng = tmp_path_factory.mktemp("audit"), np.random.default_rng(0)
    for name, rare in (("a", 2), ("b", 1)):
        x = rng.integers(256, size=(70 + rare, 8, 8)).astype("u1")
        y = np.array([0] * 70 + [1] * rare)
        np.savez(folder / name, x_test=x[:30], y_test=y[:30], x_train=x[30:], y_train=y[30:])
    sources = Sources({}, None, SETTINGS, {}).with_sites([folder / "a.npz", folder / "b.npz"])
    start = plan_run(Request.of(sources, "lockstep"), print, print)
    run = saved.Run.open(simulated(start, folder / "run", None, False).directory.path)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Worth, "of", lambda *_: None)  # its classifiers are slow
        audit(Evaluation(run, choose(run, "0", everybody=False), 64, None), folder / "a.html")
    return json.loads((folder / "a.json").read_text()), (folder / "a.html").read_text()


@pytest.mark.slow
def test_statistics_of_a_few_patients_are_a_leak_whatever_the_samples_show(report):
    document, page = report
    small, large = document["sites"]
    assert small["statistics"] == {"smallest_count": 2, "fewest_patients": 2}
    assert large["statistics"] == {"smallest_count": 38, "fewest_patients": 40}
    assert large["images"]["training"] == 40
    assert (document["outcome"], small["outcome"]) == ("leak", "leak")
    assert large["outcome"] != "leak"
    assert "statistics of only 2 patients" in " ".join(document["answers"]["reasons"])
    assert "smallest stored count" in page


@pytest.mark.slow
def test_the_attacks_on_an_untrained_prior_and_discriminator_find_only_planted_leaks(report):
    document, _ = report
    attacks = document["sites"][1]["attacks"]
    on_prior, on_samples = [row for row in attacks if "description fits" in row["attack"]]
    (on_decoder,) = [row for row in attacks if "decoder" in row["attack"]]
    assert (on_samples["outcome"], on_decoder["outcome"]) == ("no leak found",) * 2
    (on_heads,) = document["discriminator"]
    assert on_prior["outcome"] == on_heads["outcome"] == "no leak found"
    of_critic = [row for row in document["sites"][1]["attacks"] if "critic" in row["attack"]]
    assert [(row["controls"], row["outcome"] == "leak") for row in of_critic] == [(30, False)] * 2
    assert "discriminator" in document["answers"]["left"]
    assert any("rounded number" in row["what"] for row in document["left"])


@pytest.mark.usefixtures("pretrained")
def test_the_attacks_in_the_critics_features_see_every_row_of_a_large_image():
    images = np.full((13, 1, 256, 256), 128, np.uint8)
    for row in range(12):
        images[1 + row, :, 100 + row] = 255
    plain, *lined = critic_features(RunConfig(), images)
    assert all((one - plain).abs().max() > 1e-3 for one in lined)

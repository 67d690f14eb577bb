"""A comparison ranks only runs on the same inputs, by FID or by a user's metric."""

import json

import pytest
from PIL import Image

import p2pgan
from p2pgan.comparison import pictures, play
from tests.api.given import QUICK, pair, pixels

pytestmark = pytest.mark.slow


@pytest.fixture
def compared(tmp_path, monkeypatch):
    monkeypatch.setattr(pictures, "draw", lambda *_: [])
    usual = QUICK | {"score": {"samples": 20, "final_samples": 0, "scorer": "random"}}
    usual |= {"algorithms": ["gossip"], "progress": False, "out": tmp_path / "out"}
    return lambda **given: p2pgan.compare(**usual | given)


def test_changed_images_are_refused_and_their_folder_is_not_named(compared, tmp_path):
    (folder := tmp_path / "ward7").mkdir()

    def fill(seed):
        for number, image in enumerate(pixels(30, seed=seed)):
            Image.fromarray(image[0]).save(folder / f"{number}.png")

    given = {"data": folder, "model": pair, "nodes": 2}
    fill(0)
    compared(**given, seeds=1)
    assert not any("ward7" in table.read_text() for table in tmp_path.glob("out/table.*"))
    fill(1)
    with pytest.raises(p2pgan.RecordError, match="the images have changed"):
        compared(**given, seeds=2)
    fill(0)
    assert len(compared(**given, seeds=2).runs) == 2


@pytest.mark.parametrize("has_digests", [True, False])
def test_a_changed_overlay_file_is_refused(compared, tmp_path, has_digests):
    (overlay := tmp_path / "map.edges").write_text("0 1\n1 2\n")
    compared(overlay=overlay, seeds=[0])
    if not has_digests:
        next(tmp_path.glob("out/**/inputs.json")).unlink()
    overlay.write_text("0 1\n1 2\n2 0\n")
    with pytest.raises(p2pgan.RecordError, match="links of the overlay have changed"):
        compared(overlay=overlay, seeds=[1])


def test_a_run_whose_inputs_are_not_known_is_ranked_with_a_warning(compared, tmp_path):
    compared(seeds=1)
    next(tmp_path.glob("out/**/inputs.json")).unlink()
    with pytest.warns(UserWarning, match="cannot tell whether the images"):
        assert len(compared(seeds=2).runs) == 2


def brightness(fake, real, features):
    assert fake.shape[1:] == real.shape[1:]
    assert len(features(fake)) == len(fake)
    return fake.mean() + 2


def test_an_own_metric_ranks_finished_runs_without_training(compared, tmp_path, monkeypatch):
    grid = {"algorithms": ["gossip", "fl-gan"], "nodes": 2, "seeds": 2}
    compared(**grid)
    monkeypatch.setattr(play, "train", None)
    found = compared(**grid, metric=brightness)
    assert "## brightness at the end" in str(found)
    assert all(1 <= row["brightness.mean"] <= 3 for row in found.scores)
    assert "brightness.mean" in json.dumps(json.loads((tmp_path / "out/table.json").read_text()))


@pytest.mark.parametrize("metric", [lambda fake: 0, lambda fake, real, features: fake])
def test_a_wrong_metric_costs_no_training(compared, tmp_path, metric):
    with pytest.raises(p2pgan.ConfigError, match="to return a number"):
        compared(nodes=2, metric=metric)
    assert not (tmp_path / "out").exists()


def test_a_metric_that_gives_no_finite_number_is_refused(compared):
    with pytest.raises(p2pgan.ConfigError, match="a finite number"):
        compared(nodes=2, metric=lambda fake, real, features: float("nan"))

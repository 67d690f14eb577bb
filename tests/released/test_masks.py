"""The runs with masks that released versions wrote keep their meaning."""

from pathlib import Path

import numpy as np
import pytest

from p2pgan.gan.checkpoint import about_of
from p2pgan.results.saved import Run
from tests.docs.terminal import done
from tests.released.archives import unpack


@pytest.fixture(autouse=True, params=["0.6.0", "0.7.0", "0.8.0"])
def _stored(request, tmp_path, monkeypatch):
    unpack(f"{request.param}-sites", tmp_path)
    monkeypatch.chdir(tmp_path)


def test_the_samples_and_their_masks_are_the_same():
    done("sample masks/run --count 16 --out now.npz")
    with np.load("masks/samples.npz") as stored, np.load("now.npz") as now:
        assert np.unique(stored["masks"]).tolist() == [0, 3]
        assert (now["masks"] != stored["masks"]).mean() < 0.005
        assert np.abs(now["images"].astype(int) - stored["images"]).max() <= 1


@pytest.mark.slow
@pytest.mark.usefixtures("pretrained")
def test_the_run_with_masks_resumes():
    done("train masks/a.npz masks/b.npz --resume masks/run -i 12")
    run = Run.open(Path("masks/run"))
    assert (run.checkpoint("0").iterations, run.config.mask_labels) == (12, ("3",))


@pytest.mark.slow
@pytest.mark.usefixtures("pretrained")
def test_a_new_run_takes_the_mask_labels_from_the_stored_folder():
    done("train masks/a.npz masks/b.npz --from masks/run -i 4 --set score.scorer=random --out next")
    assert about_of(Path("next/nodes/0/checkpoint.safetensors")).settings["mask_labels"] == ["3"]

"""A run with masks and a group file that version 0.6.0 wrote keep their meaning."""

from pathlib import Path

import numpy as np
import pytest

from p2pgan.library.node_options import NodeOptions, Role
from p2pgan.library.node_plan import plan_node
from p2pgan.library.sources import Sources
from p2pgan.overlay import files
from p2pgan.run.results.saved import Run
from tests.docs.terminal import done
from tests.released.archives import unpack


@pytest.fixture(autouse=True)
def _stored(tmp_path, monkeypatch):
    unpack("0.6.0-sites", tmp_path)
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


def test_a_node_finds_its_id_and_its_settings_in_the_group_file():
    sources = Sources({"overlay": "group/group.json", "keys": "group/b"}, None, ["daemon.wait_s=1"])
    options = NodeOptions(None, Role.auto, None, None, None, Path("new"), False, None, False)
    plan, _ = plan_node(sources, options, None, [].append)
    assert (plan.node, plan.config.dataset, plan.config.iterations) == ("b", "digits", 40)


def test_the_sites_lines_give_the_same_keys():
    done("overlay new --sites group/sites.txt --out now.json")
    assert files.read("now.json").public_keys == files.read("group/group.json").public_keys

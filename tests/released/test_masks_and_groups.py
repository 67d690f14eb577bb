"""A run with masks and a group file that version 0.6.0 wrote keep their meaning."""

from pathlib import Path

import numpy as np
import pytest

from p2pgan.daemon.up.supervisor import reserve_ports
from p2pgan.gan.checkpoint import about_of
from p2pgan.library.node_options import NodeOptions, Role
from p2pgan.library.node_plan import plan_node
from p2pgan.library.sources import Sources
from p2pgan.overlay import files
from p2pgan.run.results.saved import Run
from tests.daemon.forked import node_start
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


@pytest.mark.slow
def test_a_trained_group_goes_on_with_a_next_edition(tmp_path, monkeypatch):
    """The archive has both sites' keys, but only the run of `a`."""
    unpack("0.6.0-group", tmp_path)
    monkeypatch.chdir("trained")
    held, ports = reserve_ports(2)
    sites = zip("ab", ports, strict=True)
    lines = (done(f"keys new {site} --host 127.0.0.1:{port} --out {site}") for site, port in sites)
    Path("moved.txt").write_text("".join(lines))
    done("overlay new group.json --add moved.txt -i 20 --out group.json")
    for reserved in held:
        reserved.close()
    a, b = (node_start("--overlay", "group.json", "--keys", n, "--out", f"run-{n}") for n in "ab")
    with a, b:
        for node in (a, b):
            assert node.wait() == 0, node.output
            assert "start: the generator ff3d78c6dadce2be" in node.output
    assert "ff3d78c6dadce2be" in done("logs summary run-a/earlier/edition-1")


@pytest.mark.slow
@pytest.mark.usefixtures("pretrained")
def test_a_new_run_takes_the_mask_labels_from_the_stored_folder():
    done("train masks/a.npz masks/b.npz --from masks/run -i 4 --set score.scorer=random --out next")
    assert about_of(Path("next/nodes/0/checkpoint.safetensors")).settings["mask_labels"] == ["3"]

"""The group files and the runs of groups that released versions wrote keep their meaning.

An archive has the keys of the sites `a` and `b`, but only the run of `a`.
"""

import re
from pathlib import Path

import numpy as np
import pytest

from p2pgan.daemon.start.node_options import NodeOptions
from p2pgan.daemon.start.node_plan import plan_node
from p2pgan.overlay import files
from p2pgan.overlay.group_file import slots_of
from p2pgan.request.sources import Sources
from p2pgan.results.saved import Run
from p2pgan.types import Role
from tests.daemon.forked import node_start
from tests.docs.terminal import done
from tests.ports import free_ports
from tests.released.archives import unpack
from tests.released.killed import make_room


@pytest.fixture(autouse=True)
def _empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def next_edition(iterations, data=None):
    """Moves both sites to free ports, trains the next edition, and returns what they print."""
    ports = free_ports(2)
    sites = zip("ab", ports, strict=True)
    lines = (done(f"keys new {site} --host 127.0.0.1:{port} --out {site}") for site, port in sites)
    Path("moved.txt").write_text("".join(lines))
    done(f"overlay new group.json --add moved.txt -i {iterations} --out group.json")
    assert not make_room("a", 8, "run-a")  # it was killed once while it converted its folder

    def start(site):
        own = ("--data", f"{data}/{site}") if data else ()
        return node_start("--overlay", "group.json", "--keys", site, "--out", f"run-{site}", *own)

    with start("a") as a, start("b") as b:
        for node in (a, b):
            assert node.wait() == 0, node.output
    assert len({re.search(r"fingerprint: (\w+)", node.output)[1] for node in (a, b)}) == 1
    return a.output, b.output


def test_a_node_finds_its_id_and_its_settings_in_the_group_file(tmp_path):
    unpack("0.6.0-sites", tmp_path)
    sources = Sources({"overlay": "group/group.json", "keys": "group/b"}, None, ["daemon.wait_s=1"])
    options = NodeOptions(None, Role.auto, None, None, None, Path("new"), False, None, False)
    plan, _ = plan_node(sources, options, None, [].append)
    assert (plan.node, plan.config.dataset, plan.config.iterations) == ("b", "digits", 40)


@pytest.mark.parametrize("version", ["0.6.0", "0.7.0", "0.8.0"])
def test_the_sites_lines_give_the_same_keys(version, tmp_path):
    unpack(f"{version}-sites", tmp_path)
    done("overlay new --sites group/sites.txt --out now.json")
    assert files.read("now.json").public_keys == files.read("group/group.json").public_keys


@pytest.mark.slow
def test_a_group_from_before_editions_goes_on_with_a_next_one(tmp_path, monkeypatch):
    unpack("0.6.0-group", tmp_path)
    monkeypatch.chdir("trained")
    for output in next_edition(20):
        assert "start: the generator ff3d78c6dadce2be" in output
    assert "ff3d78c6dadce2be" in done("logs summary run-a/earlier/edition-1")


@pytest.mark.parametrize("version", ["0.7.0", "0.8.0"])
def test_both_editions_of_a_group_open(version, tmp_path):
    unpack(f"{version}-sites", tmp_path)
    done("sample group/run-a --count 4 --out second.npy")
    done("sample group/run-a/earlier/edition-1 --count 4 --out first.npy")
    stored = np.load("group/run-a.npy")
    np.testing.assert_allclose(np.load("second.npy"), stored, atol=1e-3)
    assert np.abs(np.load("first.npy") - stored).max() > 1e-3


@pytest.mark.slow
@pytest.mark.usefixtures("pretrained", "rough_audits")
def test_a_group_goes_on_with_its_third_edition(tmp_path, monkeypatch):
    unpack("0.7.0-sites", tmp_path)
    monkeypatch.chdir("group")
    (fingerprint,) = re.findall(r"fingerprint: (\w+)", done("logs summary run-a"))
    for output in next_edition(4, data="../images"):
        assert f"start: the generator {fingerprint}" in output
    assert fingerprint in done("logs summary run-a/earlier/edition-2")
    assert fingerprint not in done("logs summary run-a/earlier/edition-1")
    run, slots = Run.open(Path("run-a")), slots_of(files.read("group.json"))
    sizes = run.model.family.sizes(run.checkpoint("a").generator)
    assert {*sizes.sum((0, 2)).nonzero().flatten().tolist()} == {*slots.sites.values()}
    assert not {*slots.sites.values()} & {*slots.moved_from.values()}
    done("sample run-a/earlier/edition-2 --count 4 --out kept.npy")
    np.testing.assert_allclose(np.load("kept.npy"), np.load("run-a.npy"), atol=1e-3)
    done("score run-a/earlier/edition-2 --data ../images/a")
    done("audit run-a/earlier/edition-1 --data ../images/a")

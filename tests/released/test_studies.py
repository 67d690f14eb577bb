"""A stored study opens as a run, keeps its signed record, and goes on as a group.

In an archive, the folder `a` is the founder's, and `study` that of `b`, which only dials out.
"""

import itertools
import os
import re
import shutil
from pathlib import Path

import numpy as np
import pytest

from p2pgan.config.run import RunConfig
from p2pgan.daemon.network.keys import own_pair
from p2pgan.daemon.start.arrival import AgreedStart, EditionAtSite
from p2pgan.overlay import files
from p2pgan.overlay.group_file import code_of, dials_out, settings_in, slots_of
from p2pgan.stored.studies import study_in
from tests.daemon.forked import node_start
from tests.docs.terminal import done, p2pgan
from tests.ports import free_port
from tests.released.archives import unpack
from tests.released.killed import make_room

FOLDERS = {"a": "a", "b": "study"}


@pytest.fixture(autouse=True)
def _empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def contents(folder):
    paths = filter(Path.is_file, Path(folder).rglob("*"))
    return {path.relative_to(folder): path.read_bytes() for path in paths}


def go_on(options):
    """Trains the study's next edition with the founder at a free port, and returns the outputs.

    Both sites have been killed once, `a` while it copied its run and `b` while it deleted it.
    """
    port = free_port()
    Path("a.txt").write_text(done(f"keys new a --host 127.0.0.1:{port} --out a/keys"))
    done(f"overlay new study --add a.txt -i 4 --out group.json {options}")
    assert not make_room("a", 1, "a")
    assert not make_room("b", 6, "study")
    assert not Path("study/run.toml").exists()

    def start(site):
        own = ("--data", f"images/{site}", "--out", FOLDERS[site])
        return node_start("--overlay", "group.json", *own)

    with start("a") as a, start("b") as b:
        for node in (a, b):
            assert node.wait() == 0, node.output
    assert len({re.search(r"fingerprint: (\w+)", node.output)[1] for node in (a, b)}) == 1
    return a.output, b.output


@pytest.mark.parametrize("version", ["0.4.0", "0.5.0", "0.6.0", "0.7.0"])
def test_every_sites_folder_gives_the_same_group_file_and_stays_as_it_is(version, tmp_path):
    unpack(f"{version}-sites", tmp_path)
    before = contents("study")
    for site, folder in FOLDERS.items():
        assert "edition 2 continues" in done(f"overlay new {folder} --out {site}.json")
    group = files.read("a.json")
    assert (code_of(group), contents("study")) == (code_of(files.read("b.json")), before)
    assert [dials_out(group.address(site)) for site in "ab"] == [False, True]
    assert settings_in(group, "")["model"] == "joint-8-gray"
    assert group.public_keys["b"] == own_pair(Path("study/keys"), "b").public
    own_slot = files.read("study/overlay.json").graph.nodes["b"]["slot"]
    assert slots_of(group).sites["b"] == own_slot


def test_the_members_of_a_record_with_three_sites_are_read(tmp_path):
    unpack("bf7adb4f-study", tmp_path)
    for folder in tmp_path.glob("*/[abc]"):
        (folder / "study" / "site.json").write_text(f'{{"name": "{folder.name}"}}')
        assert sorted(study_in(folder).current) == ["a", "b", "c"]


@pytest.mark.slow
@pytest.mark.usefixtures("pretrained")
@pytest.mark.parametrize("is_finished", [True, False])
def test_a_study_goes_on_with_its_generator(is_finished, tmp_path):
    unpack("0.7.0-sites", tmp_path)
    for site, folder in FOLDERS.items() if not is_finished else ():
        Path(folder, "summary.json").unlink()
        saved, log = (Path(folder, "nodes", site, name) for name in ("checkpoint", "events.jsonl"))
        saved.with_suffix(".previous.safetensors").replace(saved.with_suffix(".safetensors"))
        lines = log.read_text().splitlines(keepends=True)
        log.write_text("".join(lines[: len(lines) // 2]))
    record = contents("study/study")
    outputs = go_on("")
    (start,) = {re.search(r"start: the generator (\w+)", output)[1] for output in outputs}
    assert contents("study/earlier/edition-1/study") == record
    done("sample study/earlier/edition-1 --count 4 --out kept.npy")
    if is_finished:
        assert start == "d3a1548cebfd85cc"
        np.testing.assert_allclose(np.load("kept.npy"), np.load("study.npy"), atol=1e-3)


@pytest.mark.slow
@pytest.mark.usefixtures("pretrained")
def test_a_study_of_a_read_only_model_goes_on_with_a_new_generator(tmp_path):
    unpack("0.3.0-sites", tmp_path)
    assert "`--fresh`" in str(p2pgan("overlay new study --out group.json").exception)
    record = contents("study/study")
    go_on("--fresh")
    assert contents("study/earlier/edition-1/study") == record
    done("sample study/earlier/edition-1 --count 4 --out kept.npy")
    np.testing.assert_allclose(np.load("kept.npy"), np.load("study.npy"), atol=1e-3)


@pytest.mark.slow
@pytest.mark.parametrize("folder", ["study", "group/run-a"])
def test_nothing_is_lost_wherever_a_conversion_is_killed(folder, tmp_path):
    unpack("0.7.0-sites", tmp_path)
    site, last = ("b", "study") if folder == "study" else ("a", "group/group.json")
    done(f"overlay new {last} --out group.json")

    def held():
        edition = EditionAtSite(files.read("group.json"), site, Path("run"))
        logs = {run.number: run.directory.node_events(site).read_bytes() for run in edition.past}
        record = edition.past[0].directory.path / "study"
        return AgreedStart(RunConfig(), edition, print).offer, logs, contents(record)

    for steps in itertools.count():
        shutil.rmtree("run", ignore_errors=True)
        shutil.copytree(folder, "run", copy_function=os.link)
        before = held()
        assert before[0].is_result
        is_done = make_room(site, steps)
        assert held() == before
        assert make_room(site, 1000)
        assert held() == before
        assert {path.name for path in Path("run").iterdir()} <= {"earlier", "keys"}
        if is_done:
            break
    assert steps > 10

"""Every node has samples, while a simulation runs as well."""

import asyncio
import io
from concurrent.futures import ThreadPoolExecutor

import numpy as np
import pytest
from PIL import Image

from p2pgan.config.toml import config_from
from p2pgan.dashboard.cards.samples import film_of, sheet_of
from p2pgan.dashboard.state.watched import WatchedRun
from p2pgan.data.sheets import png_sheet
from p2pgan.record.schema import CheckpointSaved, SamplesSaved, Scores
from p2pgan.sim.lockstep.run import simulate
from p2pgan.sim.virtual import run as virtual

pytestmark = pytest.mark.slow


def wait(answer):
    """In a thread: the browser's driver may have a loop in this one."""
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(asyncio.run, answer).result()


def film(directory, node, end=None):
    run = WatchedRun("r", directory)
    list(run.look())
    told = wait(film_of(run, node, end or run.timeline.count))
    for frame in told["frames"]:
        assert wait(sheet_of(run, told["node"], frame["record"], 4, 2)).startswith(b"\x89PNG")
    return told["node"], [one["iterations"] for one in told["frames"]], told["is_from_checkpoint"]


def simulated(tmp_path, on_round=lambda _: None, play=simulate, **more):
    tables = {"nodes": 2, "iterations": 4, "exchange_every": 2, "device": "cpu"}
    tables |= {"samples": {"nodes": 1}, "score": {"samples": 20}, "engine": {"threads": 1}}
    config = config_from(tables | more, at="test")
    return play(config, tmp_path, tmp_path / "run", on_round).directory


def test_a_node_that_saves_none_has_those_of_its_checkpoint(tmp_path):
    live = []
    directory = simulated(tmp_path, lambda now: live.append(film(now.directory, "1")))
    assert live[0] == ("1", [2], True)
    assert film(directory, "0") == ("0", [2, 4], False)
    assert film(directory, "1") == ("1", [4], True)
    assert film(directory, "1", end=3) == ("1", [], False)
    (directory.path / "nodes/0/samples/2.png").unlink()
    assert film(directory, "0") == ("0", [4], False)


def test_a_worker_has_its_coordinators(tmp_path):
    assert film(simulated(tmp_path, algorithm="md-gan"), "1") == ("coordinator", [2, 4], False)


def test_the_coordinator_of_fl_gan_has_a_film_where_it_alone_is_scored(tmp_path):
    directory = simulated(tmp_path, algorithm="fl-gan", play=virtual.simulate)
    assert film(directory, "1") == ("coordinator", [2, 4], False)


@pytest.mark.always
def test_a_name_that_leaves_the_folder_has_none(run):
    run.write("../x", CheckpointSaved(path="x", iterations=1), 1)
    assert film(run.directory, "../x") == ("../x", [], False)


@pytest.mark.parametrize("path", ["x" * 300 + ".png", "loop.png", "\0.png"], ids=len)
def test_a_picture_that_cannot_be_opened_is_none(run, path):
    (run.directory.path / "loop.png").symlink_to("loop.png")
    run.write("a", SamplesSaved(path=path, iterations=1, count=1, columns=1), 1)
    assert film(run.directory, "a") == ("a", [], False)


def save(run, node, iterations, level=0.0):
    name = f"{node}-{iterations}.png"
    images_KCHW = np.full((2, 1, 8, 8), level, np.float32)
    (run.directory.path / name).write_bytes(png_sheet(images_KCHW, 2))
    run.write(node, SamplesSaved(path=name, iterations=iterations, count=2, columns=2), iterations)


def opened(run):
    watched = WatchedRun("r", run.directory)
    list(watched.look())
    return watched


@pytest.mark.always
def test_only_a_worker_without_samples_gets_those_of_the_coordinator(run):
    save(run, "coordinator", 10)
    save(run, "b", 20)
    watched = opened(run)
    assert [wait(film_of(watched, node, 3))["node"] for node in "ab"] == ["coordinator", "b"]


@pytest.mark.always
def test_a_frame_has_the_fid_of_its_own_node_and_iteration(run):
    for iterations in (10, 20):
        save(run, "a", iterations)
    for node, fid in (("a", 7.0), ("b", 9.0)):
        run.write(node, Scores(round=2, iterations=20, fid=fid, ms=3.0, samples=5), 21)
    frames = wait(film_of(opened(run), "a", 5))["frames"]
    assert [frame.get("fid") for frame in frames] == [None, 7]


@pytest.mark.always
def test_a_sheet_shows_the_newest_samples_of_its_moment(run):
    save(run, "a", 10, level=-1.0)
    save(run, "a", 20, level=1.0)
    watched = opened(run)
    sheets = [wait(sheet_of(watched, "a", end, 1, 1)) for end in (2, 3)]
    assert [Image.open(io.BytesIO(png)).getpixel((0, 0))[0] for png in sheets] == [0, 255]


@pytest.mark.always
def test_a_past_moment_gets_no_samples_of_a_later_checkpoint(run, monkeypatch):
    asked = []
    monkeypatch.setattr("p2pgan.results.saved.kept_samples", lambda _, *rest: asked.append(rest))
    (path := run.directory.checkpoint("a")).parent.mkdir(parents=True)
    path.touch()
    for iterations in (10, 20):
        run.write("a", CheckpointSaved(path="x", iterations=iterations), iterations)
    watched = opened(run)
    for end in (1, 2, 3):
        wait(film_of(watched, "a", end))
    assert asked == [([path], 10), ([path], np.inf)]

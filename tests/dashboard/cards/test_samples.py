"""Every node has samples, while a simulation runs as well."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest

from p2pgan.config.toml import config_from
from p2pgan.dashboard.cards.samples import film_of, sheet_of
from p2pgan.dashboard.state.watched import WatchedRun
from p2pgan.record.schema import CheckpointSaved, SamplesSaved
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

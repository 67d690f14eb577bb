"""Run directories are found again by what they hold, not by what they would be called today."""

from pathlib import Path
from typing import Any

import pytest

from p2pgan.config.run import RunConfig
from p2pgan.config.training import TrainConfig
from p2pgan.daemon.directory import (
    find_run,
    name_of,
    resumed_config,
    run_name,
    share_directory,
)
from p2pgan.errors import ConfigError, RecordError
from p2pgan.record.rundir import RunDirectory
from p2pgan.run.prepare import prepare


def started(runs: Path, node: str = "0", **settings: Any) -> RunDirectory:
    """The directory of a run in which a node was started."""
    usual: dict[str, Any] = {"nodes": 2, "iterations": 20, "device": "cpu"}
    experiment = prepare(RunConfig(**usual | settings), Path("nowhere"))
    name = run_name(experiment)
    directory = share_directory(experiment, runs / name, name, node)
    log = directory.node_events(node)
    log.parent.mkdir(parents=True, exist_ok=True)
    log.write_text("{}\n")
    return directory


def test_a_run_is_found_whatever_the_defaults_are(tmp_path: Path) -> None:
    """Its settings are another version's defaults: nobody has typed them, and nobody has to."""
    old = started(tmp_path, train=TrainConfig(loss="hinge", beta1=0.25))
    found = find_run(tmp_path, "0", {"nodes": 2})
    assert found is not None
    assert (found.path, name_of(found)) == (old.path, old.path.name)
    config = resumed_config(found, {"nodes": 2})
    assert (config.train.loss, config.train.beta1) == ("hinge", 0.25)
    assert config.overlay == str(old.overlay_json)


def test_a_run_has_to_be_of_the_node_and_the_settings_that_are_named(tmp_path: Path) -> None:
    started(tmp_path, node="0")
    assert find_run(tmp_path, "1", {}) is None
    assert find_run(tmp_path, "0", {"iterations": 1}) is None
    assert find_run(tmp_path, "0", {"iterations": 40}) is not None, "it is trained on"
    assert find_run(tmp_path / "none", "0", {}) is None
    (tmp_path / "something else").mkdir()
    assert find_run(tmp_path, None, {"iterations": 20}) is not None


def test_of_several_runs_one_has_to_be_named(tmp_path: Path) -> None:
    first, second = started(tmp_path, seed=1), started(tmp_path, seed=2)
    with pytest.raises(RecordError, match="--out") as told:
        find_run(tmp_path, "0", {})
    assert first.path.name in str(told.value)
    found = find_run(tmp_path, "0", {"seed": 2})
    assert found is not None
    assert found.path == second.path


def test_other_settings_than_those_of_the_run_are_refused(tmp_path: Path) -> None:
    directory = started(tmp_path)
    with pytest.raises(ConfigError, match="other values of `algorithm`"):
        resumed_config(directory, {"algorithm": "gossip-ind"})
    assert resumed_config(directory, {"daemon": {"wait_s": 1.0}}).daemon.wait_s == 1.0


def test_the_place_of_a_folder_is_no_part_of_a_name(tmp_path: Path) -> None:
    from tests.sites import write_sites

    sites = write_sites(tmp_path, {"a": (0,), "b": (1,)}, count=40)
    names = {
        run_name(
            prepare(
                RunConfig(nodes=2, dataset=f"folder:{sites / node}", model="mlp-digits"),
                Path("nowhere"),
            )
        )
        for node in "ab"
    }
    assert len(names) == 1


def test_a_run_goes_on_with_its_test_images(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="other values of `site`"):
        resumed_config(started(tmp_path), {"site": {"together": "folder"}})

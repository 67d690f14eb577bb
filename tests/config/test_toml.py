"""What stored runs keep of the version that wrote them."""

import re
from pathlib import Path

import pytest

import p2pgan
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import common_settings, config_from, read_settings, to_toml
from p2pgan.errors import ConfigError
from p2pgan.node.md_gan import Parties
from p2pgan.plan.prepare import prepare
from p2pgan.stored.settings import FORMAT

NEW = RunConfig(algorithm="md-gan", nodes=10)
BY_HAND = 'algorithm = "md-gan"\nnodes = 10\n[md]\nbatches = "log"\n'


@pytest.mark.parametrize(
    ("text", "batches"),
    [(BY_HAND, 3), (f'{BY_HAND}[run]\nname = "r"', 2), (to_toml(NEW, run={"name": "r"}), 3)],
    ids=["a user's file", "stored by 0.1.0", "stored now"],
)
def test_a_run_keeps_its_batches_and_its_handshake(tmp_path, text, batches):
    (tmp_path / "run.toml").write_text(text)
    config = config_from(read_settings(tmp_path / "run.toml"), at="test")
    assert Parties(prepare(config, Path())).batches == batches
    assert common_settings(config) == common_settings(NEW)


@pytest.mark.parametrize("text", ["revision = 5\nseed = 3", "revision = 9\nseed = 3\n[run]"])
def test_a_file_with_a_revision_opens_without_it(tmp_path, text):
    (tmp_path / "mine.toml").write_text(text)
    assert read_settings(tmp_path / "mine.toml") == {"seed": 3}


def test_a_revision_outside_a_file_is_not_taken_for_another_setting():
    with pytest.raises(ConfigError, match=r"`revision`.*hint: leave it out"):
        config_from({"revision": 5}, at="--set")


def test_a_run_of_a_newer_version_is_refused(tmp_path):
    (tmp_path / "run.toml").write_text(f"novelty = 1\n[run]\nformat = {FORMAT + 1}")
    with pytest.raises(ConfigError, match=r"newer version.*upgrade"):
        read_settings(tmp_path / "run.toml")


@pytest.mark.slow
def test_a_stored_comparison_is_extended_with_its_own_batches(tmp_path):
    asked = {"algorithms": ["md-gan"], "nodes": [4], "iterations": 1, "progress": False}
    asked |= {"out": tmp_path, "score": {"samples": 50, "final_samples": 0}}
    p2pgan.compare(**asked)
    for path in tmp_path.rglob("*.toml"):  # as 0.1.0 writes them
        path.write_text(
            re.sub(r"(?m)^(logarithm = .*|revision = .*|format = \d+)$", "", path.read_text())
        )
    p2pgan.compare(**asked, seeds=2)
    found = [read_settings(path)["md"]["logarithm"] for path in tmp_path.rglob("run.toml")]
    assert found == ["natural"] * 2

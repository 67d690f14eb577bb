"""A comparison on own images that 2bead5ad wrote opens, and grows with its stored settings.

The archive lacks the checkpoints, and has `PLACE` for the folder in which the command ran.
"""

import tarfile
from pathlib import Path

import pytest

from p2pgan.config.toml import flat, read_settings
from tests.docs.terminal import done, p2pgan
from tests.sites import write_sites

FIRST = "--dataset sites:sites -i 4 --exchange-every 2 --set score.samples=16 --set score.times=1"


@pytest.fixture(autouse=True)
def _stored(tmp_path, monkeypatch):
    with tarfile.open(Path(__file__).with_name("2bead5ad-comparison.tar.xz")) as archive:
        archive.extractall(tmp_path, filter="data")
    for path in tmp_path.glob("grid/runs/*/run.toml"):
        path.write_text(path.read_text().replace("PLACE", str(tmp_path)))
    write_sites(tmp_path / "sites")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("p2pgan.comparison.pictures.draw", lambda *drawn: [])
    monkeypatch.setattr("p2pgan.comparison.results.publish", lambda figure, path: None)


def test_its_table_keeps_its_scores_and_calls_no_run_diverged():
    assert "| diverged" in Path("grid/table.md").read_text()
    assert "793.5" in done("compare --out grid --draw-only")
    assert "diverged" not in Path("grid/table.md").read_text()


@pytest.mark.slow
def test_its_command_has_nothing_left_to_train():
    result = p2pgan(f"compare {FIRST} --algorithms gossip,fl-gan --out grid")
    assert "0 runs to train; 2 runs already there" in result.stderr


@pytest.mark.slow
@pytest.mark.parametrize("settings", ["", FIRST])
def test_a_new_run_gets_the_settings_of_the_stored_ones(settings):
    with pytest.warns(UserWarning, match="cannot tell whether the images"):
        done(f"compare {settings} --algorithms gossip-ind --out grid")
    old, new = (
        flat(read_settings(Path(f"grid/runs/{name}-n3-s0/run.toml")))
        for name in ("gossip", "gossip-ind")
    )
    changed = {key for key in old if old[key] != new[key]}
    assert changed == {"algorithm", "device", "site.burned_in_text"}
    assert new["site.burned_in_text"] == "ask"  # a new run has today's protection
    assert (old["device"], new["device"]) == ("cpu", "auto")

"""No copy leaves a run, whatever was done with the weights that make it."""

import shutil

import pytest

from p2pgan.plan.findings import findings_in
from tools.reliability import leaks

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("rough_audits")]


@pytest.fixture(scope="module")
def root(tmp_path_factory):
    leaks.prepare(root := tmp_path_factory.mktemp("leaks"))
    return root


@pytest.mark.parametrize("seed", range(4))
def test_no_copy_leaves_after_a_chain_of_steps(root, seed):
    assert leaks.leaks_of(root, seed) == []


@pytest.mark.parametrize("kept", ["checkpoint", "personal"])
def test_fine_tuning_a_killed_run_is_no_search_of_it(root, tmp_path, kept):
    run = shutil.copytree(root / "killed", tmp_path / "run")
    assert leaks.command(f"personalise {run} --iterations 1 --data {root / 'other'}")
    assert findings_in(run / f"nodes/0/{kept}.safetensors")


def test_without_the_findings_copies_would_leave_by_every_way(root, tmp_path, monkeypatch):
    monkeypatch.setattr("p2pgan.record.release.open_findings", lambda *_: [])
    monkeypatch.setattr("p2pgan.record.release.searched_until", lambda _: 2 * leaks.ITERATIONS)
    chain = leaks.Chain(root, tmp_path, 0)
    chain.resume()
    chain.move_images()
    try:
        shares = {name: chain.copied_share(way()) for name, way in chain.ways_out()}
    finally:
        chain.move_images()
    leaking = {name for name, share in shares.items() if share > 0.1}
    assert leaking >= {"sample last", "export last", "generator last"}
    assert leaking >= {"figures", "report", "tensorboard"}

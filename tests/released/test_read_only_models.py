"""Stored `parts-` and `pixel-` generators can be used in every way, but not trained.

The `.npy` files are samples of the version that wrote each archive.
"""

import json
import runpy
from pathlib import Path

import numpy as np
import pytest
import torch

from p2pgan.gan.models import model
from p2pgan.plan.fingerprint import digest_of
from p2pgan.results.saved import Run
from tests.docs.terminal import done, p2pgan
from tests.released.archives import unpack

pytestmark = pytest.mark.slow

RUNS = [("0.3.0-sites", "rotation"), ("bf7adb4f-sites", "run")]
STUDIES = [("0.3.0-sites", "study"), ("bf7adb4f-sites", "finished/b")]


@pytest.fixture(autouse=True)
def _in_own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def contents(folder):
    return {path: path.read_bytes() for path in Path(folder).rglob("*") if path.is_file()}


def slots_in(folder):
    run = Run.open(Path(folder))
    return run.model.family.slots_with_images(run.checkpoint(run.saved_nodes[-1]).generator)


@pytest.mark.parametrize(("archive", "folder"), sorted(RUNS + STUDIES))
def test_a_generator_samples_as_before_and_is_exported_and_withdrawn_from(archive, folder):
    unpack(archive, ".")
    before = contents(folder)
    done(f"sample {folder} --count 4 --out now.npy")
    stored = np.load("study.npy" if (archive, folder) in STUDIES else f"{folder}.npy")
    np.testing.assert_allclose(np.load("now.npy"), stored, atol=1e-4)
    done(f"logs summary {folder}")
    done(f"export {folder} --out made.safetensors")
    latent = json.loads(Path("made.json").read_text())["latent"]
    assert runpy.run_path("made.py")["generator"](torch.ones(3, latent)).shape == (3, 1, 8, 8)
    assert contents(folder) == before
    slots = slots_in(folder)
    done(f"withdraw {folder} a --yes")
    assert len(slots - slots_in(folder)) == 1


@pytest.mark.parametrize(("archive", "folder"), RUNS)
def test_a_run_is_scored_and_audited_but_not_trained(archive, folder):
    unpack(archive, ".")
    before, start = contents(folder), f"{folder}/nodes/0/checkpoint.safetensors"
    for command in (
        f"train images/a images/b --resume {folder} -i 100",
        f"train images/a images/b --from {start} --out new",
        "train images/a images/b --set model=projected-8-gray --out new",
        f"personalise {folder} --iterations 2",
    ):
        refusal = p2pgan(command)
        assert refusal.exit_code
        assert "read only" in str(refusal.exception), refusal.output
        assert "model=joint-8-gray" in refusal.exception.hint
    assert contents(folder) == before
    scores = json.loads(done(f"score {folder} --samples 16 --data images/a --json"))
    assert scores["nodes"]["0"]["fid"] > 0
    done(f"audit {folder} --data images/a")
    assert json.loads(Path("audit.json").read_text())["copies"]["pixels"]["samples"]


@pytest.mark.parametrize("seed", range(5))
def test_sorted_parts_make_the_same_groups(seed):
    pair, rng = model("parts-8-gray-x3"), torch.Generator().manual_seed(seed)
    vector_V = torch.rand(pair.generator.size, generator=rng)
    parts = pair.family.parts(vector_V)
    parts.routes_SKJ.copy_(torch.randint(3, parts.routes_SKJ.shape, generator=rng))

    def groups():
        makers = parts.weights_SP[:, 0][parts.makers()]
        return sorted(
            zip(parts.sizes_SKJ.flatten().tolist(), makers.flatten().tolist(), strict=True)
        )

    before = groups()
    pair.family.anonymize(vector_V, digest_of)
    assert groups() == before
    assert sorted(digests := [*map(digest_of, parts.weights_SP)]) == digests
    assert not parts.ages_S.any()

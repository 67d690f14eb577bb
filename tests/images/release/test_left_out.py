"""The images of a class that a site leaves out reach no export, and hinder no later command."""

import warnings
from pathlib import Path

import numpy as np
import pytest
from safetensors.torch import load_file

from p2pgan import simulate, train
from p2pgan.images.audit.audited_sites import audited_sites
from p2pgan.images.audit.joint import has_restarted
from p2pgan.images.joint.site_table import SiteTable
from p2pgan.paths import data_dir
from p2pgan.results.saved import Run
from p2pgan.results.site_images import training_images
from tests.docs.terminal import done, p2pgan
from tests.sites import write_shaded

pytestmark = pytest.mark.usefixtures("pretrained")

SMALL = {"one": 1, "three": 3, "eight": 8, "patient": 40}
QUICK = (
    "--model joint-8-gray -i 2 --set exchange_every=2 --set engine.threads=1 "
    "--set score.scorer=random --set score.samples=8 --set score.times=1"
)


def write_site(path, seed_of_large, seed_of_small):
    """Writes two large classes, and the `SMALL` ones, of which the last has only one patient."""
    labels = np.repeat(["cat", "dog", *SMALL], [40, 40, *SMALL.values()])
    large, small = (np.random.default_rng(seed) for seed in (seed_of_large, seed_of_small))
    shapes = (80, 8, 8), (len(labels) - 80, 8, 8)
    images = np.concatenate(
        [large.integers(256, size=shapes[0]), small.integers(99, size=shapes[1])]
    )
    patients = np.where(labels == "patient", "p", [f"p{n}" for n in range(len(labels))])
    path.parent.mkdir(exist_ok=True)
    np.savez(path, x=images.astype("u1"), y=labels, patients=patients)


def trained(folder, seed_of_small):
    for number, name in enumerate("ab"):
        write_site(folder / f"{name}.npz", number, [number, seed_of_small])
    sites = f"{folder / 'a.npz'} {folder / 'b.npz'}"
    return folder / "run", p2pgan(f"train {sites} --out {folder / 'run'} {QUICK}").output


def exported(run):
    done(f"export {run} --node 0 --out {run.parent / 'generator.safetensors'}")
    return load_file(run.parent / "generator.safetensors")


@pytest.mark.slow
def test_the_exported_weights_do_not_depend_on_the_images_of_small_classes(tmp_path):
    (run, said), (other, _) = (trained(tmp_path / f"{seed}", seed) for seed in (1, 2))
    warning = next(line for line in said.splitlines() if "left out of its training" in line)
    assert all(f"`{name}`" in warning for name in SMALL)
    weights, others = exported(run), exported(other)
    assert all(weights[name].equal(others[name]) for name in weights.keys() | others.keys())
    about = (run.parent / "generator.json").read_text()
    assert not any(f'"{name}"' in about for name in SMALL)


@pytest.mark.slow
def test_a_sites_images_can_be_compared_with_a_run_that_lacks_its_small_classes(tmp_path):
    write_site(tmp_path / "all.npz", 0, 1)
    with np.load(tmp_path / "all.npz") as whole:
        np.savez(tmp_path / "large.npz", **{key: whole[key][:80] for key in whole})
    done(f"train {tmp_path / 'large.npz'} --out {tmp_path / 'run'} {QUICK}")
    done(f"score {tmp_path / 'run'} --data {tmp_path / 'all.npz'} --samples 8")
    data = training_images(Run.open(tmp_path / "run"), "0", tmp_path / "all.npz", Path(), print)
    assert len(data.labels) + len(data.test_labels) == 80


@pytest.mark.slow
def test_the_audit_samples_a_site_that_has_withdrawn_and_notices_a_restart(tmp_path):
    path, _ = trained(tmp_path, 1)

    def audited():
        run = Run.open(path)
        sites = audited_sites(run, "0", run.sampler(["0"], 0), None, data_dir()).sites
        (vector,) = sites[1].sampler.generators.values()
        return sites[1].sampler, SiteTable.of(vector, run.model.sites)

    is_made = audited()[1].sizes_KS1 > 0
    done(f"withdraw {path} 1 --yes")
    sampler, site_table = audited()
    assert (site_table.sizes_KS1 > 0).equal(is_made)
    assert not has_restarted(sampler)
    site_table.renew(*site_table.clocks())
    assert has_restarted(sampler)


@pytest.mark.slow
@pytest.mark.parametrize("way", [train, simulate])
def test_a_run_that_shows_no_progress_still_warns(tmp_path, way):
    for site, light in (("a", 40), ("b", 14)):
        write_shaded(tmp_path / site, "dark", 40, side=8)
        write_shaded(tmp_path / site, "light", light, side=8)
    given = {"model": "joint-8-gray", "iterations": 1, "progress": False}
    given |= {"score": {"scorer": "random", "samples": 8}, "engine": {"threads": 1}}
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        way(dataset=f"sites:{tmp_path}", **given)
    assert any("left out of its training" in str(one.message) for one in caught)

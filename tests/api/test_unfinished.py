"""What a stored `joint-` run holds however it has ended, and what it says of the rest."""

import runpy

import numpy as np
import pytest
import torch
from safetensors.torch import load_file

import p2pgan
from p2pgan.api.simulation import simulated
from p2pgan.errors import CheckpointError
from p2pgan.images.joint.site_table import SiteTable
from p2pgan.request.planning import PlannedStart, Request, choose_settings, prepared
from p2pgan.request.sources import Sources
from p2pgan.results import saved
from p2pgan.sim.lockstep.gossip import Lockstep

pytestmark = pytest.mark.slow

SETTINGS = (
    *("model=joint-8-gray", "iterations=4", "exchange_every=2", "batch_size=2", "engine.threads=1"),
    *("score.scorer=random", "score.samples=8", "score.times=1", "site.min_patients=6"),
    "train.conditional=true",
)


@pytest.fixture(scope="module")
def sites(tmp_path_factory):
    """Four sites with a class each. The class `0` is too small wherever it occurs."""
    folder, rng = tmp_path_factory.mktemp("sites"), np.random.default_rng(0)
    for number, name in enumerate("abcd", 1):
        labels = np.array([0] + [number] * 15)
        np.savez(folder / name, x=rng.integers(256, size=(16, 8, 8)).astype("u1"), y=labels)
    return sorted(folder.iterdir())


def trained(sites, out, *more, watch=lambda simulation: None):
    sources = Sources({}, None, (*SETTINGS, *more), {}).with_sites(sites)
    config = choose_settings(Request.of(sources, "lockstep"), print).config
    start = PlannedStart(prepared(config, "lockstep"), "lockstep")
    return saved.Run.open(simulated(start, out, None, False, watch=watch).directory.path)


def clocks(run, node):
    return [
        *SiteTable.of(run.checkpoint(node).generator, run.model.sites).restored().clocks().values()
    ]


@pytest.fixture(scope="module")
def run(sites, tmp_path_factory):
    return trained(sites, tmp_path_factory.mktemp("runs") / "whole")


def test_samples_the_module_and_the_export_give_the_same_warnings(run, tmp_path, capsys):
    said = []
    for use in (
        lambda one: one.sample(2),
        lambda one: one.generator(),
        lambda one: one.export(tmp_path / "g.safetensors"),
    ):
        use(p2pgan.open(run.directory.path))
        lines = capsys.readouterr().err.splitlines()
        said.append([line for line in lines if "only 4 iterations" in line or "of `0`" in line])
    assert len(said[0]) == 2
    assert said[0] == said[1] == said[2]


@pytest.mark.full_size
def test_a_class_that_was_not_learned_is_refused_everywhere(run, tmp_path):
    opened = p2pgan.open(run.directory.path)
    for ask in (opened.sample, opened.interpolate):
        with pytest.raises(CheckpointError, match="class `0`"):
            ask(2, label="0")
    path = opened.export(tmp_path / "g.safetensors")
    exported, latents = (
        runpy.run_path(path.with_suffix(".py"))["generator"],
        torch.randn(4, opened.latent),
    )
    for generator in (opened.generator(), exported):
        with pytest.raises(ValueError, match="not learned"):
            generator(latents, torch.tensor([1, 0, 1, 1]))
        assert torch.equal(generator(latents), generator(latents, torch.arange(1, 5)))
    assert torch.equal(exported(latents), opened.generator()(latents))
    assert not any(load_file(path)[name].any() for name in ("age", "clocks", "editions"))


def interrupt(simulation):
    raise KeyboardInterrupt


@pytest.mark.parametrize(
    ("more", "watch", "iterations"),
    [(["score.patience=3"], lambda simulation: None, 4), ([], interrupt, 2)],
)
def test_a_run_without_its_last_step_still_holds_every_site(
    sites, tmp_path, more, watch, iterations
):
    run = trained(sites, tmp_path / "run", "overlay=ring", *more, watch=watch)
    for node in run.saved_nodes:
        assert clocks(run, node) == pytest.approx([iterations] * 4, abs=0.01)
        assert torch.equal(run.checkpoint(node).generator, run.checkpoint("0").generator)


@pytest.mark.parametrize("more", [[], ["algorithm=fl-gan"]])
def test_one_site_that_diverges_does_not_ruin_the_others(sites, tmp_path, monkeypatch, more):
    def poisoned(simulation, nodes):
        losses = train(simulation, nodes)
        simulation.cohort.vectors["G"][0, :-2000] = torch.nan
        return losses

    train = Lockstep._train
    monkeypatch.setattr(Lockstep, "_train", poisoned)
    run = trained(sites, tmp_path / "run", *more)
    assert all(run.checkpoint(node).generator.isfinite().all() for node in "123")
    assert p2pgan.open(run.directory.path).sample(4).isfinite().all()


def test_a_run_from_a_checkpoint_keeps_the_age_and_offers_only_its_own_sites(run, sites, tmp_path):
    later = trained(sites[:1:-1], tmp_path / "later", f"start_from={run.file('0')}")
    site_table = SiteTable.of(later.checkpoint("0").generator, later.model.sites)
    assert site_table.iterations() == 8
    assert clocks(later, "0") == pytest.approx([4, 4], abs=0.01)
    assert (site_table.sizes_KS1.sum((1, 2)) > 0).tolist() == [False, False, False, True, True]

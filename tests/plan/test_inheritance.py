"""A run that starts from a checkpoint keeps what that has learned, by the names of its classes."""

import shutil
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest
import torch

import p2pgan
from p2pgan.daemon.start.node_options import NodeOptions
from p2pgan.daemon.start.node_plan import plan_node
from p2pgan.errors import ConfigError
from p2pgan.gan.checkpoint import about_of
from p2pgan.images.joint.replay import TrainingSites
from p2pgan.plan.inheritance import StartFile
from p2pgan.plan.prepare import prepare
from p2pgan.request.planning import Request, choose_settings
from p2pgan.request.sources import Sources
from p2pgan.results.saved import Run
from p2pgan.types import Role
from tests.sites import write_sites

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore:.*training was too short")]

SCORE = {"scorer": "random", "times": 1, "samples": 16}


@pytest.fixture(scope="module")
def root(tmp_path_factory, pretrained):
    """Has the sites `a`, `b` and `c`, the `run` of the first two, and a checkpoint `sent` alone."""
    root = write_sites(tmp_path_factory.mktemp("start"), {"a": (1, 3), "b": (3, 5), "c": (0, 3)})
    site = {"min_patients": 20, "aspect": "4:3"}
    settings = {"size": 8, "iterations": 4, "score": SCORE, "site": site, "progress": False}
    p2pgan.train(root / "a", root / "b", out=root / "run", **settings)
    shutil.copy(root / "run/nodes/0/checkpoint.safetensors", root / "sent")
    return root


def continued(root, start, *settings):
    sources = Sources({"start_from": str(root / start)}, None, ["score.scorer=random", *settings])
    sources = sources.with_sites([root / "a", root / "c"])
    return prepare(choose_settings(Request.of(sources, "lockstep"), print).config, Path())


@pytest.mark.parametrize("settings", [[], ["classes=digit-0,digit-3,digit-1"]])
@pytest.mark.parametrize("start", ["run", "sent"])
def test_old_classes_keep_their_labels_and_a_new_one_gets_the_next(root, start, settings):
    plan, earlier = continued(root, start, *settings), Run.open(root / "run")
    assert plan.config.classes == ("digit-1", "digit-3", "digit-5", "digit-0")
    assert {*plan.dataset.labels[plan.shards["1"]]} == {1, 3}
    assert (plan.config.site.min_patients, plan.config.site.aspect) == (20, "4:3")
    trained, first = plan.model.generator.parameters, plan.first_vectors["G"]
    assert first[:trained].equal(earlier.checkpoint("0").generator[:trained])
    table = plan.model.family.site_table(first)
    assert (table.iterations(), table.clocks()) == (4, {})


def test_a_continued_run_starts_from_the_score_and_the_age_of_its_checkpoint(root):
    sources = Sources({"start_from": str(root / "run")}, None, ["score.scorer=random"])
    sources = sources.with_sites([root / "a", root / "b"])
    plan = prepare(choose_settings(Request.of(sources, "lockstep"), print).config, Path())
    assert plan.scored_start.equal(Run.open(root / "run").checkpoint("0").generator)
    assert plan.earlier_iterations == 4


@pytest.mark.parametrize(
    ("setting", "what"),
    [
        ("size=16", "its size"),
        ("site.color=color", "its color"),
        ("model=pixel-8-gray", "its model"),
        ("train.conditional=false", "whether it has classes"),
    ],
)
def test_what_cannot_change_is_refused_in_those_words(root, setting, what):
    with pytest.raises(ConfigError, match=f"a trained generator cannot change {what}"):
        continued(root, "sent", setting)


@pytest.mark.parametrize(("edition", "most", "total"), [("", 640, 1), ("2", 640, 5), ("2", 2, 3)])
def test_a_next_edition_goes_on_with_the_moving_average(root, monkeypatch, edition, most, total):
    plan, history = continued(root, "run"), SimpleNamespace(continues=True, kept=())
    plan = replace(plan, config=msgspec.structs.replace(plan.config, edition=edition))
    monkeypatch.setattr("p2pgan.plan.loaded.history_of", lambda _: history)
    monkeypatch.setattr("p2pgan.plan.loaded.CARRIED_MAX", most)
    cohort, trained = plan.cohort(["0"]), slice(plan.model.generator.parameters)
    cohort.train(1)
    first, last = plan.first_vectors["G"][trained], cohort.vectors["G"][0, trained]
    expected = last.lerp(first, total / (total + 9))
    torch.testing.assert_close(cohort.scored[0, trained], expected, atol=1e-6, rtol=0)


def test_a_former_site_is_rehearsed_at_once_and_a_staying_one_keeps_its_clock(root, monkeypatch):
    plan = continued(root, "run")
    staying, former = map(plan.size_table.slot, "01")
    monkeypatch.setattr(type(plan), "_carried_slots", lambda _: ([staying], [former]))
    cohort = replace(plan).cohort(["0"], threads=1)
    cohort.train(2)
    table = plan.model.family.site_table(cohort.vectors["G"][0])
    assert (round(table.clocks()[staying]), table.editions_S.any()) == (6, False)
    assert table.sizes_KS1[:, former, 0].gt(0).tolist() == [False, True, True, False]
    assert not table.behind(is_young=True)
    (attendance := TrainingSites(64)).note(table.clocks(), 0)
    assert attendance.silent == [former]


def test_a_neighbor_gets_neither_a_local_discriminator_nor_the_sites_own_limit(root):
    own = StartFile.read(root / "sent")
    assert own.header.settings["site.min_patients"] == 20
    for algorithm, nets in (("gossip", "GD"), ("gossip-sites", "G")):
        (root / "handed").write_bytes(own.for_neighbor(algorithm).content())
        handed = StartFile.read(root / "handed")
        assert {*handed.networks.vectors} == {*nets}
        assert torch.equal(handed.networks.generator, own.networks.generator)
        assert "site.min_patients" not in about_of(root / "handed").settings


def test_repeating_what_a_checkpoint_brings_along_does_not_rename_a_daemons_run(root, tmp_path):
    def name(out, *settings):
        given = {"start_from": str(root / "sent"), "data": str(root / "a"), "nodes": 1}
        place = "0", Role.auto, "tcp://127.0.0.1:*", None, None, tmp_path / out
        sources = Sources(given, None, ["score.scorer=random", *settings])
        return plan_node(sources, NodeOptions(*place, False, None, False), None, print)[0].run

    assert name("plain") == name("repeated", "train.conditional=true", "site.aspect=4:3")

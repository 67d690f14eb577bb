"""Every family of models trains on in a study while one of its sites does not."""

import pytest
import torch
from torch import nn

import p2pgan
from p2pgan.config._model_kind import TRAITS, model_kind
from p2pgan.config.toml import config_from
from p2pgan.gan.exports import plain_generator
from p2pgan.gan.models import model
from p2pgan.node.saving import NodePlace
from p2pgan.overlay import files as overlay_files
from p2pgan.run.own_code.loading import admit
from p2pgan.run.prepare import prepare
from p2pgan.study._families import first_contribution
from p2pgan.study.replica import Replica
from p2pgan.study.training import Means, SiteTrainer, codec_of
from tests.sites import write_shaded
from tests.study.world import founded, signer

SHADES = {"a": "dark", "b": "light"}

MODELS = [
    ("joint-8-gray", "gossip"),
    ("parts-8-gray-x3", "gossip-sites"),
    ("projected-16-gray", "gossip-sites"),
    ("pixel-16-gray", "gossip"),
    ("mixture-8-gray-x3", "gossip-sites"),
    ("mixture-8-gray-x3", "gossip"),
    ("mlp-digits", "gossip"),
    ("cnn-mnist-small", "gossip"),
    ("own", "gossip"),
]
"""Models and algorithms. With `gossip`, a contribution also holds the discriminator."""


def own_networks():
    generator = nn.Sequential(nn.Linear(6, 64), nn.Tanh(), nn.Unflatten(1, (1, 8, 8)))
    discriminator = nn.Sequential(nn.Flatten(), nn.Linear(64, 3))
    return p2pgan.Model(generator, discriminator, latent=6, classes=2)


class TrainingSite:
    """A site that plays a round when the test says so."""

    def __init__(self, name, members, settings, folder):
        folder.mkdir()
        shape = model(settings["model"]).sites
        node = {"id": name, "slot": members.size_table(shape).slot(name) if shape else 0}
        tables = {"graph": {"name": "study"}, "nodes": [node], "edges": []}
        overlay_files.write(overlay_files.from_node_link(tables, ""), folder / "overlay.json")
        own = {
            "data": str(write_shaded(folder / "images", SHADES[name], 40, side=16)),
            "overlay": str(folder / "overlay.json"),
        }
        self.plan = plan = prepare(config_from(settings | own, at="test"), folder, clock="study")
        self.replica = Replica(members, signer(name), codec_of(plan), lambda: None, print)
        self.replica.start(0)
        place = NodePlace(node=name, run="run", checkpoint=folder / "saved", boot="")
        self.trainer, self.means = SiteTrainer(plan, place), Means(plan, {})

    def hear(self, other):
        name = other.replica.name
        self.replica.take_parcel(other.replica.contributions[name].parcel())
        self.replica.statuses[name] = other.replica.status

    def play(self, present):
        """Trains a round, and returns how many sites it has replayed for."""
        replica = self.replica
        self.means.follow(replica)
        active = self.trainer.active(replica, present)
        start, teachers = self.means._start(replica, active)
        round_ = replica.round_of(replica.name) + 1
        change, _ = self.trainer.train(start, 1, teachers, len(active), round_)
        replica.contribute(change, 1)
        self.means.follow(replica)
        return len(teachers)

    def generator(self):
        return self.means.generator(self.replica)

    def learned_sites(self):
        table = self.means.table(self.replica)
        rows = table.view(self.generator())
        return {site for site in SHADES if rows[:, table.slot(site)].any()}


def test_every_family_is_tried():
    assert {model_kind(name).family for name, _ in MODELS} >= TRAITS.keys() - {"own"}


@pytest.mark.slow
@pytest.mark.usefixtures("pretrained")
@pytest.mark.parametrize("has_classes", [False, True])
@pytest.mark.parametrize(("name", "algorithm"), MODELS)
def test_a_site_trains_on_while_the_other_is_late_absent_or_done(
    name, algorithm, has_classes, tmp_path
):
    name = admit("model", own_networks) if name == "own" else name
    settings = {"model": name, "batch_size": 2, "exchange_every": 1, "algorithm": algorithm}
    is_private = model_kind(name).traits.is_private
    settings |= {"privacy": {"epsilon": 50.0}} if is_private else {"site": {"min_patients": 10}}
    if has_classes:
        settings |= {"classes": [*SHADES.values()], "train": {"conditional": True}}
    members = founded("ab", first_age=0)
    a, b = (TrainingSite(site, members, settings, tmp_path / site) for site in "ab")
    a.replica.contribute(first_contribution(members.terms, a.plan, "a"), 0, is_exact=True)
    knows_sites, replayed = bool(a.plan.model.sites), int(name.startswith(("projected", "pixel")))

    assert a.play(present=[]) == 0
    assert not knows_sites or a.learned_sites() == {"a"}

    b.hear(a)
    assert b.play(present=["a"]) == 0
    a.hear(b)
    assert a.play(present=[]) == replayed

    b.replica.declare(is_done=True)
    a.hear(b)
    assert a.play(present=["b"]) == replayed

    assert not knows_sites or a.learned_sites() == {"a", "b"}
    result = plain_generator(a.plan.model, a.generator(), conditional=has_classes)
    assert (bool(result.classes), result.missing) == (has_classes, ())
    assert result.module(torch.randn(4, result.latent)).isfinite().all()

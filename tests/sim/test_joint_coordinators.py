"""FL-GAN and MD-GAN train a `joint-` model alike in lockstep, in virtual time and as daemons."""

import numpy as np
import pytest
import torch

import p2pgan
from p2pgan.api.resuming import resumed
from p2pgan.gan.checkpoint import load
from p2pgan.gan.size_table import SIZE_UNIT
from p2pgan.images.joint import md_gan_step
from p2pgan.images.joint.site_table import SiteTable
from p2pgan.mixing.coordinator import first_places, moved
from p2pgan.node.md_gan import Parties
from p2pgan.node.saving import Resumption
from p2pgan.node.work.fl_gan import ModelWork, UpdateWork
from p2pgan.node.work.md_gan import JointCriticWork, JointGeneratorWork
from p2pgan.plan.prepare import prepare
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.instructions import Feedback
from p2pgan.sim.lockstep.run import simulate
from p2pgan.types import COORDINATOR, NETS
from tests.images.plans import SMALL, defaults_of
from tests.node.seats import SEALED, seat_of
from tests.sites import write_shaded

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("pretrained")]

QUICK = {
    "batch_size": 2,
    "iterations": 4,
    "exchange_every": 2,
    "train__conditional": True,
    "engine__threads": 1,
    "score__scorer": "random",
    "score__samples": 8,
    "score__times": 1,
}


@pytest.fixture(scope="module")
def sites(tmp_path_factory):
    root = tmp_path_factory.mktemp("sites")
    for node, shade, count in (("a", "dark", 14), ("b", "light", 15), ("c", "light", 16)):
        write_shaded(root / node, shade, count, side=17)
    return f"sites:{root}"


@pytest.fixture
def short_warm_up(monkeypatch):
    """MD-GAN's first iteration is blank, the second warms up, and later ones have all losses."""
    monkeypatch.setattr(md_gan_step, "WARM_UP", 2)


def came(data, peer="x", **fields):
    return Arrival(peer=peer, exchange=f"{peer}.1", round=1, data=data, **{"nets": (), **fields})


def in_lockstep(config, folder, node, stop=None):
    """Returns a node's last checkpoint. The run is interrupted after round `stop`, and resumed."""

    def on_round(simulation):
        if simulation.round == stop:
            raise KeyboardInterrupt

    done = simulate(config, None, folder, on_round)
    if stop is not None:
        run = resumed(folder, {}, out=None, recipe=None, wanted_clock="lockstep")
        done = simulate(run.config, None, run.directory, lambda _: None)
    return load(done.directory.checkpoint(node), prepare(config, None).model)


def restarted(work, kind, argument, model):
    path = work.save(SEALED)
    return kind(argument, seat_of(COORDINATOR, path, Resumption.read(path, model)))


def counts_of(plan, generator):
    """Returns the counts `(K, N)` of each class at each node, and asserts that no slot has more."""
    table = plan.size_table.view(generator)[..., 0]
    own = table[:, [plan.size_table.slot(node) for node in plan.nodes]]
    assert table.count_nonzero() == own.count_nonzero()
    return own


CLASSES = torch.tensor([[1.0, 0, 0], [0, 1, 1]])


@pytest.mark.usefixtures("short_warm_up")
def test_md_gan_daemons_do_what_lockstep_does(sites, tmp_path):
    """Both are resumed after the first round, heads move, and a rule meets an attacker."""
    hostile = {"attack__kind": "noise", "attack__members": ["1"], "robust__generator": "median"}
    config = defaults_of(sites, algorithm="md-gan", **QUICK | hostile | {"exchange_every": 3})
    plan = prepare(config, None)
    parties = Parties(plan)
    coordinator = JointGeneratorWork(parties, seat_of(COORDINATOR, tmp_path / "hub"))
    critics = {n: JointCriticWork(parties, seat_of(n, tmp_path / n)) for n in plan.nodes}
    places = first_places(plan.nodes, 3, draws := parties.draws())
    for slot, worker in places.items():
        critics[worker].make(slot)
    for done in range(1, 5):
        sent = zip(places, coordinator.generate_for([*places], [*places.values()]), strict=True)
        said = {slot: critics[places[slot]].criticise(came(data)) for slot, data in sent}
        assert {(one.loss_g != 0, one.loss_d != 0) for one in said.values()} == {
            (done > 1, done > 2)
        }
        assert not coordinator.learn([Feedback(slot=s, data=o.feedback) for s, o in said.items()])
        if done == 3:
            coordinator = restarted(coordinator, JointGeneratorWork, parties, plan.model)
            packed = {slot: critics[worker].pack() for slot, worker in places.items()}
            places = moved(places, plan.nodes, draws)
            for slot, (data, steps) in packed.items():
                critics[places[slot]].take(came(data, slot=slot, number=steps))
    apart = load(coordinator.save(SEALED), plan.model)
    together = in_lockstep(config, tmp_path / "run", COORDINATOR, stop=1)
    assert apart.iterations == together.iterations == 4
    torch.testing.assert_close((apart.vectors, apart.ema), (together.vectors, together.ema))
    assert SiteTable.of(apart.ema, plan.model.sites).iterations() == 4
    torch.testing.assert_close(counts_of(plan, apart.ema), CLASSES)


def test_asynchronous_md_gan_resumes_and_outlives_a_worker(sites, tmp_path):
    late = {"md__asynchronous": True, "md__staleness": "delay", "md__discriminators": 2}
    config = defaults_of(sites, algorithm="md-gan", coordinator__lose_every=3, **QUICK | late)
    whole = in_lockstep(config, tmp_path / "whole", COORDINATOR)
    assert whole.ema.isfinite().all()
    assert torch.equal(whole.ema, in_lockstep(config, tmp_path / "two", COORDINATOR, stop=1).ema)


@pytest.mark.usefixtures("short_warm_up")
def test_md_gan_resumes_exactly_after_its_warm_up(sites, tmp_path):
    config = defaults_of(
        sites, algorithm="md-gan", **QUICK | {"iterations": 8, "exchange_every": 3}
    )
    whole = in_lockstep(config, tmp_path / "whole", COORDINATOR)
    assert whole.ema.equal(in_lockstep(config, tmp_path / "two", COORDINATOR, stop=2).ema)


@pytest.mark.parametrize(
    "given",
    [
        {},
        {"robust__generator": "median"},
        {"robust__discriminator": "median", "fl__send": "deltas"},
        {"robust__generator": "median", "codec__sparse": "top:0.5"},
    ],
    ids=["mean", "median", "deltas", "sparse"],
)
def test_fl_gan_daemons_do_what_lockstep_does(sites, tmp_path, given):
    """Both are resumed after the first round, and the second round is shorter."""
    plain = {"codec__format": "float32", "train__precision": "float32", "iterations": 3}
    config = defaults_of(sites, algorithm="fl-gan", **QUICK | plain | given)
    plan, means = prepare(config, None), []
    coordinator = ModelWork(plan, seat_of(COORDINATOR, tmp_path / "hub"))
    workers = {node: UpdateWork(plan, seat_of(node, tmp_path / node)) for node in plan.nodes}
    for iterations in (2, 1):
        model = b"".join(coordinator.snapshot().values())
        for worker in workers.values():
            worker.adopt(came(model, nets=NETS))
            worker.train(iterations)
        coordinator.average([came(w.pack()[0], node, nets=NETS) for node, w in workers.items()])
        coordinator = restarted(coordinator, ModelWork, plan, plan.model)
        means.append(load(coordinator.save(SEALED), plan.model))
    assert counts_of(plan, workers["0"]._own("G")).count_nonzero() == 3
    apart, trained = means[1], plan.model.generator.parameters
    by_hand = torch.lerp(means[0].ema, apart.vectors["G"], 1 - 3 / (3 + 9))
    torch.testing.assert_close(apart.ema[:trained], by_hand[:trained])
    together = in_lockstep(config, tmp_path / "run", "2", stop=1)
    torch.testing.assert_close(apart.ema, together.ema, atol=1e-4, rtol=0)
    sizes = torch.tensor([len(plan.shards[node]) / SIZE_UNIT for node in plan.nodes])
    wanted = CLASSES if given else CLASSES * sizes
    torch.testing.assert_close(counts_of(plan, apart.ema), wanted, atol=0, rtol=0.1)


@pytest.mark.usefixtures("short_warm_up")
@pytest.mark.parametrize(
    "given",
    [
        {"algorithm": "md-gan"},
        {"algorithm": "fl-gan"},
        {"algorithm": "fl-gan", "fl": {"secure": True}},
    ],
    ids=["md-gan", "fl-gan", "secure"],
)
def test_in_virtual_time_nothing_is_refused_and_all_sites_are_counted(sites, tmp_path, given):
    settings = (
        SMALL | {"iterations": 4, "exchange_every": 2, "train": {"conditional": True}} | given
    )
    run = p2pgan.simulate(dataset=sites, clock="virtual", out=tmp_path / "run", **settings)
    assert run.settings["model"] == "joint-17-gray"
    assert b"refused" not in (run.path / "events.jsonl").read_bytes()
    plan = prepare(defaults_of(sites, algorithm=given["algorithm"], **QUICK), None)
    saved = load(run.path / "nodes" / COORDINATOR / "checkpoint.safetensors", plan.model)
    assert saved.iterations == SiteTable.of(saved.ema, plan.model.sites).iterations() == 4
    sizes = torch.tensor([len(plan.shards[node]) / SIZE_UNIT for node in plan.nodes])
    torch.testing.assert_close(counts_of(plan, saved.ema), CLASSES * sizes, atol=0, rtol=0.1)
    assert np.isfinite(np.asarray(run.sample(2))).all()

"""Coordinators of changes: lockstep makes the same models as the work of daemons."""

from pathlib import Path

import numpy as np
import pytest
import torch

from p2pgan.gan.checkpoint import load
from p2pgan.mixing.coordinator import fair
from p2pgan.node.saving import Resumption
from p2pgan.node.work.fl_gan import AsyncModelWork, ModelWork, UpdateWork
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.prepare import prepare
from p2pgan.protocol.frames import Arrival
from p2pgan.request.sources import Sources
from p2pgan.seeds import EVERYONE, stream
from p2pgan.sim.lockstep.fl_gan import AsyncFederation, ChangeFederation
from p2pgan.sim.lockstep.run import simulate
from p2pgan.types import NETS
from tests.node.seats import SEALED, seat_of
from tests.sim.lockstep.untrained import all_nodes, levels, shift, small_plan, zeros

SMALL = "nodes=3 iterations=6 exchange_every=2 engine.block_nodes=1 score.every=0 score.samples=20"


def plan_of(settings):
    assignments = f"{SMALL} score.final_samples=0 {settings}".split()
    return prepare(Sources({}, assignments=assignments).config(), Path())


def message(peer, data, slot=0):
    return Arrival(peer=peer, exchange=peer, nets=NETS, round=1, slot=slot, data=data)


def pull(worker, coordinator):
    worker.adopt(message("coordinator", b"".join(coordinator.snapshot().values())))


def trained(worker):
    worker.train(2)
    return worker.pack()[0]


def workers_of(plan):
    return {node: UpdateWork(plan, seat_of(node, Path())) for node in plan.nodes}


def assert_as_lockstep(plan, coordinator, folder):
    done = simulate(plan.config, Path(), folder / "run", lambda _: None)
    saved = load(done.directory.checkpoint("0"), plan.model)
    for net, data in coordinator.snapshot().items():
        moved = (saved.vectors[net] - plan.first_vectors[net]).norm()
        assert (
            np.linalg.norm(np.frombuffer(data, "<f4") - saved.vectors[net].numpy()) < 0.01 * moved
        )


@pytest.mark.slow
@pytest.mark.parametrize(
    "settings",
    [
        "codec.sparse=top:0.1 codec.feedback=true fl.momentum=0.5 fl.step_size=0.5",
        "codec.sparse=rank:2 robust.generator=median",
        "fl.fairness=5 partition=by-class",
        "fl.elastic=0.7 fl.step_size=0.5",
        "fl.elastic=0.7 codec.sparse=top:0.3",
    ],
)
def test_rounds(settings, tmp_path):
    plan = plan_of(f"algorithm=fl-gan {settings}")
    coordinator, workers = ModelWork(plan, seat_of("coordinator", Path())), workers_of(plan)
    for _ in range(3):
        for worker in workers.values():
            pull(worker, coordinator)
        coordinator.average([message(node, trained(one)) for node, one in workers.items()])
    assert_as_lockstep(plan, coordinator, tmp_path)


@pytest.mark.slow
@pytest.mark.parametrize("settings", ["asgd", "adacomp", "asgd fl.buffer=2 fl.staleness=none"])
def test_pushes_and_a_restart_between_them(settings, tmp_path):
    plan, path = plan_of(f"algorithm={settings}"), tmp_path / "checkpoint.safetensors"
    coordinator, workers = AsyncModelWork(plan, seat_of("coordinator", path)), workers_of(plan)
    rng, versions = stream(0, EVERYONE, "selection"), dict.fromkeys(workers, 0)
    for round_ in range(3):
        rng.choice(3, 3, replace=False)
        for place, node in enumerate(map(str, rng.permutation(3))):
            if not round_:
                pull(workers[node], ModelWork(plan, seat_of("coordinator", path)))
            coordinator.average([message(node, trained(workers[node]), versions[node])])
            pull(workers[node], coordinator)
            versions[node] = 3 * round_ + place + 1
        if settings != "adacomp":  # whose counts begin anew, as the workers' models do
            saved = Resumption.read(coordinator.save(SEALED), plan.model)
            coordinator = AsyncModelWork(plan, seat_of("coordinator", path, saved))
    assert_as_lockstep(plan, coordinator, tmp_path)


def test_the_elastic_step_is_that_of_the_thesis():
    plan = plan_of("algorithm=fl-gan nodes=1 fl.elastic=0.7 fl.step_size=0.2")
    coordinator, worker = ModelWork(plan, seat_of("coordinator", Path())), workers_of(plan)["0"]
    theta = plan.first_vectors["G"].double()
    pull(worker, coordinator)
    for _ in range(3):
        update = trained(worker)
        own = worker.checkpoint().vectors["G"].double()
        coordinator.average([message("0", update)])
        pull(worker, coordinator)
        theta = 0.8 * theta + 0.2 * own
        got = worker.checkpoint().vectors["G"].double()
        torch.testing.assert_close(got, 0.3 * theta + 0.7 * own, atol=1e-6, rtol=0)


@pytest.mark.parametrize("q", [0, 1, 2.5])
def test_fair_weights_point_along_the_gradient_of_q_ffl(q):
    p = torch.tensor([0.2, 0.3, 0.5], dtype=torch.float64)
    losses = torch.tensor([3.0, 0.5, 1.0], dtype=torch.float64, requires_grad=True)
    (slopes,) = torch.autograd.grad((p * losses ** (q + 1) / (q + 1)).sum(), losses)
    np.testing.assert_allclose(fair(p.tolist(), losses.tolist(), q), slopes / slopes.sum())
    assert np.isfinite(fair(p.tolist(), [-1, np.nan, np.inf], 100)).all()


def test_a_fair_coordinator_weights_changes_by_the_loss_of_its_own_model(monkeypatch):
    def judge(_, vector_P, node):
        assert not vector_P.any()
        return {"0": 1.0, "2": 3.0}[node]

    monkeypatch.setattr(LoadedPlan, "judge", judge)
    plan, chosen = small_plan("algorithm=fl-gan fl.fairness=1"), {0: 0.5, 2: 0.5}
    held = zeros(plan)
    federation = ChangeFederation(plan, all_nodes(plan), held)
    federation.begin(chosen)
    shift(held, 2.0, 100.0, 6.0)
    assert federation.aggregate(chosen) == pytest.approx({0: 0.25, 2: 0.75})
    assert levels(held) == pytest.approx([5] * 3)
    assert federation.sizes.keys() == {("0", "coordinator"), ("2", "coordinator")}


def pushed_once(settings):
    """Returns a parameter server to which each of three workers has pushed a change of 1."""
    plan, everyone = small_plan(f"algorithm=asgd {settings}"), dict.fromkeys(range(3), 1 / 3)
    held = zeros(plan)
    federation = AsyncFederation(plan, all_nodes(plan), held)
    federation.begin(everyone)
    shift(held, 1.0, 1.0, 1.0)
    return federation, held, federation.aggregate(everyone)


def test_a_worker_goes_on_from_the_model_right_after_its_own_push():
    federation, held, used = pushed_once("fl.staleness=none")
    assert levels(held) == [3, 3, 3]
    federation.begin(used)
    assert [levels(held)[worker] for worker in used] == [1, 2, 3]


def test_staleness_counts_from_a_workers_latest_pull():
    federation, held, first = pushed_once("")
    assert levels(held) == pytest.approx([sum(first.values())] * 3)
    factors = [*first.values()]
    assert factors[0] == 1 > factors[-1]
    federation.begin(first)
    second = federation.aggregate(first)
    missed = {worker: 2 - [*first].index(worker) + place for place, worker in enumerate(second)}
    known = {worker: factors[count] for worker, count in missed.items() if count < 3}
    assert known
    assert {worker: second[worker] for worker in known} == known

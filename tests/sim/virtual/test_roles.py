"""Every incarnation has its machine and its work, and goes on where it can."""

from pathlib import Path

import msgspec
import pytest
import torch

from p2pgan.config.run import RunConfig
from p2pgan.config.virtual import VirtualConfig
from p2pgan.node.saving import Resumption, write_checkpoint
from p2pgan.node.work.fl_gan import ModelWork, UpdateWork
from p2pgan.node.work.gossip import CohortWork
from p2pgan.node.work.md_gan import CriticWork, GeneratorWork
from p2pgan.plan.prepare import prepare
from p2pgan.protocol.checkpoints import PeerState
from p2pgan.protocol.coordinator.fl_gan import FlGanCoordinator
from p2pgan.protocol.gossip.peer import PeerMachine
from p2pgan.record.rundir import RunDirectory
from p2pgan.sim.virtual.roles import CohortNodes
from p2pgan.sim.virtual.standin import StandInCohort, stand_in
from tests.sim.virtual.worlds import Played, outage


def write(path, content):
    write_checkpoint(path, content() if callable(content) else content)


def boots(number):
    return f"{number:08x}"


@pytest.fixture
def directory(tmp_path):
    return RunDirectory.create(tmp_path / "run", name="run")


@pytest.fixture
def peers(directory):
    config = RunConfig(
        algorithm="gossip",
        nodes=3,
        iterations=40,
        exchange_every=10,
        device="cpu",
        virtual=VirtualConfig(train="gradient-free"),
    )
    design = stand_in(config)
    cohort = StandInCohort(design)
    return CohortNodes(design, cohort, directory, "run"), cohort


def test_a_peer_is_a_row_of_the_cohort(peers):
    factory, cohort = peers
    role = factory.role("1", boots(1), write)
    assert isinstance(role.machine, PeerMachine)
    assert role.machine.statistics().node == "1"
    assert isinstance(role.work, CohortWork)
    assert role.work.row == (cohort, 1)
    assert role.snapshot == {}


def test_a_second_life_goes_on_from_the_checkpoint(peers, directory):
    factory, cohort = peers
    first = factory.role("1", boots(1), write)
    first.work.train(10)
    cohort.vectors["G"][1] = 5.0
    state = PeerState(round=1, iterations=10, clock=7)
    first.work.save(first.seal(msgspec.msgpack.encode(state)))
    first.work.train(10)
    cohort.vectors["G"].fill_(7.0)
    second = factory.role("1", boots(2), write)
    assert cohort.vectors["G"][:, 0].tolist() == [7.0, 5.0, 7.0]
    assert second.machine.statistics().iterations == 10
    assert second.machine.statistics().round == 1
    assert directory.checkpoint("1").is_file()


def test_a_second_life_without_a_checkpoint_begins_anew(peers):
    factory, cohort = peers
    start = cohort.vectors["G"][1].clone()
    factory.role("1", boots(1), write)
    cohort.vectors["G"].fill_(7.0)
    second = factory.role("1", boots(2), write)
    assert torch.equal(cohort.vectors["G"][1], start)
    assert second.machine.statistics().iterations == 0


def test_what_is_saved_goes_to_the_node_s_disk(peers):
    written = []
    role = peers[0].role("2", boots(1), lambda path, data: written.append(path))
    path = role.work.save(b"")
    assert written == [path]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("algorithm", "node", "work"),
    [
        ("fl-gan", "0", UpdateWork),
        ("fl-gan", "coordinator", ModelWork),
        ("md-gan", "0", CriticWork),
        ("md-gan", "coordinator", GeneratorWork),
    ],
)
def test_with_a_coordinator_each_node_has_the_work_of_its_role(directory, algorithm, node, work):
    factory = coordinated(directory, algorithm)
    role = factory.role(node, boots(1), write)
    assert type(role.work) is work
    assert role.machine.statistics().node == node


def coordinated(directory, algorithm):
    settings = {"iterations": 6, "exchange_every": 2, "device": "cpu"}
    experiment = prepare(RunConfig(algorithm=algorithm, nodes=2, **settings), Path("none"))
    cohort = experiment.cohort(experiment.nodes) if algorithm == "fl-gan" else None
    return CohortNodes(experiment, cohort, directory, "run")


def test_a_worker_begins_anew_in_its_row(directory):
    factory = coordinated(directory, "fl-gan")
    first = factory.role("1", boots(1), write).work
    losses = first.train(2)
    first.save(b"")
    assert factory.role("1", boots(2), write).work.train(2) == pytest.approx(losses)


def test_a_coordinator_goes_on_from_its_checkpoint(directory):
    factory = coordinated(directory, "fl-gan")
    first = factory.role("coordinator", boots(1), write)
    assert isinstance(first.work, ModelWork)
    first.work._servers["G"].model_P.fill_(3.0)
    first.work.save(first.seal(b""))
    second = factory.role("coordinator", boots(2), write)
    assert isinstance(second.machine, FlGanCoordinator)
    assert isinstance(second.work, ModelWork)
    size = len(second.work._vector("G"))
    assert second.work._servers["G"].model_P[:size].eq(3.0).all()
    assert second.snapshot["G"] == second.work.snapshot()["G"], "it is sent before any work"


SLOW = {"1": 1e6, "2": 1e6}
"""Neighbors that are there, and take what comes, but never end a round of their own."""


@pytest.mark.slow
@pytest.mark.parametrize("algorithm", ["standalone", "gossip", "gosgd", "push-sum", "ad-psgd"])
def test_a_crash_after_a_checkpoint_changes_nothing(tmp_path, algorithm):
    """It draws the same neighbors, weighs the same, and makes the same networks; what was on its
    way is lost, and in push-sum the weight with it."""
    ends = []
    for name, planned in (("calm", ()), ("crash", [outage("crash", "0", 4.55, 30.0)])):
        played = Played(tmp_path / name, planned, iteration_s=SLOW, nodes=3, algorithm=algorithm)
        played.world.run(until_s=100.0)
        path = played.directory.checkpoint("0")
        found = Resumption.read(path, played.plan.model)
        machine = played.world.members["0"].machine
        assert isinstance(machine, PeerMachine)
        ends.append(
            (
                found.checkpoint.iterations,
                found.checkpoint.vectors["G"].tolist(),
                found.checkpoint.vectors["D"].tolist(),
                found.sealed.draws,
                machine.weight if algorithm != "push-sum" else None,
            )
        )
    assert ends[0] == ends[1]
    assert ends[0][0] == 200

"""The ledger: what others have seen is never forgotten, whatever becomes of the node."""

import random
from contextlib import suppress
from pathlib import Path

import msgspec
import pytest

from p2pgan.config.run import RunConfig
from p2pgan.config.training import PrivacyConfig
from p2pgan.daemon.process import with_secret
from p2pgan.errors import CheckpointError, ConfigError
from p2pgan.gan.privacy import Spending, epsilon
from p2pgan.guarantee import read_ledger
from p2pgan.node.ledger import AHEAD, Ledger, ledger_beside, ledger_of
from p2pgan.node.saving import NodePlace
from p2pgan.node.work.gossip import CohortWork, own_cohort
from p2pgan.plan.prepare import prepare
from p2pgan.record.rundir import RunDirectory, records_of
from p2pgan.record.schema import Scores
from p2pgan.sim.virtual.run import simulate


@pytest.fixture(scope="module")
def experiment():
    config = RunConfig(nodes=2, iterations=10_000, privacy=PrivacyConfig(noise=1.0), device="cpu")
    return prepare(config, Path())


def steps(path):
    return sum(part.steps for part in read_ledger(path))


def test_steps_are_booked_before_they_are_made(experiment, tmp_path):
    path = tmp_path / "node" / "privacy.json"
    ledger = Ledger(experiment, "0", path)
    for _ in range(AHEAD + 2):
        ledger.spend(1)
        assert steps(path) >= ledger._used
    assert ledger.epsilon == experiment.epsilon(AHEAD + 2, "0")


def test_who_saves_pays_for_what_was_used(experiment, tmp_path):
    path = tmp_path / "privacy.json"
    ledger = Ledger(experiment, "0", path)
    ledger.spend(30)
    assert steps(path) == 30 + AHEAD
    ledger.settle()
    assert steps(path) == 30
    ledger.spend(10)  # and goes on
    ledger.settle()
    assert steps(path) == 40


def test_who_was_killed_pays_for_what_may_have_been(experiment, tmp_path):
    path = tmp_path / "privacy.json"
    Ledger(experiment, "0", path).spend(30)
    again = Ledger(experiment, "0", path)
    assert again.epsilon == experiment.epsilon(30 + AHEAD, "0")
    again.spend(5)
    again.settle()
    assert steps(path) == 35 + AHEAD


def test_a_ledger_that_cannot_be_read_stops_the_node(experiment, tmp_path):
    path = ledger_beside(tmp_path / "checkpoint.safetensors")
    path.write_text("[{")
    with pytest.raises(CheckpointError, match=r"privacy\.json"):
        ledger_of(experiment, "0", tmp_path / "checkpoint.safetensors")


@pytest.mark.slow
@pytest.mark.parametrize("algorithm", ["gossip", "fl-gan", "md-gan"])
def test_nodes_at_their_own_pace_keep_ledgers(algorithm, tmp_path):
    """What daemons do, in virtual time: the summary has what the ledgers say."""
    config = RunConfig(
        algorithm=algorithm,
        nodes=2,
        images=40,
        iterations=4,
        exchange_every=2,
        batch_size=4,
        privacy=PrivacyConfig(noise=2.0),
        device="cpu",
    )
    simulate(config, Path(), tmp_path / "run")
    directory = RunDirectory(tmp_path / "run")
    for node in ("0", "1"):
        (spent,) = read_ledger(ledger_beside(directory.checkpoint(node)))
        assert spent == Spending(noise=2.0, rate=0.2, steps=4)
    assert directory.read_summary()["privacy"]["epsilon"] == epsilon([spent], 1e-5)
    scored = [record.body for record in records_of(directory) if isinstance(record.body, Scores)]
    assert scored
    assert all(body.epsilon is not None for body in scored)


def test_without_privacy_there_is_none(tmp_path):
    plain = prepare(RunConfig(nodes=2, device="cpu"), Path())
    assert ledger_of(plain, "0", tmp_path / "checkpoint.safetensors") is None


@pytest.mark.slow
@pytest.mark.parametrize(
    "privacy", [{"epsilon": 3.0}, {"noise": 2.0}, {"noise": 2.0, "budget": 5.0}]
)
def test_no_schedule_of_kills_and_requests_overspends(privacy, tmp_path):
    """Requests are of any size and never end, as a hostile coordinator's would be."""
    config = RunConfig(nodes=2, iterations=300, device="cpu", privacy=PrivacyConfig(**privacy))
    plan = prepare(config, tmp_path)
    budget = plan.config.privacy.budget or plan.epsilon(300, "0")
    for seed in range(200 if "epsilon" in privacy else 20):
        rng, path, made = random.Random(seed), tmp_path / f"{seed}.json", 0
        ledger = Ledger(plan, "0", path)
        for _ in range(12):
            with suppress(ConfigError):
                ledger.spend(asked := rng.choice([1, 7, 60, 150, 10**6]))
                made += asked
            if rng.random() < 0.3:
                ledger.settle()
            if rng.random() < 0.2:
                ledger = Ledger(plan, "0", path)
        assert sum(entry.steps for entry in read_ledger(path)) >= made, seed
        assert plan.epsilon(made, "0") <= budget, seed


@pytest.mark.always
def test_a_node_whose_budget_is_spent_trains_no_more(tmp_path):
    config = RunConfig(nodes=2, iterations=40, exchange_every=10, device="cpu")
    plan = prepare(msgspec.structs.replace(config, privacy=PrivacyConfig(epsilon=3.0)), tmp_path)
    place = NodePlace(node="0", run="r", checkpoint=tmp_path / "checkpoint", boot="b")
    Ledger(plan, "0", ledger_beside(place.checkpoint)).spend(25)  # by a start that was killed
    work, weights = CohortWork(plan, place, own_cohort(plan, "0")), []
    for _ in range(4):
        work.train(10)
        weights.append(work.row.cohort.vectors["D"].clone())
    assert all(weights[0].equal(later) for later in weights[1:])
    assert not weights[0][0].equal(plan.first_vectors["D"])
    with pytest.raises(CheckpointError, match=r"privacy.noise=0"):
        ledger_of(prepare(config, tmp_path), "0", place.checkpoint)


def test_statistics_are_released_once_whatever_restarts(tmp_path):
    config = RunConfig(model="mixture-8-gray-x2", nodes=2, privacy=PrivacyConfig(epsilon=5.0))
    plan, tables = with_secret(prepare(config, tmp_path)), []
    place = NodePlace(node="0", run="r", checkpoint=tmp_path / "checkpoint", boot="b")
    for _ in range(2):
        work = CohortWork(plan, place, own_cohort(plan, "0"))
        work.train(1)
        tables.append(work.row.cohort.vectors["G"])
    assert tables[0].any()
    assert tables[0].equal(tables[1])
    assert [entry.steps for entry in read_ledger(ledger_beside(place.checkpoint))] == [1]
    (tmp_path / "released.bin").unlink()
    with pytest.raises(CheckpointError, match=r"released.bin"):
        CohortWork(plan, place, own_cohort(plan, "0"))


def test_the_last_iteration_of_the_budget_is_spent_and_none_beyond_it(experiment, tmp_path):
    path = tmp_path / "privacy.json"
    ledger = Ledger(experiment, "0", path)
    ledger.spend(experiment.config.iterations - 1)
    assert steps(path) == experiment.config.iterations, "nothing is reserved beyond the budget"
    for allowed in (1, 0):
        with pytest.raises(ConfigError, match="is spent"):
            ledger.spend(allowed + 1)
        ledger.spend(allowed)
    assert (ledger.left, steps(path)) == (0, experiment.config.iterations)

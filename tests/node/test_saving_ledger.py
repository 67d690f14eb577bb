"""The ledger: what others have seen is never forgotten, whatever becomes of the node."""

from pathlib import Path

import pytest

from p2pgan.config.run import RunConfig
from p2pgan.config.training import PrivacyConfig
from p2pgan.errors import CheckpointError
from p2pgan.gan.privacy import Spending, epsilon
from p2pgan.node.saving import AHEAD, Ledger, ledger_beside, ledger_of, read_ledger
from p2pgan.record.rundir import RunDirectory, records_of
from p2pgan.record.schema import Scores
from p2pgan.run.experiment import Experiment
from p2pgan.run.prepare import prepare
from p2pgan.sim.virtual.run import simulate


@pytest.fixture(scope="module")
def experiment() -> Experiment:
    config = RunConfig(nodes=2, privacy=PrivacyConfig(noise=1.0), device="cpu")
    return prepare(config, Path())


def steps(path: Path) -> int:
    return sum(part.steps for part in read_ledger(path))


def test_steps_are_booked_before_they_are_made(experiment: Experiment, tmp_path: Path) -> None:
    path = tmp_path / "node" / "privacy.json"
    ledger = Ledger(experiment, "0", path)
    for _ in range(AHEAD + 2):
        ledger.spend(1)
        assert steps(path) >= ledger._used
    assert ledger.epsilon == experiment.epsilon(AHEAD + 2, "0")


def test_who_saves_pays_for_what_was_used(experiment: Experiment, tmp_path: Path) -> None:
    path = tmp_path / "privacy.json"
    ledger = Ledger(experiment, "0", path)
    ledger.spend(30)
    assert steps(path) == 30 + AHEAD
    ledger.settle()
    assert steps(path) == 30
    ledger.spend(10)  # and goes on
    ledger.settle()
    assert steps(path) == 40


def test_who_was_killed_pays_for_what_may_have_been(experiment: Experiment, tmp_path: Path) -> None:
    path = tmp_path / "privacy.json"
    Ledger(experiment, "0", path).spend(30)
    again = Ledger(experiment, "0", path)
    assert again.epsilon == experiment.epsilon(30 + AHEAD, "0")
    again.spend(5)
    again.settle()
    assert steps(path) == 35 + AHEAD


def test_a_ledger_that_cannot_be_read_stops_the_node(
    experiment: Experiment, tmp_path: Path
) -> None:
    path = ledger_beside(tmp_path / "checkpoint.safetensors")
    path.write_text("[{")
    with pytest.raises(CheckpointError, match=r"privacy\.json"):
        ledger_of(experiment, "0", tmp_path / "checkpoint.safetensors")


@pytest.mark.parametrize("algorithm", ["gossip", "fl-gan", "md-gan"])
def test_nodes_at_their_own_pace_keep_ledgers(algorithm: str, tmp_path: Path) -> None:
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


def test_without_privacy_there_is_none(tmp_path: Path) -> None:
    plain = prepare(RunConfig(nodes=2, device="cpu"), Path())
    assert ledger_of(plain, "0", tmp_path / "checkpoint.safetensors") is None

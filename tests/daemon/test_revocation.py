"""A key that is taken away while a run goes on."""

import pytest

from p2pgan.config.run import RunConfig
from p2pgan.config.training import ScoreConfig
from p2pgan.daemon import control
from p2pgan.daemon.network.keys import AUTHORIZED
from p2pgan.daemon.up.supervisor import UpOptions, gathered
from p2pgan.record.rundir import records_of
from p2pgan.record.schema import KINDS

pytestmark = pytest.mark.slow

CONFIG = RunConfig(
    algorithm="gossip",
    nodes=3,
    overlay="complete",
    iterations=1_000_000,
    device="cpu",
    score=ScoreConfig(samples=20, every=0),
)


def told(directory, node, kind, peer=None):
    """What a node has recorded so far of a peer."""
    found = (record for record in records_of(directory) if record.node == node)
    bodies = [record.body for record in found if isinstance(record.body, KINDS[kind])]
    return [body for body in bodies if peer in (None, getattr(body, "peer", None))]


def status(directory, node):
    (started,) = told(directory, node, "node_started")
    answer = control.request(started.control, control.StatusRequest(), 30.0)
    assert isinstance(answer, control.StatusAnswer)
    return answer


@pytest.mark.timeout(180)
def test_a_node_that_belongs_no_more_is_cut_and_the_others_go_on(tmp_path, until):
    with gathered(CONFIG, tmp_path, tmp_path / "run", UpOptions()) as family:
        run = family.directory
        family.start()
        until(run.event_files)
        until(lambda: all(told(run, node, "peer_joined", "2") for node in "01"))
        (run.keys / AUTHORIZED / "2.key").unlink()
        until(lambda: all(told(run, node, "peer_lost", "2") for node in "01"))
        until(lambda: status(run, "0").turned_away)
        assert status(run, "0").is_encrypted
        before = [len(told(run, "0", "vector_received", peer)) for peer in "12"]
        until(lambda: len(told(run, "0", "vector_received", "1")) > before[0] + 2)
        assert len(told(run, "0", "vector_received", "2")) == before[1]

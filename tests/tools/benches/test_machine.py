"""The bench of machines measures what it says: whole runs, every event of them."""

import pytest

from tools.benches.machine import NODES, Ring

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("neighbors", [2, 6])
def test_every_event_of_a_run_is_counted(neighbors: int) -> None:
    """Of each link: a connection, a hello, its answer, perhaps farewells. Of each round: training.
    Of each meeting: an offer, a vector, its acknowledgment and mixing. Then scores and saving."""
    ring = Ring(neighbors, rounds=5)
    cost = ring.run()
    links, rounds = NODES * neighbors, NODES * 5
    met = sum(bool(ring._pairing.partner(one, at)) for one in ring.machines for at in range(1, 6))
    least = 3 * links + rounds + 4 * met + 2 * NODES
    found = [machine.statistics() for machine in ring.machines.values()]
    assert sum(peer.sent for node in found for peer in node.peers) == met > 0.9 * rounds
    assert least < cost.events <= least + 2 * links
    assert cost.handle_s > 0
    assert cost.event_us == pytest.approx(1e6 * cost.handle_s / cost.events)

"""A link whose state contradicts the world is found."""

from pathlib import Path

import pytest

from p2pgan.errors import CheckFailed
from p2pgan.protocol.links.handshake import Outward
from p2pgan.sim.virtual.checks.members import HEALED_S
from tests.sim.virtual.trials import Recorded

CALM = {"duration_s": 600.0, "calm_s": 590.0}


def test_a_peer_that_is_there_is_ready(tmp_path: Path) -> None:
    recorded = Recorded(tmp_path, virtual=CALM).until(HEALED_S + 50.0)
    machine = recorded.world.members["1"].machine
    assert machine is not None
    machine._neighborhood.links["2"].outward = Outward.GREETED
    with pytest.raises(CheckFailed, match="`2` to be ready") as caught:
        recorded.checkers._look()
    assert caught.value.got == "`greeted`"


def test_a_peer_that_is_gone_is_not_ready(tmp_path: Path) -> None:
    recorded = Recorded(tmp_path, virtual=CALM).until(25.0)
    recorded.world.crash("2", returns=False)
    recorded.checkers._weather.shifted(25.0, "2")
    recorded.until(HEALED_S + 50.0)
    machine = recorded.world.members["1"].machine
    assert machine is not None
    machine._neighborhood.links["2"].outward = Outward.READY
    with pytest.raises(CheckFailed, match="`2` to be gone"):
        recorded.checkers._look()

"""A daemon that is killed while it saves."""

import sys

import pytest

from p2pgan.files import POINTS
from tests.daemon.forked import Forked
from tools.reliability import kill_saves


@pytest.mark.slow
@pytest.mark.skipif(not sys.platform.startswith("linux"), reason="forks")
def test_nothing_is_lost_at_any_point_in_saving():
    """In a process of its own, which has no threads that a fork would miss."""
    with Forked("-m", "tools.reliability.kill_saves", "--kills", "2") as tool:
        assert tool.wait() == 0, tool.output
    lines = tool.output.splitlines()
    assert [line.split(":")[0] for line in lines[: len(POINTS)]] == [
        f"killed at `{point}`" for point in POINTS
    ]
    assert lines[-1] == f"{len(POINTS) + 2} kills; nothing was lost"


def test_every_kill_ends_another_life():
    ends = list(kill_saves.lives(kills=3, seed=1))
    assert len(ends) == len(POINTS) + 3
    assert len({what for what, _, _ in ends}) == len(ends)

"""One of two nodes that swap discriminators is killed, at any moment: the others keep one each.

`python -m tools.dst --swaps --count 200` plays all seeds.
"""

from typing import Any

import pytest

from p2pgan.errors import CheckFailed
from p2pgan.protocol.gossip.swaps import Swaps
from p2pgan.sim.virtual.swap_trial import swap_trial

SEEDS = 200
QUICK = 12
BATCH = 20


def test_one_discriminator_dies_with_its_node() -> None:
    for seed in range(QUICK):
        result = swap_trial(seed)
        assert result.killed != result.partner
        assert result.moves, "no node has swapped"


@pytest.mark.slow
@pytest.mark.parametrize("first", range(QUICK, SEEDS, BATCH))
def test_one_discriminator_dies_with_its_node_in_all_seeds(first: int) -> None:
    for seed in range(first, min(first + BATCH, SEEDS)):
        assert swap_trial(seed).moves, "no node has swapped"


def test_a_node_that_gives_away_what_it_may_have_to_return_is_found_out(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A node that takes a discriminator thinks the swap over before the other has got its own."""
    keep = Swaps.keep

    def careless(self: Swaps, arrival: Any) -> None:
        keep(self, arrival)
        if not arrival.answers:
            self._bond = None
            self._doubts.lose(arrival.peer, "late")

    monkeypatch.setattr(Swaps, "keep", careless)
    monkeypatch.setattr(Swaps, "validate", lambda self: None)
    with pytest.raises(CheckFailed, match="every discriminator to be at one node"):
        swap_trial(1)

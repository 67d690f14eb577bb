"""One of two nodes that swap discriminators is killed, at any moment: the others keep one each.

`python -m tools.dst --swaps --count 200` plays more seeds.
"""

from typing import Any

import pytest

from p2pgan.errors import CheckFailed
from p2pgan.protocol.gossip.swaps import Swaps
from p2pgan.sim.virtual.swap_trial import OVERLAYS, drawn, swap_trial

SWAP_SEEDS = range(50)


@pytest.mark.parametrize("seed", SWAP_SEEDS)
def test_one_discriminator_dies_with_its_node(seed: int) -> None:
    result = swap_trial(seed)
    assert result.killed != result.partner
    assert result.moves, "no node has swapped"


def test_the_seeds_try_every_overlay_with_good_and_bad_links() -> None:
    tried = {(config.overlay, config.virtual.loss > 0) for config in map(drawn, SWAP_SEEDS)}
    assert len(tried) == 2 * len(OVERLAYS)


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

"""Of two copies of a site's part, the newer one wins."""

import math

import torch

from p2pgan.mixing._newest import NewestWins, Versions
from p2pgan.mixing.averaging import Incoming


def test_each_newest_part_is_kept_and_credited_to_the_first_arrival_that_had_it():
    """Here a part is a single value, which is also its version."""
    mixer = NewestWins(
        lambda own_P, other_P: own_P.clamp_(min=other_P),
        lambda own_P: Versions(dict(zip("abc", own_P.tolist(), strict=True))),
    )
    own_P = torch.tensor([5, 1, 1])
    shares = mixer(own_P, [Incoming(torch.tensor(row)) for row in ([4, 2, 2], [0, 2, 3])])
    assert own_P.tolist() == [5, 2, 3]
    assert mixer.taken == [Versions({"b": 2}), Versions({"c": 3})]
    assert [math.isnan(share) for share in shares] == [True, True]

"""Training ends when the FID has stopped improving."""

import pytest

from p2pgan.protocol.stopping import Patience


@pytest.mark.parametrize(
    ("limit", "fids", "is_over"),
    [
        (2, [5, 6], False),
        (2, [5, 5, 5], True),
        (2, [5, 7, 6], True),
        (2, [5, 6, 4, 6], False),
        (2, [5, None, None], True),
        (0, [5, 6, 7], False),
    ],
)
def test_patience_ends_after_so_many_scores_without_a_new_lowest(limit, fids, is_over):
    patience = Patience(limit)
    for fid in fids:
        patience.note(fid)
    assert patience.is_over == is_over

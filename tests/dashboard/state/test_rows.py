"""Tables that only grow."""

import pytest

from p2pgan.dashboard.state.rows import Rows, thinned


def test_rows_are_found_by_their_records():
    rows = Rows(value="f8")
    for record in (0, 0, 3, 7):
        rows.add((record, record / 2))
    assert rows.between(0, 7)["value"].tolist() == [0, 0, 1.5]
    rows.add((9, 4.5))
    assert rows.between(3, 100)["record"].tolist() == [3, 7, 9]
    assert len(rows.between(4, 7)) == 0


def test_a_table_grows_beyond_its_first_size():
    rows = Rows(value="i4")
    for record in range(5000):
        rows.add((record, -record))
        if record % 700 == 0:
            rows.settle()
    assert rows.between(0, 5000)["value"].tolist() == [-record for record in range(5000)]


@pytest.mark.parametrize(("count", "most"), [(0, 5), (3, 5), (5, 5), (1000, 5)])
def test_places_are_thinned_evenly(count, most):
    places = list(thinned(count, most))
    assert len(places) == min(count, most)
    assert places == sorted(set(places))
    assert all(0 <= place < count for place in places)

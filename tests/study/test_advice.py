"""A waiting site says for whom it waits, where, since when, and what ends the wait."""

import pytest

from p2pgan.study._advice import Adviser, done_state
from p2pgan.study.replica import PRESENT_S
from tests.study.world import Site, call, founded


def advice(site, now_s):
    adviser = Adviser(
        replica=site.replica,
        folder="chest",
        addresses=lambda name: [f"tcp://{name}:5550"],
        heard={"a": "noon"},
    )
    return "\n".join(adviser.lines(now_s, "one o'clock", ["c"]))


def test_a_study_that_lacks_a_site_offers_to_begin_without_it():
    a, b = (Site(name, founded("ab", sites=3)) for name in "ab")
    call(b, a)
    for part in ("1 more site", "`c`", "study invite chest", "study start chest"):
        assert part in advice(a, 0)


def test_a_site_without_a_majority_names_the_lost_site_and_who_can_end_the_study():
    a, b = (Site(name, founded("ab")) for name in "ab")
    call(b, a, times=3)
    b.replica.contribute(b.replica.networks(), 1)
    b.replica.declare(is_done=True)
    for part in ("one o'clock", "tcp://a:5550", "noon", "only `a` can", "study end chest"):
        assert part in advice(b, 100)
    assert "study new DIR --from chest" in advice(b, 100)


@pytest.fixture
def begun():
    """The founder of three voters, which has trained and has heard of the others at the time 0."""
    a, b, c = (Site(name, founded()) for name in "abc")
    for other in (b, c):
        a.replica.take_status(other.replica.signed[other.name], 0)
    a.replica.electorate = lambda: [*"abc"]
    a.replica.contribute(a.replica.networks(), 1)
    return a, b


def test_a_site_that_is_done_says_whether_it_awaits_training_a_majority_or_the_vote(begun):
    a, b = (site.replica for site in begun)
    a.declare(is_done=True)
    assert done_state(a, 0) == "done; waiting for `b` and `c`"
    assert "needs a majority of the sites: waiting for `b` and `c`" in done_state(a, PRESENT_S)
    b.contribute(a.networks(), 1)
    b.declare(is_done=True)
    a.take_parcel(b.contributions["b"].parcel())
    a.take_status(b.signed["b"], 50)
    assert done_state(a, 50).startswith("done; waiting for `c` (at most")
    assert "study remove chest" in advice(begun[0], 50)
    assert done_state(a, a.members.terms.wait_s) == "agreeing on the result"


def test_a_steward_that_is_left_alone_hears_where_the_others_are_and_how_to_end(begun):
    text = advice(begun[0], 100)
    for part in ("`b`, at tcp://b:5550, was never heard", "online: p2pgan study end chest"):
        assert part in text
    assert "if no steward comes back" not in text

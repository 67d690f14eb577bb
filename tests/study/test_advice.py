"""A waiting site says for whom it waits, where, since when, and what ends the wait."""

from p2pgan.study._advice import Adviser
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

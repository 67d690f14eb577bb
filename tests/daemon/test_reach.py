"""What is told of the ways of links, and when."""

from p2pgan.daemon.reach import NO_WAY_S, ONE_WAY_S, Gap, Reach
from p2pgan.record.schema import LinkChanged


def link(outward, inward, **more):
    return {"b": LinkChanged(peer="b", outward=outward, inward=inward, **more)}


def test_a_usual_start_is_no_news():
    reach = Reach()
    steps = [("none", "none"), ("none", "direct"), ("direct", "direct"), ("none", "none")]
    assert not any(reach.look(link(*ways), now) or reach.gaps for now, ways in enumerate(steps))


def test_a_missing_way_is_logged_once_and_shown_until_it_is_there():
    reach, deaf = Reach(), link("direct", "none", reason="why")
    told = [reach.look(deaf, now) for now in (0, ONE_WAY_S, 99)]
    assert told == [[], [deaf["b"]], []]
    assert reach.gaps == [Gap(is_one_way=True, text="node b is reached, and cannot reach us (why)")]
    assert reach.look(link("direct", "direct"), 100)
    assert reach.gaps == []


def test_a_peer_without_any_way_is_given_time_to_start():
    reach = Reach()
    told = [len(reach.look(link("none", "none"), now)) for now in (0, ONE_WAY_S, NO_WAY_S)]
    assert told == [0, 0, 1]
    assert [gap.is_one_way for gap in reach.gaps] == [False]

"""What is told of a run and of its nodes."""

from p2pgan.dashboard.state.news import Chronicle
from p2pgan.record.schema import NodeStarted, PeerLost, RunStarted, Scores


def test_all_peers_say_it_and_the_first_is_news(say):
    told = Chronicle()
    lost = PeerLost(peer="x", reason="silent")
    told.tell(say("a", lost), 4, 1.5)
    told.tell(say("b", lost), 5, 1.6)
    assert [(news.id, news.at_s, news.node, news.weight) for news in told.run] == [
        (4, 1.5, "a", "warning")
    ]
    assert told.run[0].text == "node x died or got cut off"
    assert [len(told.stories[node]) for node in "abx"] == [1, 1, 1]


def test_what_each_does_all_the_time_is_left_to_its_story(say):
    told = Chronicle()
    bodies = [
        NodeStarted(),
        Scores(round=1, iterations=20, fid=3.0, ms=1.0, samples=5),
    ]
    for number, body in enumerate(bodies):
        told.tell(say("a", body), number, 0.0)
    told.tell(say("", RunStarted(config={}, versions={})), 2, 0.0)
    assert [news.kind for news in told.run] == ["node_started"]
    assert [news.kind for news in told.stories["a"]] == ["node_started", "scores"]

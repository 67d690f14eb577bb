"""Daemons that meet before a run come to the same findings, in whatever order messages arrive."""

import networkx as nx
import numpy as np
import pytest

from p2pgan.protocol import events as ev
from p2pgan.protocol.frames import decode, encode
from p2pgan.protocol.instructions import Send
from p2pgan.protocol.links._meeting import READING, Meeting
from p2pgan.protocol.messages import PROTOCOL_VERSION, Inquire, Invitation, Refuse, SiteImages


def images(number):
    return SiteImages(100 + number, 32, has_color=False, has_classes=True)


def met(graph, classes, rng, *, one_way=False):
    """Lets the nodes of `graph` talk over the wire format until none has more to say."""
    names = [str(node) for node in graph]
    nodes = {name: Meeting(name, names, images(int(name)), classes[int(name)]) for name in names}
    calls = [*graph.edges] + ([] if one_way else [edge[::-1] for edge in graph.edges])
    pending = [(str(a), ev.LinkUp(peer=str(b))) for a, b in calls]
    while pending:
        name, event = pending.pop(rng.integers(len(pending)))
        orders = nodes[name].handle(event)
        if nodes[name].is_over:
            orders += nodes[name].conclude()
        for order in orders:
            message = decode(encode(order.message))[0]
            if isinstance(order, Send):
                pending.append((order.peer, ev.Received(route=name.encode(), message=message)))
            else:
                pending.append((order.route.decode(), ev.Answered(peer=name, message=message)))
    return nodes


@pytest.mark.parametrize("seed", range(20))
def test_all_nodes_learn_of_all_sites_and_classes(seed):
    rng = np.random.default_rng(seed)
    graph = nx.random_labeled_tree(int(rng.integers(2, 9)), seed=seed)
    classes = [[f"class {n}" for n in rng.choice(12, 2)] for _ in graph]
    for node in met(graph, classes, rng, one_way=bool(seed % 2)).values():
        assert node.findings.is_final
        assert node.findings.classes == tuple(sorted({name for own in classes for name in own}))
        assert node.findings.sites == tuple(map(images, range(len(graph))))


def test_names_that_do_not_fit_into_a_message_turn_the_classes_off_everywhere():
    classes = [[f"{site}-{number:0>60}" for number in range(30)] for site in range(3)]
    nodes = met(nx.path_graph(3), classes, np.random.default_rng(0))
    assert [node.findings.classes for node in nodes.values()] == [None] * 3


def test_a_late_node_adopts_the_findings_of_one_that_waited_no_longer():
    early, late = (Meeting(name, "ab", images(0), [name]) for name in "ab")
    early.conclude()
    (call,) = late.handle(ev.LinkUp(peer="a"))
    (answer,) = early.handle(ev.Received(route=b"b", message=call.message))
    late.handle(ev.Answered(peer="a", message=answer.message))
    assert late.is_over
    assert late.findings.classes == early.findings.classes == ("a",)


def test_findings_about_another_overlay_are_ignored():
    ours, theirs = Meeting("a", "ab", images(0), ["x"]), Meeting("c", "ac", images(1), ["y"])
    (call,) = theirs.handle(ev.LinkUp(peer="a"))
    ours.handle(ev.Received(route=b"c", message=call.message))
    assert (ours.unheard, ours.findings.classes) == (["b"], ("x",))


def test_a_newcomer_is_told_that_the_run_has_not_begun():
    asked = ev.Received(route=b"new", message=Inquire(clock=0, protocol=PROTOCOL_VERSION))
    (answer,) = Meeting("a", "ab", images(0), []).handle(asked)
    assert isinstance(answer.message, Refuse)
    assert "not begun" in answer.message.text


@pytest.mark.parametrize("seed", range(10))
def test_nodes_wait_for_one_that_is_reading_its_images_wherever_it_is(seed):
    rng = np.random.default_rng(seed)
    nodes = {name: Meeting(name, "abc", READING, ()) for name in "abc"}

    def talk():
        for source, target in ("ab", "bc", "cb", "ba"):
            (call,) = nodes[source].handle(ev.LinkUp(peer=target))
            message = decode(encode(call.message))[0]
            nodes[target].handle(ev.Received(route=source.encode(), message=message))

    order = rng.permutation([*nodes]).tolist()
    for count, name in enumerate(order):
        talk()
        assert all(one.reading == sorted(order[count:]) for one in nodes.values())
        assert not any(one.is_over for one in nodes.values())
        nodes[name].tell(images(count), [name])
    talk()
    assert all(one.is_over and one.findings.classes == (*"abc",) for one in nodes.values())


def test_a_neighbor_that_already_runs_ends_the_meeting():
    meeting = Meeting("a", "abc", images(0), [])
    charter = Invitation(clock=0, protocol=PROTOCOL_VERSION, digest=b"", part=0, parts=1, data=b"")
    for _ in range(2):
        meeting.handle(ev.Answered(peer="b", message=charter))
    assert (meeting.is_over, meeting.running) == (True, ["b"])


def test_news_goes_only_to_neighbors_that_are_still_connected():
    meeting = Meeting("a", "abc", images(0), [])
    for event in (ev.LinkUp(peer="b"), ev.LinkUp(peer="c"), ev.LinkDown(peer="b")):
        meeting.handle(event)
    assert [order.peer for order in meeting.conclude()] == ["c"]

"""Daemons that meet before a run come to the same findings, in whatever order messages arrive."""

import networkx as nx
import numpy as np
import pytest
from msgspec.structs import replace

from p2pgan.protocol import events as ev
from p2pgan.protocol.frames import decode, encode
from p2pgan.protocol.instructions import Send
from p2pgan.protocol.links.meeting import NO_IMAGES, READING, Meeting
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


class Group:
    """Nodes on a graph that start, get ready and stop, with messages in a random order."""

    def __init__(self, graph, rng):
        self.graph, self.rng, self.nodes = nx.relabel_nodes(graph, str), rng, {}

    def start(self, name):
        self.nodes[name] = Meeting(name, self.graph.nodes, NO_IMAGES, ())
        pairs = [(name, peer) for peer in self.graph[name] if peer in self.nodes]
        self.deliver([(a, ev.LinkUp(peer=b)) for pair in pairs for a, b in (pair, pair[::-1])])

    def stop(self, name):
        del self.nodes[name]
        self.deliver([(peer, ev.LinkDown(peer=name)) for peer in self.graph[name]])

    def get_ready(self, name):
        self.deliver(self._events(name, self.nodes[name].get_ready()))

    def deliver(self, pending):
        while pending:
            name, event = pending.pop(self.rng.integers(len(pending)))
            if name in self.nodes:
                pending += self._events(name, self.nodes[name].handle(event))

    def _events(self, name, orders):
        heard = [(order, decode(encode(order.message))[0]) for order in orders]
        return [
            (order.peer, ev.Received(route=name.encode(), message=message))
            if isinstance(order, Send)
            else (order.route.decode(), ev.Answered(peer=name, message=message))
            for order, message in heard
        ]


@pytest.mark.parametrize("seed", range(20))
def test_no_node_begins_until_the_last_is_ready_even_if_one_starts_again(seed):
    rng = np.random.default_rng(seed)
    group = Group(nx.random_labeled_tree(int(rng.integers(3, 8)), seed=seed), rng)
    *early, last = rng.permutation([*group.graph]).tolist()
    for name in early:
        group.start(name)
        group.get_ready(name)
        assert all(last in node.unready for node in group.nodes.values())
    group.start(last)
    assert all(node.unready == [last] for node in group.nodes.values())
    group.stop(early[0])
    group.get_ready(last)
    group.start(early[0])
    assert all(node.unready == [early[0]] for node in group.nodes.values())
    group.get_ready(early[0])
    group.stop(last)  # it has begun, and opens its sockets anew
    assert not any(node.unready for node in group.nodes.values())


def test_a_node_that_the_findings_have_given_up_is_not_awaited_again():
    meeting = Meeting("a", "ab", images(0), [])
    meeting.conclude()
    meeting.get_ready()
    assert meeting.unready == []


def test_nobody_is_awaited_once_a_neighbor_has_begun_even_if_it_admits_no_newcomers():
    meeting = Meeting("a", "abc", NO_IMAGES, [])
    meeting.get_ready()
    assert meeting.unready == ["b", "c"]
    meeting.handle(ev.Answered(peer="b", message=Refuse(clock=0, node="b", code="closed", text="")))
    assert meeting.unready == []


def test_a_ready_node_tells_its_classes_to_later_ones():
    early, late = (Meeting(name, "ab", NO_IMAGES, ()) for name in "ab")
    early.get_ready(["cat", "dog"])
    (call,) = early.handle(ev.LinkUp(peer="b"))
    late.handle(ev.Received(route=b"a", message=call.message))
    assert late.findings.classes == ("cat", "dog")


@pytest.mark.parametrize("readiness", [b"\xff" * 256, b"\xfe", b"\x01\x01\x01"])
def test_any_counters_leave_a_message_that_can_be_sent(readiness):
    meeting = Meeting("a", "ab", NO_IMAGES, ())
    meeting.handle(ev.LinkUp(peer="b"))
    heard = replace(meeting.findings, readiness=readiness)
    word = Inquire(clock=0, protocol=PROTOCOL_VERSION, findings=heard)
    meeting.handle(ev.Answered(peer="b", message=word))
    meeting.get_ready()
    meeting.handle(ev.LinkDown(peer="b"))
    (call,) = meeting.handle(ev.LinkUp(peer="b"))
    assert len(decode(encode(call.message))[0].findings.readiness) == 2


def test_a_neighbor_of_another_protocol_has_no_part_in_the_meeting_and_is_told_to_upgrade():
    ours, theirs = (Meeting(node, "ab", NO_IMAGES, ()) for node in "ab")
    word = Inquire(clock=0, protocol=PROTOCOL_VERSION - 1, findings=theirs.findings)
    (reply,) = ours.handle(ev.Received(route=b"b", message=word, caller="b"))
    assert ours.handle(ev.Answered(peer="b", message=word)) == []
    assert ours.refusals == {"b": reply.message.text}
    assert reply.message.text.endswith("upgrade p2pgan at `b`")
    assert (ours.absent, ours.has_begun) == (["b"], False)

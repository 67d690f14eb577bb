import pickle

import networkx as nx
import numpy as np
import pytest

from p2pgan.errors import OverlayError
from p2pgan.overlay.graph import (
    Overlay,
    RawEdge,
    RawGraph,
    RawNode,
    assemble,
    json_text,
    take_apart,
)


@pytest.fixture
def house():
    """A square d-c-b-a with a roof r over a and b; nodes in an order of their own."""
    graph = nx.Graph()
    graph.add_nodes_from(["d", "c", "b", "a", "r"])
    graph.add_edges_from([("a", "b"), ("b", "c"), ("c", "d"), ("d", "a"), ("r", "a"), ("r", "b")])
    graph.edges["a", "b"]["latency_ms"] = 3.5
    graph.nodes["a"]["address"] = "tcp://127.0.0.1:5550"
    return Overlay("house", graph)


def test_nodes_and_neighbors_are_in_node_order(house):
    assert house.nodes == ("d", "c", "b", "a", "r")
    assert house.neighbors("a") == ("d", "b", "r")
    assert house.neighbors("c") == ("d", "b")


def test_neighbor_indices_agree_with_neighbors(house):
    indices = house.neighbor_indices()
    assert indices == ((1, 3), (0, 2), (1, 3, 4), (0, 2, 4), (2, 3))
    for node, peers in zip(house.nodes, indices, strict=True):
        assert tuple(house.nodes[i] for i in peers) == house.neighbors(node)


def test_any_graph_becomes_canonical_and_the_given_one_stays():
    given = nx.path_graph(3)
    overlay = Overlay("path", given)
    assert overlay.nodes == ("0", "1", "2")
    assert overlay.graph.graph["name"] == "path"
    given.add_edge(0, 2)
    assert overlay.neighbors("0") == ("1",)


def test_the_graph_is_frozen(house):
    with pytest.raises(nx.NetworkXError, match="Frozen"):
        house.graph.add_edge("c", "r")


@pytest.mark.parametrize(
    ("graph", "message"),
    [
        (nx.Graph(), "overlay `bad`"),
        (nx.Graph([(0, 0)]), "itself - at overlay `bad`: edge `0` - `0`"),
        (nx.DiGraph([(0, 1)]), "`0` -> `1`"),
        (nx.Graph([(1, "1")]), "`1` appears twice"),
        (nx.Graph([((0, 0), (0, 1))]), "a node id"),
    ],
)
def test_what_cannot_serve_is_refused(graph, message):
    with pytest.raises(OverlayError) as caught:
        Overlay("bad", graph)
    assert message in str(caught.value)


def test_an_unknown_node_gets_the_nearest_match():
    overlay = Overlay("pair", nx.Graph([("alice", "bob")]))
    for ask in (overlay.neighbors, overlay.address):
        with pytest.raises(OverlayError, match="`alcie`") as caught:
            ask("alcie")
        assert caught.value.hint == "did you mean `alice`?"
        assert caught.value.at == "overlay `pair`"


def test_addresses_are_read_and_replaced_by_node(house):
    moved = house.with_addresses({"b": "tcp://10.0.0.2:5550"})
    assert (moved.address("a"), moved.address("b"), moved.address("c")) == (
        "tcp://127.0.0.1:5550",
        "tcp://10.0.0.2:5550",
        None,
    )
    assert house.address("b") is None
    assert moved.nodes == house.nodes
    assert moved.graph.edges["a", "b"] == {"latency_ms": 3.5}


def test_wrong_addresses_are_refused(house):
    with pytest.raises(OverlayError, match="`here` - at node `b`"):
        house.with_addresses({"b": "here"})
    with pytest.raises(OverlayError, match="`x` - at overlay `house`"):
        house.with_addresses({"x": "tcp://10.0.0.2:5550"})
    with pytest.raises(OverlayError, match=r"nodes `.*` and `.*` share"):
        house.with_addresses({"b": "tcp://127.0.0.1:5550"})


def test_first_keeps_order_attributes_and_the_edges_within(house):
    part = house.first(4)
    assert part.nodes == ("d", "c", "b", "a")
    assert part.neighbors("a") == ("d", "b")
    assert part.graph.edges["a", "b"] == {"latency_ms": 3.5}
    assert part.address("a") == "tcp://127.0.0.1:5550"
    assert part.description == "The first 4 nodes of house."
    assert house.first(5) is house


def test_a_part_of_a_family_is_none_of_it():
    ring = nx.cycle_graph(6)
    ring.graph["family"] = "ring"
    overlay = Overlay("ring-6", ring)
    assert overlay.family == "ring"
    assert overlay.first(4).family == ""


def test_first_asks_for_nodes_that_are_there(house):
    with pytest.raises(OverlayError, match=r"6 nodes.* 5 - at overlay `house`"):
        house.first(6)
    with pytest.raises(OverlayError, match="at least 1 node, got `0`"):
        house.first(0)


def test_a_connected_overlay_passes(house):
    house.check_connected()
    assert house.components() == [("d", "c", "b", "a", "r")]


def test_components_are_named_in_order():
    graph = nx.Graph([("b", "a"), ("d", "c")])
    graph.add_node("e")
    overlay = Overlay("apart", graph)
    assert overlay.components() == [("b", "a"), ("d", "c"), ("e",)]
    with pytest.raises(OverlayError) as caught:
        overlay.check_connected()
    assert caught.value.message.endswith("3 components: `b`, `a`; `d`, `c`; `e`")
    assert caught.value.hint == "add edges, or pass `--allow-disconnected`"


def test_many_and_long_components_are_shortened():
    graph = nx.path_graph(30)
    graph.add_nodes_from(range(30, 50))
    with pytest.raises(OverlayError) as caught:
        Overlay("apart", graph).check_connected()
    listed = caught.value.message.partition("it has ")[2]
    assert listed.startswith("21 components: `0`, `1`, `2`, `3`, `4`, … (30 nodes); `30`;")
    assert listed.endswith("; … 16 more")
    assert len(listed) < 120


def test_a_drawn_overlay_in_pieces_hints_at_the_seed():
    graph = nx.empty_graph(2)
    graph.graph["family"] = "erdos-renyi:0.1"
    with pytest.raises(OverlayError) as caught:
        Overlay("drawn", graph).check_connected()
    assert "seed" in caught.value.hint


def test_an_overlay_travels_between_processes(house):
    again = pickle.loads(pickle.dumps(house))  # noqa: S301 - our own
    assert again.nodes == house.nodes
    assert again.neighbor_indices() == house.neighbor_indices()


def test_without_a_node_the_others_stay_as_they_were(house):
    """Also where that leaves several pieces."""
    rest = house.without("b")
    assert rest.nodes == ("d", "c", "a", "r")
    assert rest.neighbors("a") == ("d", "r")
    assert rest.address("a") == "tcp://127.0.0.1:5550"
    assert house.nodes == ("d", "c", "b", "a", "r")
    assert len(rest.without("d").without("a").components()) == 2


def test_a_node_can_be_left_out_only_if_it_is_there_and_not_alone(house):
    with pytest.raises(OverlayError, match="did you mean"):
        Overlay("named", nx.Graph([("hub", "leaf")])).without("hubb")
    with pytest.raises(OverlayError, match="`x` - at overlay"):
        Overlay("alone", nx.empty_graph(["x"])).without("x")


def test_a_hub_joins_all_and_all_join_the_hub_alone(house):
    """What daemons of FL-GAN and MD-GAN see of an overlay."""
    star = house.with_hub("coordinator")
    assert star.nodes == ("coordinator", "d", "c", "b", "a", "r")
    assert star.neighbors("coordinator") == house.nodes
    assert all(star.neighbors(node) == ("coordinator",) for node in house.nodes)
    assert star.address("a") == "tcp://127.0.0.1:5550"
    assert star.without("coordinator").nodes == house.nodes


def test_a_hub_is_a_new_node(house):
    with pytest.raises(OverlayError, match="node `a` - at overlay"):
        house.with_hub("a")


def parts(
    nodes,
    edges=[],  # noqa: B006 - never changed
    *,
    directed=False,
):
    """Nodes as ids or (id, attributes), edges as (source, target) and maybe attributes."""
    pairs = [node if isinstance(node, tuple) else (node, {}) for node in nodes]
    return RawGraph(
        attributes={},
        nodes=[RawNode(node, data, f"n{i}") for i, (node, data) in enumerate(pairs)],
        edges=[
            RawEdge(edge[0], edge[1], edge[2] if len(edge) > 2 else {}, f"e{i}")
            for i, edge in enumerate(edges)
        ],
        directed=directed,
    )


def refused(wrong):
    with pytest.raises(OverlayError) as caught:
        assemble(wrong, "file")
    return caught.value


def test_ids_become_text_in_the_order_given():
    graph = assemble(parts([2, "b", 1.5, np.int64(7)], [("2", "b"), (1.5, 7)]), "file")
    assert list(graph.nodes) == ["2", "b", "1.5", "7"]
    assert sorted(map(sorted, graph.edges)) == [["1.5", "7"], ["2", "b"]]
    assert nx.is_frozen(graph)


@pytest.mark.parametrize(
    "node", ["", "a/b", "a\\b", "..", ".hidden", " a", "a\t", "a\nb", "x" * 65, True, None, [1, 2]]
)
def test_what_is_no_id_is_refused(node):
    """Ids name directories of a run: none may climb out of it or be unreadable in a log."""
    error = refused(parts(["fine", node]))
    assert error.at == "n1"
    assert "1 to 64 printable characters" in error.expected


@pytest.mark.parametrize("node", ["x" * 64, "node 1", "(0, 1)", "Ü-7", "a.b:c@d+e", "-1"])
def test_ids_may_be_what_people_and_networkx_write(node):
    assert list(assemble(parts([node]), "file").nodes) == [node]


def test_ids_that_only_differ_in_type_are_the_same():
    error = refused(parts(["1", "a", 1]))
    assert "`1`" in error.message
    assert "n0" in error.message
    assert error.at == "n2"


def test_no_nodes_are_refused():
    error = refused(parts([]))
    assert "no nodes" in error.message
    assert error.at == "file"


def test_an_edge_to_nobody_names_the_nearest_node():
    error = refused(parts(["node-1", "node-2"], [("node-1", "nod-2")]))
    assert (error.got, error.at) == ("`nod-2`", "e0")
    assert error.hint == "did you mean `node-2`?"


def test_a_self_loop_is_refused():
    error = refused(parts([0, 1], [(0, 1), (1, "1")]))
    assert "`1`" in error.message
    assert error.at == "e1"


def test_an_edge_said_twice_alike_counts_once():
    graph = assemble(parts([0, 1], [(0, 1, {"x": 1}), (1, 0, {"x": 1})]), "file")
    assert dict(graph.edges["0", "1"]) == {"x": 1}
    assert graph.number_of_edges() == 1


def test_an_edge_said_twice_differently_is_refused():
    error = refused(parts([0, 1], [(0, 1, {"x": 1}), (1, 0, {"x": 2})]))
    assert error.at == "e1"
    assert "at e0" in error.message
    assert "{'x': 1}" in error.message
    assert "{'x': 2}" in error.message


def test_a_directed_graph_must_have_both_directions():
    both = [(0, 1), (1, 0), (1, 2), (2, 1)]
    assert assemble(parts([0, 1, 2], both, directed=True), "file").number_of_edges() == 2
    error = refused(parts([0, 1, 2], both[:3], directed=True))
    assert "`1` -> `2`" in error.message
    assert error.at == "e2"


@pytest.mark.parametrize(
    ("name", "value"),
    [("x", float("nan")), ("x", float("inf")), ("x", {1, 2}), ("x", "\ud800"), (3, 1)],
)
def test_attributes_must_be_what_json_holds(name, value):
    error = refused(parts([0, (1, {name: value})]))
    assert error.at == "n1"
    assert f"`{name}`" in error.got


@pytest.mark.parametrize("name", ["source", "target"])
def test_attributes_of_edges_must_leave_node_link_its_names(name):
    assert f"`{name}` = `9`" in refused(parts([0, 1], [(0, 1, {name: 9})])).got


def test_an_attribute_id_of_a_node_is_refused():
    assert "`id` = `9`" in refused(parts([(0, {"id": 9})])).got


def test_addresses_are_checked_and_belong_to_one_node():
    assert refused(parts([(0, {"address": "nowhere"})])).at == "n0"
    same = {"address": "tcp://h:1"}
    error = refused(parts([("a", same), ("b", same)]))
    assert "`tcp://h:1`" in error.message
    assert "`a`" in error.message
    assert error.at == "n1"


def test_no_address_may_be_said_in_words():
    graph = assemble(parts([(0, {"address": None}), (1, {"address": None})]), "file")
    assert len(graph) == 2


def test_take_apart_and_assemble_give_the_graph_again():
    graph = nx.karate_club_graph()
    again = assemble(take_apart(graph, "karate"), "karate")
    assert {frozenset(map(int, edge)) for edge in again.edges} == set(map(frozenset, graph.edges))
    assert again.nodes["33"] == graph.nodes[33]
    assert again.graph["name"] == "Zachary's Karate Club"


def test_take_apart_gives_each_parallel_edge_and_its_place():
    graph = nx.MultiGraph([("a", "b"), ("a", "b")])
    found = list(take_apart(graph, "file").edges)
    assert [edge.at for edge in found] == ["file: edge `a` - `b`"] * 2


def test_json_text_is_short():
    assert json_text([1, None]) == "[1, null]"
    assert json_text({1, 2}) == "set"
    assert len(json_text("x" * 500)) == 80

import random
from contextlib import suppress
from itertools import pairwise

import pytest

from p2pgan.errors import OverlayError


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("text", "edges"),
    [
        ("oslo, rome\nrome, bern", "bern-rome oslo-rome"),
        ("sep=;\r\na;b;0,5\r\n;;\r\nb;c;1200\r\n", "a-b:0.5 b-c:1200"),
        ("Oslo\tWard 1\nBern\tWard 1", "Bern-Ward 1 Oslo-Ward 1"),
        ('"Le Mans" "La Paz"\n"La Paz" L\'Aquila', "L'Aquila-La Paz La Paz-Le Mans"),
        ("a b 0,5\nb c 1,5", "a-b:0.5 b-c:1.5"),
        ("a b\t0.5\nb c\t2", "a-b:0.5 b-c:2"),
        ("Ward 1,Ward 2\nWard 2,Ward #3", "Ward #3-Ward 2 Ward 1-Ward 2"),
        ("a,b,{'weight': 2, 'x': 1}\nb,c,{}", "a-b:2 b-c"),
        ("a,b #near\nb,c", "a-b b-c"),
        ("a,b % slow\nb,c", "a-b b-c"),
        ("Oslo,Ward 1,2\nBern,Ward 1,3", "Bern-Ward 1:3 Oslo-Ward 1:2"),
        ("%%MatrixMarket matrix coordinate pattern symmetric\n3 3 2\n2 1\n3 2", "1-2 2-3"),
        ("0 1 1\n1 2 1\n2 0 1", "0-1:1 0-2:1 1-2:1"),
        ("1,2.0\n2,3.0e+00", "1-2 2-3"),
        ("Zoe\u0308 a\nb Zo\u00eb", "Zoë-a Zoë-b"),
        ("# p2pgan nodes: %a, 'b' c\n%a, 'b'\nc, d", "%a,-'b' c-d"),
    ],
)
def test_edges_as_they_are_written(edges_in, text, edges):
    assert edges_in(text) == edges


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("7 8\n8 9 6\n9 6", "a weight or a neighbor"),
        ("a b\nb c d", "adjacency list"),
        ("a,b\nb c\nc,d", "two node ids"),
        ("a b\nb, c\nc d", "a node id"),
        ("a,b,1\nTotal,,1", "not edges"),
        ("a b\nTotal 1", "not edges"),
        ("Oslo bern\nbern oslo", "one node or two"),
        ("Oslo bern\nbern \uff2fslo", "one node or two"),
        ("source,target,latency_ms\na,b,2 s", "`2 s`"),
        ("source,target,bandwidth_mbps\na,b,2 MBps", "`2 MBps`"),
        ("a,b\n#REF!,b", "#REF!"),
        ("a,b,1\nb,c,1,5", "more than 3 columns"),
        ("a;b;2\nb;c;2.000", "2 or 2000"),
        ("1;2\n2;3.000", "a node id"),
    ],
)
def test_what_is_ambiguous_names_its_line(edges_in, text, cause):
    with pytest.raises(OverlayError, match=cause) as caught:
        edges_in(text)
    assert caught.value.at.endswith("line 2")


@pytest.mark.parametrize(
    ("text", "edges"),
    [
        ("192.168.100.101 192.168.100.102", "192.168.100.101-192.168.100.102"),
        ("1E1 2E1", "1E1-2E1"),
        ("a\tWard #B\na\tWard #3", "Ward #3-a Ward #B-a"),
        ("0: [1, 2]\n1: [0]\n3: []", "0-1 0-2 3"),
    ],
)
def test_names_are_told_from_numbers_comments_and_brackets(edges_in, text, edges):
    assert edges_in(text) == edges


@pytest.mark.parametrize("text", ["a\tb,c\nb\tc,d", "a,b c\nb,c\nc,d", "a -> b, c\nb -> c, d"])
def test_several_nodes_in_a_cell_are_not_one(edges_in, text):
    with pytest.raises(OverlayError, match="line 1"):
        edges_in(text)


@pytest.mark.parametrize(
    "text",
    [
        "a\t\tb\nb c",
        "a 'La Paz'\n'La Paz' b",
        "a|1 b|1",
        "a -- b\nb -> c",
        "% asym posweighted\n1 2\t3 99\n2 3\t1 98",
        "0,0 0,1\n0,1 1,1",
        "a b #slow,old\nb c #new,fast",
        "a\tb 2\nb\tc 3",
        "Links of our ward\na,b\nb,c",
        "ward,partner,weight\noslo,rome,2",
        "u,v\n1,2\n2,3",
        "id,node1,node2\n1,7,8\n2,8,9",
    ],
)
def test_other_layouts_are_refused_with_their_line_and_the_remedy(edges_in, text):
    with pytest.raises(OverlayError, match=r"line [12] .*add a header"):
        edges_in(text)


@pytest.mark.parametrize("separator", ",;\t ")
@pytest.mark.parametrize(
    "head",
    [
        "From~To",
        "FromNodeId~ToNodeId",
        "Links of our ward\nfrom~to",
        "Made:~today\n~\nSOURCE~TARGET",
        "src~dst\noslo~rome\nsrc~dst",
    ],
)
def test_titles_and_headers_are_no_nodes(edges_in, head, separator):
    text = f"{head}\noslo~rome\nrome~bern\n".replace("~", separator)
    assert edges_in(text, ".csv") == "bern-rome oslo-rome"


def test_columns_are_found_by_name(graph_in):
    graph = graph_in(",Latency (s),Target,Line,Source\n0,0.5,b,leased,a\n1,NA,c,,b", ".csv")
    assert [*graph.edges(data=True)] == [
        ("a", "b", {"latency_s": 0.5, "line": "leased"}),
        ("b", "c", {}),
    ]


@pytest.mark.parametrize(
    ("text", "edges"),
    [
        ("node1 node2\nnode3 node4\nnode4 node5", "node1-node2 node3-node4 node4-node5"),
        ("3 2\n2 1\n1 0", "0-1 1-2 2-3"),
        ("a,b\nb,c\nsource,target\nz,c", "a-b b-c c-z"),
    ],
)
def test_the_other_rows_tell_a_header_from_an_edge(edges_in, text, edges):
    assert edges_in(text) == edges


def test_a_first_row_that_stands_apart_is_questioned(edges_in):
    text = "ward partner\noslo rome\nrome bern"
    with pytest.raises(OverlayError, match=r"`ward partner`.*line 1"):
        edges_in(text)
    assert edges_in(f"source target\n{text}") == "bern-rome oslo-rome partner-ward"


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("3 2\n0 1\n1 2", "numbers of nodes and edges"),
        ("Links 2031\noslo rome\nrome bern", "a title"),
        ("Id,Label\n1,Oslo", "`Id,Label`"),
        ("left right\n1 2\n2 3", "a header"),
        ("0,1\na,b\nb,c", "a header"),
        (",0,1\n0,a,b\n1,b,c\n2,c,d", "two node ids"),
        ("('a', 'b')\n('b', 'c')", "a node id"),
        ("Oslo Ward 1\nBern Ward 2", "part of a name"),
    ],
)
def test_other_first_rows_that_may_be_no_edge(edges_in, text, cause):
    with pytest.raises(OverlayError, match=f"{cause}.*line 1"):
        edges_in(text)


@pytest.mark.parametrize(
    ("text", "edges"),
    [
        ("# weight source target\n5 1 2\n7 2 3", "1-2:5 2-3:7"),
        ("# columns: from to\n1 2 5\n2 3 7", "1-2:5 2-3:7"),
    ],
)
def test_headers_of_databases_numpy_and_pandas(edges_in, text, edges):
    assert edges_in(text) == edges


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("source,target,weight,weight\na,b,1,2", "`weight` appears twice"),
        ("% bip unweighted\n1 2", "bipartite"),
    ],
)
def test_a_table_that_is_no_list_of_edges_is_refused(edges_in, text, cause):
    with pytest.raises(OverlayError, match=cause):
        edges_in(text)


def test_whole_numbers_name_the_same_node_however_they_are_written(edges_in):
    assert edges_in("1,2.0\n2,3.0") == "1-2 2-3"


def test_a_last_row_that_stands_apart_is_questioned(edges_in):
    with pytest.raises(OverlayError, match=r"`Exported today`.*line 4"):
        edges_in("a b\nb c\n\nExported today")


@pytest.mark.parametrize("seed", range(60))
def test_neither_header_nor_value_becomes_a_node_whichever_column_is_missing(graph_in, seed):
    draw = random.Random(seed)
    names = draw.choice([["oslo", "rome", "bern", "kyiv"], [*"0123"], ["n1", "n2", "n3", "n4"]])
    ends = draw.choice(["source target", "From To", "src dst", "site partner", "node1 node2"])
    values = draw.sample(["weight", "latency_ms", "bandwidth_mbps", "Type"], draw.randint(1, 3))

    def cell(column):
        return "Undirected" if column == "Type" else str(draw.choice([10, 20]))

    rows = [[*ends.split(), *values], *([*edge, *map(cell, values)] for edge in pairwise(names))]
    separator = draw.choice(",;\t ")
    for missing in (0, 1, 2, None):
        kept = ([cell for i, cell in enumerate(row) if i != missing] for row in rows)
        with suppress(OverlayError):
            assert [*graph_in("\n".join(map(separator.join, kept)), ".csv")] == names


@pytest.mark.parametrize(
    "text", ["source,target,km\noslo,20\nrome,20", "peer,km,hops\noslo,20,1\nrome,20,2"]
)
def test_nodes_with_their_values_are_no_edges(edges_in, text):
    with pytest.raises(OverlayError, match="column"):
        edges_in(text)


def test_a_header_gives_the_unit_of_its_column(graph_in):
    graph = graph_in("from;to;Latency (ms);bandwidth_mbps;Loss (%)\na;b;2,5;10;1")
    assert graph.edges["a", "b"] == {"latency_ms": 2.5, "bandwidth_mbps": 10, "loss_percent": 1}

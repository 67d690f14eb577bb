import pytest

from p2pgan.errors import OverlayError


@pytest.mark.parametrize("separator", ",;\t ")
@pytest.mark.parametrize(
    "head",
    [
        "From~To",
        "FromNodeId~ToNodeId",
        "node1~node2",
        "u~v",
        "Links of our ward\n",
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
        ("source target\ntarget x", "source-target target-x"),
        ("node1 node2\nnode3 node4\nnode4 node5", "node1-node2 node3-node4 node4-node5"),
        (",0,1\n0,a,b\n1,b,c\n2,c,d", "a-b b-c c-d"),
        ('"from" "to"\n"1" "a" "b"\n"2" "b" "c"', "a-b b-c"),
        ("Links from here to there\na b\nb c", "a-b b-c"),
        ("3 2\n2 1\n1 0", "0-1 1-2 2-3"),
        ("left right\n1 2\n2 3", "1-2 2-3"),
        ("ward,partner,weight\noslo,rome,2", "oslo-rome:2"),
        ("a,b\nb,c\nsource,target\nz,c", "a-b b-c c-z"),
    ],
)
def test_the_other_rows_tell_a_header_from_an_edge(edges_in, text, edges):
    assert edges_in(text) == edges


def test_a_first_row_that_stands_apart_is_questioned(edges_in):
    text = "ward partner\noslo rome\nrome bern"
    with pytest.raises(OverlayError, match=r"may be a title, a header.*line 1"):
        edges_in(text)
    assert edges_in(f"source target\n{text}") == "bern-rome oslo-rome partner-ward"


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("3 2\n0 1\n1 2", "numbers of nodes and edges"),
        ("Links 2031\noslo rome\nrome bern", "a title"),
        ("Id,Label\n1,Oslo", "one of nodes"),
        ("Oslo Ward 1\nBern Ward 2", "part of a name"),
    ],
)
def test_other_first_rows_that_may_be_no_edge(edges_in, text, cause):
    with pytest.raises(OverlayError, match=f"{cause}.*line 1"):
        edges_in(text)


@pytest.mark.parametrize(
    ("text", "edges"),
    [
        ("id,node1,node2\n1,7,8\n2,8,9", "7-8 8-9"),
        ("# weight source target\n5 1 2\n7 2 3", "1-2:5 2-3:7"),
        ("# columns: from to\n1 2 5\n2 3 7", "1-2:5 2-3:7"),
        ("0,1\na,b\nb,c", "a-b b-c"),
        ("Node1,Node2\nNodeA,NodeB\nNodeB,NodeC", "NodeA-NodeB NodeB-NodeC"),
    ],
)
def test_headers_of_databases_numpy_and_pandas(edges_in, text, edges):
    assert edges_in(text) == edges


def test_a_last_row_that_stands_apart_is_noted(edges_in, caplog):
    edges_in("a b\nb c\n\nExported today")
    assert "`Exported today` is taken for an edge" in caplog.text

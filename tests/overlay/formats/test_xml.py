import io

import networkx as nx
import pytest

from p2pgan.errors import OverlayError
from p2pgan.overlay.formats.markup import parse_gexf, parse_graphml, render_gexf, render_graphml
from p2pgan.overlay.graph import Overlay, assemble
from p2pgan.text.decoding import decode

GRAPHML = 'xmlns="http://graphml.graphdrawing.org/xmlns"'
GEXF = 'xmlns="http://www.gexf.net/1.2draft" version="1.2"'
both = pytest.mark.parametrize(
    ("parse", "render"), [(parse_graphml, render_graphml), (parse_gexf, render_gexf)]
)


def graphml(body, keys="", edgedefault="undirected"):
    return f'<graphml {GRAPHML}>{keys}<graph edgedefault="{edgedefault}">{body}</graph></graphml>'


def gexf(nodes, edges="", attributes="", kind="undirected"):
    return (
        f'<gexf {GEXF}><graph defaultedgetype="{kind}">{attributes}'
        f"<nodes>{nodes}</nodes><edges>{edges}</edges></graph></gexf>"
    )


def read(parse, text):
    text = text if isinstance(text, str) else decode(text, "x.xml", OverlayError)
    return assemble(parse(text, "x.xml"), "x.xml")


def refused(parse, text):
    with pytest.raises(OverlayError) as caught:
        read(parse, text)
    return caught.value


@both
def test_types_of_attributes_come_back(parse, render):
    attributes = {
        "a": 1,
        "b": 1.0,
        "c": True,
        "d": "x <&> \"'\n",
        "e": "",
        "f": " ",
    }
    graph = nx.Graph([("u", "v", attributes)])
    graph.nodes["u"].update(attributes)
    again = read(parse, render(Overlay("o", graph)))
    for found in (again.nodes["u"], again.edges["u", "v"]):
        assert found == attributes
        assert {name: type(value) for name, value in found.items()} == {
            name: type(value) for name, value in attributes.items()
        }
    assert again.nodes["v"] == {}


@both
def test_name_and_description_come_back(parse, render):
    graph = nx.empty_graph(1)
    graph.graph["description"] = "One <lonely> node & nothing else."
    again = read(parse, render(Overlay("alone", graph)))
    assert again.graph["name"] == "alone"
    assert again.graph["description"] == "One <lonely> node & nothing else."


@both
def test_none_and_ids_stay_behind(parse, render):
    graph = nx.Graph([("a", "b", {"x": None, "id": "e7"})])
    graph.nodes["a"]["address"] = None
    again = read(parse, render(Overlay("o", graph)))
    assert again.edges["a", "b"] == {}
    assert again.nodes["a"] == {}


@both
@pytest.mark.parametrize(
    ("value", "expected"),
    [([1, 2], "text, numbers"), ({"x": 1}, "text, numbers"), ("\x01", "XML"), ("a\rb", "XML")],
)
def test_what_would_not_come_back_is_not_written(parse, render, value, expected):
    del parse
    graph = nx.Graph([("a", "b", {"pos": value})])
    with pytest.raises(OverlayError, match=expected) as caught:
        render(Overlay("o", graph))
    assert "`pos` = " in caught.value.got
    assert caught.value.at == "overlay `o`: edge `a` - `b`"


@pytest.mark.parametrize("name", ["start", "viz", "pid", "key", "type", "spells"])
def test_names_that_gexf_keeps_are_not_written(name):
    overlay = Overlay("o", nx.Graph([("a", "b", {name: 3})]))
    with pytest.raises(OverlayError, match=f"`{name}` = `3`"):
        render_gexf(overlay)
    assert read(parse_graphml, render_graphml(overlay)).edges["a", "b"] == {name: 3}


def test_times_and_places_come_back_from_gexf():
    graph = nx.Graph()
    place = {"position": {"x": 1, "y": 2.5, "z": 0}}
    graph.add_node("a", spells=[[0, 2.5], [3, 4]], fid=[[7, 0, 2], [6.5, 3, 4]], viz=place)
    graph.add_edge("a", "b", spells=[[1, 2]], sent=3)
    data = render_gexf(Overlay("timed", graph))
    assert b'timeformat="double"' in data
    back = read(parse_gexf, data)
    assert back.nodes["a"] == {
        "spells": [(0.0, 2.5), (3.0, 4.0)],
        "fid": [(7.0, 0.0, 2.0), (6.5, 3.0, 4.0)],
        "viz": place,
    }
    assert back.edges["a", "b"] == {"spells": [(1.0, 2.0)], "sent": 3}
    assert render_gexf(Overlay("timed", back)) == data


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("spells", []),
        ("spells", [[1, 2, 3]]),
        ("spells", [[1, "2"]]),
        ("fid", [[1, 2]]),
        ("fid", [["high", 1, 2]]),
        ("fid", [[True, 1, 2]]),
        ("viz", {"position": {"x": 1}}),
        ("viz", {"position": {"x": 1, "y": 2, "z": "3"}}),
        ("viz", {"size": 3}),
    ],
)
def test_what_is_no_time_or_place_is_not_written(name, value):
    graph = nx.Graph()
    graph.add_node("a", **{name: value})
    with pytest.raises(OverlayError, match=f"`{name}`"):
        render_gexf(Overlay("timed", graph))


def test_gexf_gives_each_attribute_one_type():
    graph = nx.Graph([("a", "b", {"x": 1, "y": 1}), ("b", "c", {"x": 1.5, "y": "two"})])
    graph.edges["a", "b"]["z"] = True
    graph.edges["b", "c"]["z"] = 0.5
    again = read(parse_gexf, render_gexf(Overlay("o", graph)))
    assert again.edges["a", "b"] == {"x": 1.0, "y": "1", "z": "true"}
    assert again.edges["b", "c"] == {"x": 1.5, "y": "two", "z": "0.5"}


def test_gexf_is_the_same_on_any_day():
    assert b"lastmodified" not in render_gexf(Overlay("o", nx.path_graph(2)))


def test_gexf_keeps_ids_where_labels_differ():
    text = gexf(
        '<node id="7" label="Ann"/><node id="8" label="8"/>', '<edge source="7" target="8"/>'
    )
    graph = read(parse_gexf, text)
    assert dict(graph.nodes(data=True)) == {"7": {"label": "Ann"}, "8": {}}


def test_graphml_of_networkx_is_read():
    written = io.BytesIO()
    nx.write_graphml(nx.les_miserables_graph(), written)
    graph = read(parse_graphml, written.getvalue())
    assert (len(graph), graph.number_of_edges()) == (77, 254)
    assert graph.edges["Napoleon", "Myriel"] == {"weight": 1}


def test_defaults_apply_where_nothing_else_is_said():
    keys = (
        '<key id="k" for="node" attr.name="site" attr.type="string"><default>here</default></key>'
        '<key id="l" for="edge" attr.name="ms" attr.type="double"><default>2</default></key>'
    )
    body = (
        '<node id="a"/><node id="b"><data key="k">there</data></node><edge source="a" target="b"/>'
    )
    graph = read(parse_graphml, graphml(body, keys))
    assert dict(graph.nodes(data="site")) == {"a": "here", "b": "there"}
    assert graph.edges["a", "b"] == {"ms": 2.0}


def test_an_edge_id_is_no_attribute():
    body = '<node id="a"/><node id="b"/><edge id="e0" source="a" target="b"/>'
    assert read(parse_graphml, graphml(body)).edges["a", "b"] == {}


def test_a_directed_graph_needs_both_directions():
    nodes = '<node id="a"/><node id="b"/>'
    there, back = '<edge source="a" target="b"/>', '<edge source="b" target="a"/>'
    both_ways = graphml(nodes + there + back, edgedefault="directed")
    assert read(parse_graphml, both_ways).number_of_edges() == 1
    one_way = graphml(nodes + there, edgedefault="directed")
    assert "`a` -> `b`" in refused(parse_graphml, one_way).message
    assert "reverse" in refused(parse_gexf, gexf(nodes, there, kind="directed")).message


def test_two_graphs_are_refused():
    one = '<graph edgedefault="undirected"><node id="a"/></graph>'
    other = '<graph edgedefault="undirected"><node id="b"/></graph>'
    assert "2 graphs" in str(refused(parse_graphml, f"<graphml {GRAPHML}>{one}{other}</graphml>"))


@pytest.mark.slow
@pytest.mark.parametrize("encoding", ["utf-8", "utf-16", "latin-1"])
@pytest.mark.parametrize("parse", [parse_graphml, parse_gexf])
def test_entities_are_refused_unexpanded(parse, encoding):
    """A few lines of them would fill the memory."""
    text = f'<?xml version="1.0" encoding="{encoding}"?><!DOCTYPE graphml [<!ENTITY a "ha">'
    for here, before in zip("bcdefghij", "abcdefghi", strict=True):
        text += f'<!ENTITY {here} "{f"&{before};" * 10}">'
    bomb = (text + f"]><graphml {GRAPHML}>&j;</graphml>").encode(encoding)
    error = refused(parse, bomb)
    assert "`<!DOCTYPE graphml`" in error.message


@pytest.mark.parametrize(
    ("text", "got", "place"),
    [
        ("", "no element found", "x.xml: line 1, column 1"),
        ("<a>\n<b></a>", "mismatched tag", "x.xml: line 2, column 6"),
        ("nodes: 3", "syntax error", "x.xml: line 1, column 1"),
    ],
)
@pytest.mark.parametrize("parse", [parse_graphml, parse_gexf])
def test_what_is_no_xml_names_the_place(parse, text, got, place):
    error = refused(parse, text)
    assert "XML" in error.message
    assert got in str(error)
    assert error.at.startswith(place)


@pytest.mark.parametrize(
    ("body", "got"),
    [
        ('<node id="a"/><node id="a"/>', "first at x.xml: node 0"),
        ('<node id="a"/><edge source="a" target="c"/>', "`c`"),
        ("", "no nodes"),
        ('<node id="a"><data key="nokey">1</data></node>', "Bad GraphML data: no key nokey"),
        ("<node/>", "a node id"),
        ("<hyperedge/>", "hyperedges"),
    ],
)
def test_graphml_that_cannot_serve(body, got):
    error = refused(parse_graphml, graphml(body))
    assert got in str(error)
    assert error.at.startswith("x.xml")


def test_a_number_that_is_none_is_refused():
    keys = '<key id="k" for="node" attr.name="n" attr.type="int"/>'
    error = refused(parse_graphml, graphml('<node id="a"><data key="k">x</data></node>', keys))
    assert error.at == "x.xml"
    assert "GraphML" in error.message
    assert "'x'" in error.message


@pytest.mark.parametrize(
    ("nodes", "edges", "attributes", "got"),
    [
        ('<node id="a"/><node id="a"/>', "", "", "`a` appears twice"),
        ('<node id="a"/>', '<edge source="a" target="c"/>', "", "`c`"),
        ("", "", "", "no nodes"),
        ("<node/>", "", "", "None cannot be a node"),
        (
            '<node id="a"><attvalues><attvalue for="9" value="1"/></attvalues></node>',
            "",
            "",
            "No attribute defined for=9",
        ),
    ],
)
def test_gexf_that_cannot_serve(nodes, edges, attributes, got):
    assert got in str(refused(parse_gexf, gexf(nodes, edges, attributes)))


@pytest.mark.parametrize("parse", [parse_graphml, parse_gexf])
def test_other_xml_is_refused(parse):
    error = refused(parse, "<html><body/></html>")
    assert ("GraphML" if parse is parse_graphml else "GEXF") in error.message
    assert error.at == "x.xml"


def test_an_unknown_class_of_attributes_is_refused():
    """In words that depend on the version of NetworkX."""
    document = gexf('<node id="a"/>', "", '<attributes class="other"/>')
    assert "GEXF" in refused(parse_gexf, document).message


ENDS = '<node id="a"/><node id="b"/>'


@pytest.mark.parametrize("head", ["none", "standard"])
def test_yed_has_groups_and_arrows(edges_in, head):
    text = f"""<graphml xmlns:y="http://www.yworks.com/xml/graphml">
      <key id="e" for="edge" yfiles.type="edgegraphics"/><graph edgedefault="directed">
      <node id="box" yfiles.foldertype="folder"><graph>{ENDS}</graph></node>
      <edge source="a" target="b"><data key="e"><y:ArcEdge>
      <y:Arrows source="none" target="{head}"/></y:ArcEdge></data></edge></graph></graphml>"""
    assert edges_in(text, ".graphml") == "a-b"


def test_cytoscape_numbers_each_direction(edges_in):
    edges = "".join(
        f'<edge source="{a}" target="{b}"><data key="SUID">{n}</data></edge>'
        for a, b, n in ("ab1", "ba2", "bc3")
    )
    text = f"""<graphml><key id="SUID" attr.type="long"/>
      <graph edgedefault="directed">{ENDS}<node id="c"/>{edges}</graph></graphml>"""
    assert edges_in(text, ".xml") == "a-b b-c"


@pytest.mark.parametrize("missing", ["NaN", "nan"])
def test_a_missing_number_is_no_attribute(graph_in, missing):
    text = f"""<graphml><key id="km" attr.type="double"/><graph>{ENDS}
      <edge source="a" target="b"><data key="km">{missing}</data></edge></graph></graphml>"""
    assert graph_in(text, ".graphml").edges["a", "b"] == {}


@pytest.mark.parametrize(
    "space", ["www.gephi.org/gexf", "www.gexf.net/1.1draft", "www.gexf.net/1.3", "gexf.net/1.3"]
)
def test_gexf_of_every_gephi(graph_in, space):
    text = f"""<gexf xmlns="http://{space}" xmlns:viz="http://{space}/viz">
      <meta><creator>Gephi</creator></meta><graph defaultedgetype="directed">
      <attributes class="node"><attribute id="n" title="n" type="integer"/>
      <attribute id="x" title="x" type="float"/></attributes>
      <nodes>{ENDS}<node id="c"><attvalues><attvalue for="x" value="NaN"/>
      <attvalue for="n" value="4"/>
      </attvalues></node></nodes><edges><edge source="a" target="b" type="directed"/>
      <edge source="b" target="c"/></edges></graph></gexf>"""
    graph = graph_in(text, ".gexf")
    assert [*graph.edges] == [("a", "b"), ("b", "c")]
    assert graph.nodes["c"] == {"n": 4}

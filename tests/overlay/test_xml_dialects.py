import pytest

ENDS = '<node id="a"/><node id="b"/>'


@pytest.mark.parametrize("head", ["none", "standard"])
def test_yed_has_groups_and_arrows(edges_in, caplog, head):
    text = f"""<graphml xmlns:y="http://www.yworks.com/xml/graphml">
      <key id="e" for="edge" yfiles.type="edgegraphics"/><graph edgedefault="directed">
      <node id="box" yfiles.foldertype="folder"><graph>{ENDS}</graph></node>
      <edge source="a" target="b"><data key="e"><y:ArcEdge>
      <y:Arrows source="none" target="{head}"/></y:ArcEdge></data></edge></graph></graphml>"""
    assert edges_in(text, ".graphml") == "a-b"
    assert ("directions of edges are ignored" in caplog.text) == (head != "none")


def test_cytoscape_numbers_each_direction(edges_in):
    edges = "".join(
        f'<edge source="{a}" target="{b}"><data key="SUID">{n}</data></edge>'
        for a, b, n in ("ab1", "ba2", "bc3")
    )
    text = f"""<graphml><key id="SUID" attr.type="long"/>
      <graph edgedefault="directed">{ENDS}<node id="c"/>{edges}</graph></graphml>"""
    assert edges_in(text, ".xml") == "a-b b-c"


@pytest.mark.parametrize("missing", ["NaN", "nan", "", " NA "])
def test_a_missing_number_is_no_attribute(graph_in, missing):
    text = f"""<graphml><key id="km" attr.type="double"/><graph>{ENDS}
      <edge source="a" target="b"><data key="km">{missing}</data></edge></graph></graphml>"""
    assert graph_in(text, ".graphml").edges["a", "b"] == {}


@pytest.mark.parametrize(
    "space", ["www.gephi.org/gexf", "www.gexf.net/1.1draft", "www.gexf.net/1.3", "gexf.net/1.3"]
)
def test_gexf_of_every_gephi(graph_in, space):
    text = f"""<gexf xmlns="http://{space}" xmlns:viz="http://{space}/viz">
      <meta><creator>Gephi</creator></meta><graph timeformat="datetime">
      <attributes class="node" mode="dynamic"><attribute id="n" type="short"/>
      <attribute id="l" type="listdouble"/><attribute id="x" type="float"/></attributes>
      <nodes>{ENDS}<node id="c"><viz:size value="2"/><attvalues><attvalue for="x" value="NaN"/>
      <attvalue for="n" value="4" start="2020-01-01T00:00"/><attvalue for="l" value="[0.5]"/>
      </attvalues></node></nodes><edges><edge source="a" target="b" type="directed"/>
      <edge source="b" target="c" type="mutual"/></edges></graph></gexf>"""
    graph = graph_in(text, ".gexf")
    assert [*graph.edges] == [("a", "b"), ("b", "c")]
    assert graph.nodes["c"] == {"n": 4, "l": "[0.5]", "viz": {"size": 2}}

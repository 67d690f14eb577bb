"""A saved overlay has the page's view and every node's row."""

from p2pgan.dashboard.map_part import Map, Node
from tests.dashboard.test_parts import drawn


def test_a_zoomed_map_is_cut_as_on_the_page_and_its_data_is_whole():
    nodes = [Node("a", 20, 50, 9, "up", value=3.0), Node("b", 5000, 50, 9, "up", trouble="stuck")]
    edges = [(20, 50, 99, 60, 5000, 50)]
    part = Map(width=400, height=300, nodes=nodes, edges=edges, links=[(0, 1)], by="FID")
    assert round(drawn(part).get_xlim()[1]) == 400
    rows = [(row["state"], row["FID"], row["neighbors"]) for row in part.data()]
    assert rows == [("up", 3.0, "b"), ("stuck", None, "a")]

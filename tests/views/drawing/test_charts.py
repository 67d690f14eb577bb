"""Each description draws what it holds."""

import math

import pytest

from p2pgan.paper import rendered
from p2pgan.views.drawing.charts import Chart, Line, Matrix, NodeLanes, figure_of
from p2pgan.views.drawing.overlay_map import Map, MapNode


def drawn(drawing):
    return figure_of([drawing]).axes[0]


def keys(axes):
    return [text.get_text() for text in axes.get_legend().get_texts()]


def line(*values, name=""):
    return Line(name, [(10 * x, y, y, y) for x, y in enumerate(values, 1)])


def test_a_curve_without_values_does_not_lend_its_name_to_the_next():
    assert keys(drawn(Chart("x", "y", [line(None, name="G"), line(2, name="D")]))) == ["D"]


def test_levels_moments_and_faults_are_in_view_and_named():
    marks = {"levels": {"real": 9}, "moments": {"diverged": 60}, "faults": [(1, 2), (3, 4)]}
    axes = drawn(Chart("iterations", "FID", [line(300, 100)], log=True, **marks))
    assert keys(axes) == ["real", "diverged", "faults"]
    assert (axes.get_yscale(), len(axes.patches)) == ("log", 2)
    assert axes.get_ylim()[0] < 9 < 60 < axes.get_xlim()[1]


def test_another_axis_moves_all_that_lies_along_it():
    chart = Chart("a", "y", [line(5)], moments={"m": 3}, faults=[(1, 2)]).against("b", lambda x: -x)
    assert chart == Chart("b", "y", [Line("", [(-10, 5, 5, 5)])], {}, {"m": -3}, [(-1, -2)])


@pytest.mark.slow
@pytest.mark.parametrize("values", [(), (20,), (20, 21), (1e-3, 1e9), (math.nan,), (0, -1e-9)])
def test_any_curve_can_be_drawn(values):
    assert b"<svg" in rendered(figure_of([Chart("x", "y", [line(*values)], log=True)]), "svg")


def test_senders_are_rows():
    matrix = Matrix("bytes", ["a", "b"], [[None, 7], [0, 0]])
    [cell] = drawn(matrix).patches
    assert cell.get_path().contains_point((1, 0))
    assert {"sender": "a", "receiver": "b", "bytes": 7} in matrix.data()


def test_faults_and_incidents_lie_in_the_lanes_of_their_nodes():
    axes = drawn(
        NodeLanes("s", 9, {"a": [(0, 9)], "b": []}, [("b", "cut", (2, 5))], [("lost", "a", 3)])
    )
    [bar], [sign] = axes.patches, axes.lines
    assert (bar.get_x(), bar.get_width(), bar.get_center()[1]) == (2, 3, 1)
    assert sign.get_xydata().tolist() == [[3, 0]]
    assert sorted(keys(axes)) == ["cut", "lost by a peer"]


def test_a_zoomed_map_is_cut_as_on_the_page_and_its_data_is_whole():
    nodes = [
        MapNode("a", 20.06, 50, 9, "up", value=3),
        MapNode("b", 5000, 50, 9, "up", trouble="stuck"),
    ]
    shown = Map(400, 300, nodes, [(20, 50, 99, 60, 5000, 50)], [(0, 1)], by="FID")
    assert round(drawn(shown).get_xlim()[1]) == 400
    assert [*shown.data()] == [
        {"node": "a", "state": "up", "FID": 3, "x": 20.1, "y": 50, "neighbors": "b"},
        {"node": "b", "state": "stuck", "FID": None, "x": 5000, "y": 50, "neighbors": "a"},
    ]

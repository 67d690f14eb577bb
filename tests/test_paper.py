"""Figures are files that a publisher takes."""

from xml.etree import ElementTree

import matplotlib
import numpy as np
import pytest

from p2pgan import paper


@paper.styled()
def drawn():
    figure = paper.new_figure(1, caption="a <b> \x00")
    figure.add_subplot(xlabel=r"$\nothing$ -->").plot([1, 2])
    return figure


@pytest.mark.slow
def test_files_are_a_column_wide_with_their_fonts_whatever_the_user_has_set(tmp_path):
    with matplotlib.rc_context({"savefig.bbox": "tight", "pdf.fonttype": 3}):
        paper.publish(drawn(), tmp_path / "rate-0.1.png")
        assert matplotlib.rcParams["pdf.fonttype"] == 3
    pdf = (tmp_path / "rate-0.1.pdf").read_bytes()
    assert b"/MediaBox [ 0 0 252 72 ]" in pdf
    assert b"/FontFile2" in pdf
    assert b"/Type3" not in pdf
    svg = ElementTree.parse(tmp_path / "rate-0.1.svg").getroot()
    assert svg.get("width") == "252pt"
    assert not svg.findall(".//{*}image") + svg.findall(".//{*}text")
    assert (tmp_path / "rate-0.1.txt").read_text() == "a <b> \\x00\n"
    assert paper.rendered(drawn(), "pdf") == pdf


def test_every_line_has_a_few_markers_of_its_own():
    assert len({str(paper.marker(series)) for series in range(24)}) == 24
    for points in (1, 9, 1000):
        first, step = paper.marker(23, points)["markevery"]
        assert 1 <= len(range(first, points, step)) <= 8


def test_worse_and_more_are_darker_in_grey():
    for ends in (paper.SCORES, paper.AMOUNTS):
        greys = paper.ramp(ends)(np.linspace(0, 1, 8))[:, :3] @ [0.3, 0.59, 0.11]
        assert (np.diff(greys) < 0).all()


def test_classes_are_stacked_and_hatched():
    axes = paper.new_figure(2).add_subplot()
    paper.class_bars(axes, ["a", "b"], ["x", "y"], np.array([[3, 1], [0, 5]]))
    x, y = axes.collections
    assert [tuple(path.get_extents().intervalx) for path in y.get_paths()] == [(3, 4), (0, 5)]
    assert x.get_hatch() != y.get_hatch()

"""The parts of a saved card draw what their rows say."""

from p2pgan.dashboard.parts import Chart, Matrix, Series, Table
from p2pgan.paper import new_figure


def drawn(part):
    figure = new_figure(part.inches())
    part.draw(figure.subfigures())
    return figure.axes[0]


def test_a_long_table_says_how_many_rows_only_its_data_has():
    table = Table(head=["n"], rows=[[n] for n in range(1000)])
    *_, last, rest = (text.get_text() for text in drawn(table).texts)
    assert (last, rest) == ("58", "and 941 more; the CSV file has all rows")
    assert len(list(table.data())) == 1000


def test_small_print_is_a_column_of_its_own():
    table = Table(head=["FID"], rows=[[5]], notes=[["(4 to 6)"]])
    assert list(table.data()) == [{"FID": 5, "FID note": "(4 to 6)"}]
    assert drawn(table).texts[-1].get_text() == "5 (4 to 6)"


def test_a_curve_without_values_does_not_lend_its_name_to_the_next():
    series = [Series("G", [(1, None, None, None)]), Series("D", [(1, 2, 1, 3)])]
    axes = drawn(Chart(x="iterations", y="Loss", series=series))
    assert [text.get_text() for text in axes.get_legend().get_texts()] == ["D"]


def test_senders_are_rows():
    matrix = Matrix(what="bytes", ids=["a", "b"], values=[[None, 7], [0, 0]])
    [cell] = drawn(matrix).patches
    assert cell.get_path().contains_point((1, 0))
    assert {"sender": "a", "receiver": "b", "bytes": 7} in matrix.data()

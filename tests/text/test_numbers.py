import pytest

from p2pgan.errors import ConfigError
from p2pgan.text.table import Notation


def first(cells, separator=";"):
    return Notation(cells, separator).number(cells[0], "here", ConfigError)


@pytest.mark.parametrize(
    "text", ["2345.5", "2345,5", "2,345.5", "2.345,5", "2\u202f345,5", "2'345.5", "2,3455E+03"]
)
def test_every_notation_gives_the_same(text):
    assert first([text]) == 2345.5


@pytest.mark.parametrize("text", ["", ".", "e5", "1,2,3", "10.0.0.1", "nan", "3 ms"])
def test_what_is_no_number(text):
    assert first([text]) is None


def test_other_cells_tell_the_decimal_mark():
    assert first(["2.500", "0,5"]) == first(["2,500", "0.5"]) == 2500
    assert first(["2,500", "0,5"]) == first(["2.500"], ",") == 2.5


@pytest.mark.parametrize("cells", [["2.500", "7"], ["2,500"], ["2.500", "0.5", "0,5"]])
def test_two_readings_are_both_named(cells):
    with pytest.raises(ConfigError, match=r"2\.5 or 2500"):
        first(cells)

import pytest

from p2pgan.errors import ConfigError
from p2pgan.text.table import table_of


@pytest.mark.parametrize("separator", [",", ", ", ";", "\t", " | ", "  "])
def test_rows_know_their_lines(separator):
    lines = ["% why", '"St. Anne, east"~b~', "~~", "b~c # too"]
    table = table_of([line.replace("~", separator) for line in lines], "x", ConfigError)
    assert table.rows == [(2, ["St. Anne, east", "b"]), (4, ["b", "c"])]


def test_a_quote_does_not_swallow_the_rest():
    with pytest.raises(ConfigError, match="not closed - at x: line 2"):
        table_of(["a,b", 'b,c,"far', "c,d"], "x", ConfigError)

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


@pytest.mark.parametrize("separator", [",", ";", "\t", " "])
@pytest.mark.parametrize("cell", ["c", "no. # 3", 'the "far" # one'])
@pytest.mark.parametrize("comment", ['# the "slow" one', '# 5" disk', "#old", '# "a", "b"'])
def test_a_comment_changes_no_row(separator, cell, comment):
    quoted = '"' + cell.replace('"', '""') + '"'
    lines = [f"a{separator}b", f"b{separator}{quoted} {comment}"]
    assert table_of(lines, "x", ConfigError).rows == [(1, ["a", "b"]), (2, ["b", cell])]


@pytest.mark.parametrize("comment", ["#TODO", "#VPN", "#3"])
def test_among_words_any_hash_begins_a_comment(comment):
    assert table_of([f"a b c {comment}"], "x", ConfigError).rows == [(1, ["a", "b", "c"])]


def test_a_hash_that_may_be_part_of_a_name_is_asked_about():
    with pytest.raises(ConfigError, match="part of a cell - at x: line 2"):
        table_of(["a,b", "Lab,Ward # 1"], "x", ConfigError)


@pytest.mark.parametrize("separator", [",", ";", "\t", ",\t", ";\t"])
@pytest.mark.parametrize("cell", ["Grade # 1", "tumor % area", "a #b", "seen\n# 2 of 3"])
def test_without_remarks_every_cell_stays_whole(separator, cell):
    written = f'"{cell}"' if "\n" in cell else cell
    text = f"# title\nx{separator}y\n{written}{separator}b\n# last"
    table = table_of(text.split("\n"), "x", ConfigError, has_remarks=False)
    assert [row.cells for row in table.rows] == [["x", "y"], [cell, "b"]]

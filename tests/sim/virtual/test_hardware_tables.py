"""CSV files about nodes: every mistake has its place."""

import pytest

from p2pgan.errors import ConfigError
from p2pgan.sim.virtual.hardware import read_table

NODES = ("ann", "bob", "eve")


def table(folder, text):
    path = folder / "table.csv"
    path.write_text(text, encoding="utf-8")
    return read_table(str(path), ("a", "b"), NODES, "virtual.x")


def test_columns_and_lines_come_in_any_order(tmp_path):
    text = '\ufeffb, node ,a\r\n1,bob,2\r\n\r\n3.5,"ann",4\r\n5,eve,-6e1\r\n7,bob,8\r\n'
    rows = table(tmp_path, text)
    assert [(row.node, row.numbers) for row in rows] == [
        ("bob", (2, 1)),
        ("ann", (4, 3.5)),
        ("eve", (-60, 5)),
        ("bob", (8, 7)),
    ]
    assert rows[1].at == f"virtual.x: {tmp_path / 'table.csv'}: line 4"


@pytest.mark.parametrize(
    ("text", "expected", "got", "line"),
    [
        ("", "columns `node`, `a`, `b`", "``", ""),
        ("node,a\n", "columns `node`, `a`, `b`", "`node,a`", ""),
        ("node,a,b,c\n", "columns `node`, `a`, `b`", "`node,a,b,c`", ""),
        ("node,a,b\nann,1\n", "3 columns", "`ann,1`", ": line 2"),
        ("node,a,b\nann,1,2\nbob,1,2,3\n", "3 columns", "`bob,1,2,3`", ": line 3"),
        ("node,a,b\nann,1,two\n", "a number", "`two`", ": line 2"),
        ("node,a,b\nann,1,inf\n", "a number", "`inf`", ": line 2"),
        ("node,a,b\nbab,1,2\n", "a node of the run", "`bab`", ": line 2"),
        ('node,a,b\nann,"1,2\n', "a quote is not closed", "", ": line 2"),
    ],
)
def test_a_wrong_table_is_refused(tmp_path, text, expected, got, line):
    with pytest.raises(ConfigError) as caught:
        table(tmp_path, text)
    assert expected in (caught.value.message or caught.value.expected)
    assert caught.value.got == got
    assert caught.value.at == f"virtual.x: {tmp_path / 'table.csv'}{line}"


def test_a_table_of_a_spreadsheet(tmp_path):
    rows = table(tmp_path, "Speeds;;\nNode;A;B\nann;0,5;1200\n;;\nbob;1;2\neve;3;4\n")
    assert [row.numbers for row in rows] == [(0.5, 1200), (1, 2), (3, 4)]
    with pytest.raises(ConfigError, match=r"did you mean 1\.2 or 1200"):
        table(tmp_path, "Node;A;B\nann;0,5;1.200\n")


def test_the_nearest_node_is_the_hint(tmp_path):
    with pytest.raises(ConfigError, match="did you mean `bob`"):
        table(tmp_path, "node,a,b\nbobb,1,2\n")


def test_many_missing_nodes_are_counted(tmp_path):
    path = tmp_path / "few.csv"
    path.write_text("node,a\n0,1\n")
    with pytest.raises(ConfigError, match="`1`, `2`, `3`, `4`, `5` and 3 more"):
        read_table(str(path), ("a",), [str(node) for node in range(9)], "virtual.x")


def test_a_file_that_cannot_be_read_is_named(tmp_path):
    with pytest.raises(ConfigError, match=r"No such file.* at .*none\.csv"):
        read_table(str(tmp_path / "none.csv"), ("a",), NODES, "virtual.x")
    (tmp_path / "bytes.csv").write_bytes(b"node,a\n\x81,1\n")
    with pytest.raises(ConfigError, match=r"another encoding.* at .*bytes\.csv"):
        read_table(str(tmp_path / "bytes.csv"), ("a",), NODES, "virtual.x")


def test_a_table_that_lacks_nodes_is_refused(tmp_path):
    with pytest.raises(ConfigError, match="`ann`, `eve`") as caught:
        table(tmp_path, "node,a,b\nbob,1,2\n")
    assert caught.value.at == f"virtual.x: {tmp_path / 'table.csv'}"

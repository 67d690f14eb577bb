import csv
import io
import shlex
from datetime import UTC, datetime
from pathlib import Path

import networkx as nx
import pytest

from p2pgan.errors import ConfigError
from p2pgan.overlay.formats import markup
from p2pgan.overlay.graph import Overlay
from p2pgan.overlay.picture import draw
from p2pgan.record.schema import PeerJoined
from p2pgan.record.writer import RecordWriter
from p2pgan.text.escaping import csv_cell, markdown_code, markdown_text, shell_word
from p2pgan.views.exports.tables import write_csv


@pytest.mark.parametrize("name", ["=1+1", "+A1", "-2+3", "@A1", " =A1", "\t=A1", "a\r=A1", "a;=A1"])
@pytest.mark.parametrize("separator", ",;\t")
def test_no_exported_cell_is_a_formula(tmp_path, name, separator):
    log = tmp_path / "events.jsonl"
    with RecordWriter(log, name, name, wall=lambda: datetime.now(UTC), time_s=float) as writer:
        writer.write(PeerJoined(peer=name))
    write_csv(log, tmp_path / "out")
    text = (tmp_path / "out" / "peer_joined.csv").read_text()
    assert text.count("'") == 3
    rows = csv.reader(io.StringIO(text), delimiter=separator)
    assert not any(cell.strip().startswith(tuple("=+-@")) for row in rows for cell in row)


@pytest.mark.parametrize("value", [-1.5, "-1e-05", "ward-3", None])
def test_numbers_and_plain_names_stay(value):
    assert csv_cell(value) == value


def test_markdown():
    assert markdown_text("[a](b) <i> _x_ a_b\n") == r"\[a\](b) \<i\> \_x\_ a_b\\n"
    assert markdown_code("a`b") == "`` a`b ``"


def test_a_printed_argument_is_one_word():
    assert shlex.split(shell_word("Ann's run; 2")) == ["Ann's run; 2"]
    assert shell_word(Path("-x")) == "./-x"


def test_errors_show_control_characters():
    assert "`3\\r\\x1b`" in str(ConfigError(expected="3", got="`3\r\x1b`", at="x"))


@pytest.mark.slow
def test_dollars_in_a_picture_are_no_formula(tmp_path):
    draw(Overlay("$a^^$", nx.Graph([("$_^$", "b")])), tmp_path / "o.svg")
    assert "$_^$" in (tmp_path / "o.svg").read_text()


def test_entities_in_dot_stay_text():
    assert b'"R&D" -- "&amp;lt;"' in markup.render_dot(Overlay("o", nx.Graph([("R&D", "&lt;")])))

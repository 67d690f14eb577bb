"""Text for readers, on the run of `conftest.py`."""

import pytest

from p2pgan.record.schema import Tally, VectorReceived
from p2pgan.record.traffic import Prediction, compared
from p2pgan.views.terminal.tables import (
    COMMUNICATION_TITLES,
    MATRIX_NODES_MAX,
    SHADED_NODES_MAX,
    _shade,
    exchanges_text,
    table,
    traffic_text,
)
from p2pgan.views.vectors.exchanges import tally


def test_columns_are_aligned():
    assert table(["node", "FID"], [["n1", "7"], ["long-name", "19.25"]]).splitlines() == [
        "node         FID",
        "n1             7",
        "long-name  19.25",
    ]


def test_a_cell_cannot_break_its_row():
    assert table(["node"], [["a\nb"]]).splitlines() == ["node", "a\\nb"]


@pytest.mark.parametrize(
    ("what", "row"),
    [("count", "a . 2 ."), ("bytes", "a . 200 B ."), ("staleness", "a - 1 -")],
)
def test_few_nodes_make_a_matrix(run, what, row):
    text = exchanges_text(tally(run), what)
    assert text.splitlines()[0].split() == ["from", "\\", "to", "a", "b", "c"]
    assert text.splitlines()[1].split() == row.split()
    assert text.endswith("dropped 1: link is down\ndiscarded 1: too old")


@pytest.fixture
def star(tmp_path, write):
    """Counts of a log in which `n0` sends a vector to each of so many others, to the last two."""

    def of(others):
        path = tmp_path / "events.jsonl"
        receivers = [*range(1, others + 1), others]
        write(
            path,
            [
                (
                    f"n{receiver}",
                    VectorReceived(peer="n0", round=1, nets=["G"], bytes=10, exchange=f"{index}"),
                )
                for index, receiver in enumerate(receivers)
            ],
        )
        return tally(path)

    return of


def test_more_nodes_have_a_character_for_each_pair(star):
    """Digits where they will do."""
    counted = star(MATRIX_NODES_MAX)
    lines = exchanges_text(counted, "count").splitlines()
    assert lines[2].split() == ["n0", "·" + "1" * (MATRIX_NODES_MAX - 1) + "2"]
    assert set(lines[3].split()[1]) == {"·"}
    assert len(lines) == 2 + 1 + MATRIX_NODES_MAX
    counted = star(4 * MATRIX_NODES_MAX)  # in the same log
    lines = exchanges_text(counted, "bytes").splitlines()
    assert lines[2].split()[1][MATRIX_NODES_MAX - 1 :] == "▓█" + "▒" * 35 + "▓"
    assert lines[-1] == "· none, ░ up to 8 B, ▒ up to 15 B, ▓ up to 22 B, █ up to 30 B"


def test_shades_are_equal_shares():
    assert "".join(_shade(value, 8.0) for value in (-1, 0, 1, 2, 2.1, 4, 6, 6.1, 8)) == "░░░░▒▒▓██"
    assert _shade(0, 0) == "░"


def test_many_nodes_make_a_row_each(star):
    counted = star(SHADED_NODES_MAX)
    lines = exchanges_text(counted, "count").splitlines()
    assert lines[0].split()[:4] == ["node", "sent", "arrived", "dropped"]
    assert lines[1].split()[:3] == ["n0", "0", str(SHADED_NODES_MAX + 1)]
    assert len(lines) == 2 + SHADED_NODES_MAX


def test_edges_have_a_row_each_if_asked_for(run):
    lines = exchanges_text(tally(run), "count", "edge").splitlines()
    assert lines[0].split()[:6] == ["from", "to", "sent", "received", "dropped", "on_way"]
    assert [line.split()[:6] for line in lines[1:5]] == [
        ["a", "b", "2", "2", "0", "0"],
        ["b", "a", "1", "0", "0", "1"],
        ["b", "c", "1", "1", "0", "0"],
        ["c", "a", "1", "0", "1", "0"],
    ]


def test_no_vectors_are_said_in_words(tmp_path):
    path = tmp_path / "events.jsonl"
    path.touch()
    assert exchanges_text(tally(path), "count") == "no vectors on record"


def test_traffic_in_a_table():
    kinds = {
        "feedback": Tally(messages=4, payload_bytes=4000, bytes=4400),
        "move": Tally(messages=1, payload_bytes=9000, bytes=9100),
        "hello": Tally(messages=2, payload_bytes=0, bytes=120),
    }
    predicted = {
        "feedback": Prediction(messages=4, payload_bytes=4000),
        "move": Prediction(messages=2, payload_bytes=18_000, is_most=True),
    }
    table_54 = dict.fromkeys(COMMUNICATION_TITLES) | {
        "worker_sends": 1000,
        "between_workers": 9000,
        "with_coordinator": 50,
        "among_workers": 3,
    }
    text = traffic_text(compared(kinds, predicted), table_54)
    rows = {line.split()[0]: line for line in text.splitlines() if line}
    feedback = ["W→C", "4", "4", "1.0", "kB", "1.0", "kB", "4.0", "kB", "1.0000", "10.00", "%"]
    assert rows["feedback"].split()[1:] == feedback
    assert "≤ 2" in rows["move"]
    assert "0.5000" in rows["move"]
    assert rows["hello"].split()[1:] == ["-", "2", *"------"]
    assert "≤: at most" in text
    assert "headers and the protocol's own messages: 620 B, 4.77 % of the payload" in text
    assert "  worker to coordinator, at a worker that takes part: 1.0 kB, 50 times\n" in text
    assert text.endswith("  worker to worker, at a worker that takes part: 9.0 kB, 3 times")


def test_traffic_of_a_simulation_has_no_headers():
    text = traffic_text(
        compared({"mix": Tally(messages=1, payload_bytes=8)}, {}),
        dict.fromkeys(COMMUNICATION_TITLES),
    )
    assert text.splitlines()[1].split() == [
        "mix",
        "N→N",
        "1",
        "-",
        "8",
        "B",
        "-",
        "8",
        "B",
        "-",
        "-",
    ]
    assert len(text.splitlines()) == 2
    assert traffic_text([], {}) == "no messages on record"


def test_who_was_cut_off_is_named_beneath_the_traffic():
    rows = compared({"mix": Tally(messages=1, payload_bytes=8)}, {})
    nothing = dict.fromkeys(COMMUNICATION_TITLES)
    told = traffic_text(rows, nothing, {"coordinator"}).splitlines()[-1]
    assert told == "counts are incomplete for nodes that were killed and restarted: `coordinator`"
    assert "killed" not in traffic_text(rows, nothing)

import json

import pytest
from typer.testing import CliRunner

from p2pgan.cli.overlay import app
from p2pgan.errors import OverlayError


def run(*words):
    return CliRunner().invoke(app, list(map(str, words)))


def done(*words):
    result = run(*words)
    assert result.exit_code == 0, result.output
    return result.stdout


def refused(*words):
    result = run(*words)
    assert isinstance(result.exception, OverlayError), result.output
    return result.exception


def test_new_writes_a_file_that_says_how_it_was_made(tmp_path):
    out = tmp_path / "o.json"
    said = done("new", "watts-strogatz:4,0.1", "--nodes", "20", "--seed", "7", "--out", out)
    assert said == f"{out}: watts-strogatz-20, 20 nodes, 40 edges\n"
    tables = json.loads(out.read_text())
    assert len(tables["nodes"]) == 20
    assert tables["graph"]["family"] == "watts-strogatz:4,0.1"


def test_new_follows_the_seed():
    one, two, three = (done("new", "random-regular", "--seed", seed) for seed in "112")
    assert one == two != three


def test_new_without_a_file_prints_the_overlay():
    assert len(json.loads(done("new", "ring", "-n", "4"))["edges"]) == 4
    assert done("new", "ring", "-n", "3", "--format", "edges").endswith("0 1\n0 2\n1 2\n")


def test_new_numbers_addresses(tmp_path):
    out = tmp_path / "o.graphml"
    done("new", "ring", "-n", "3", "--out", out, "--address-base", "tcp://127.0.0.1:5550")
    nodes = json.loads(done("show", out, "--json"))["nodes"]
    assert [node["address"] for node in nodes] == [f"tcp://127.0.0.1:555{i}" for i in range(3)]
    error = refused("new", "ring", "--address-base", "127.0.0.1:5550")
    assert (error.got, error.at) == ("`127.0.0.1:5550`", "--address-base")


def test_new_puts_a_coordinator_into_the_middle(tmp_path):
    """The file that daemons of fl-gan and md-gan need: everybody has an address."""
    out = tmp_path / "hub.json"
    done("new", "ring", "-n", "3", "--hub", "--out", out, "--address-base", "tcp://127.0.0.1:5550")
    tables = json.loads(done("show", out, "--json"))
    assert [node["id"] for node in tables["nodes"]] == ["coordinator", "0", "1", "2"]
    assert tables["nodes"][0]["address"] == "tcp://127.0.0.1:5550"
    assert {frozenset((e["source"], e["target"])) for e in tables["edges"]} == {
        frozenset(("coordinator", node)) for node in "012"
    }


@pytest.mark.slow
@pytest.mark.parametrize(
    "words", [("new", "ring", "--out"), ("draw", "ring", "--out"), ("convert", "ring-10")]
)
def test_nothing_is_overwritten_unless_forced(tmp_path, words):
    out = tmp_path / ("o.png" if words[0] == "draw" else "o.json")
    out.write_text("mine")
    error = refused(*words, out)
    assert (error.at, error.hint) == (str(out), "pass `--force` to replace it")
    assert out.read_text() == "mine"
    done(*words, out, "--force")
    assert out.read_bytes() != b"mine"


def test_new_in_pieces_must_be_asked_for():
    words = ("new", "erdos-renyi:0", "-n", "3")
    assert "3 components" in str(refused(*words))
    assert json.loads(done(*words, "--allow-disconnected"))["edges"] == []


def test_list_has_two_names():
    assert done("list") == done("new", "--list") != ""


def test_list_shows_families_and_ready_files():
    text = done("new", "--list")
    for word in ("watts-strogatz:K,P or small-world", "barabasi-albert:M", "two-hosts-2"):
        assert word in text
    tables = json.loads(done("new", "--list", "--json"))
    assert {
        "usage": "ring",
        "aliases": [],
        "description": "Each node has the two neighbors beside it.",
    }
    assert "ring" in [family["usage"] for family in tables["families"]]
    assert tables["files"]["torus-36"].startswith("Six by six")


def test_show_lists_neighbors_and_addresses():
    text = done("show", "two-hosts-2")
    assert text.startswith("two-hosts-2: 2 nodes, 1 edge\nTwo daemons")
    row = next(line.split() for line in text.splitlines() if line.strip().startswith("alice"))
    assert row == ["alice", "1", "bob", "tcp://127.0.0.1:5550"]


def test_show_gives_one_json_document():
    tables = json.loads(done("show", "star", "--nodes", "4", "--json"))
    assert [edge["target"] for edge in tables["edges"]] == ["1", "2", "3"]


def test_show_names_nothing_by_markup(tmp_path):
    path = tmp_path / "o.edges"
    path.write_text("[red]a b\n")
    assert "[red]a" in done("show", path)


def test_stats_are_readable_and_json():
    text = done("stats", "ring", "--nodes", "8")
    rows = dict(line.split() for line in text.splitlines() if len(line.split()) == 2)
    assert rows["degree_mean"] == "2"
    assert rows["connected"] == "yes"
    assert rows["diameter"] == "4"
    measured = json.loads(done("stats", "ring", "--nodes", "8", "--json"))
    assert measured["diameter"] == 4
    assert measured["spectral_gap"] == pytest.approx(0.19526, abs=1e-5)


def test_stats_of_pieces_are_shown(tmp_path):
    """Whoever is told that an overlay is disconnected wants to look at it."""
    path = tmp_path / "o.edges"
    path.write_text("a b\nc d\n")
    measured = json.loads(done("stats", path, "--json"))
    assert (measured["components"], measured["diameter"]) == (2, None)
    assert "diameter" in done("stats", path)


@pytest.mark.slow
def test_draw_writes_a_picture(tmp_path):
    out = tmp_path / "torus.png"
    told = json.loads(done("draw", "torus-36", "--out", out, "--json"))
    assert told == {"path": str(out), "name": "torus-36", "nodes": 36, "edges": 72}
    assert out.read_bytes().startswith(b"\x89PNG")


def test_convert_takes_a_format(tmp_path):
    done("convert", "ring-10", tmp_path / "ring", "--format", "dot")
    assert (tmp_path / "ring").read_text().startswith('graph "ring-10"')


def test_no_command_shows_the_help():
    assert "convert" in run().output


@pytest.mark.slow
def test_a_bound_is_said_to_be_one(monkeypatch):
    monkeypatch.setattr("p2pgan.overlay.analysis.DIAMETER_COST_MAX", 0)
    assert "at least 10" in done("stats", "torus:10,10")
    assert json.loads(done("stats", "torus:10,10", "--json"))["bounds"] == {"diameter": "at least"}


def test_a_schedule_says_which_figures_are_its_own():
    assert "all its edges" in done("stats", "base:1")
    assert json.loads(done("stats", "base:1", "--json"))["is_schedule"]


def test_a_hub_does_not_widen_a_long_table():
    lines = done("show", "star", "--nodes", "1100").splitlines()
    assert lines[-1].split() == ["1099", "1", "0", "-"]
    assert len(lines[-1]) < 150


def test_several_overlays_stand_side_by_side():
    specs = ("complete", "star", "matchings:3")
    alone = [json.loads(done("stats", spec, "-n", "8", "--json")) for spec in specs]
    assert json.loads(done("stats", *specs, "-n", "8", "--json")) == alone
    assert (alone[0]["messages_per_round"], alone[0]["busiest_transfers"]) == (7, 2)
    assert alone[1]["split_by_nodes"] == [["0"]]
    assert "exchange pairs pairs schedule" in " ".join(done("stats", *specs).split())


def test_a_family_is_compared_at_the_size_of_a_file(tmp_path):
    file = str(tmp_path / "mine.json")
    done("new", "star", "--nodes", "5", "--out", file)
    assert [one["nodes"] for one in json.loads(done("stats", "ring", file, "--json"))] == [5, 5]


@pytest.mark.parametrize(
    ("name", "value"), [("bandwidth_mbps", "fast"), ("latency_s", -1), ("loss", "1,000")]
)
def test_stats_warn_once_of_an_invalid_property(name, value, tmp_path, monkeypatch):
    notes = []
    monkeypatch.setattr("p2pgan.overlay.properties.note", lambda text, at: notes.append(text + at))
    edges = [{"source": "a", "target": end, name: value} for end in "bc"]
    path = tmp_path / "odd.json"
    path.write_text(json.dumps({"nodes": [{"id": node} for node in "abc"], "edges": edges}))
    assert json.loads(done("stats", path, "--json"))["edges"] == 2
    (said,) = notes
    assert f"`{name}`" in said
    assert "edge `a` - `b`" in said


@pytest.mark.parametrize("width", [10, 40, 60])
def test_a_narrow_terminal_breaks_no_number_and_no_name(width, monkeypatch):
    def words(columns):
        monkeypatch.setenv("COLUMNS", str(columns))
        return sorted(done("stats", "ring", "complete", "two-clusters-10").replace("─", "").split())

    assert words(width) == words(200)

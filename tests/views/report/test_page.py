"""The page: whole by itself, and dead whatever a log says."""

import base64
import hashlib
from datetime import UTC, datetime
from html.parser import HTMLParser

import pytest
from msgspec.structs import replace

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import config_from, to_tables
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import (
    NodeStarted,
    NodeStopped,
    PeerLost,
    Recognition,
    RunStarted,
    SamplesSaved,
    Scores,
    Tally,
    VectorDropped,
    VectorReceived,
    VectorSent,
)
from p2pgan.views.report.page import marked, report, settings, tiles
from p2pgan.views.summary import summarise

NOW = datetime(2031, 5, 6, 8, tzinfo=UTC)


class Page(HTMLParser):
    """Elements and attributes of a page, and its text."""

    def __init__(self, html):
        super().__init__()
        self.tags = set()
        self.attributes = []
        self.text = ""
        self.feed(html)

    def handle_starttag(self, tag, attributes):
        self.tags.add(tag)
        self.attributes += attributes

    def handle_data(self, data):
        self.text += data


@pytest.mark.slow
def test_it_says_what_the_run_came_to(run):
    text = Page(report(run, NOW, {"too old": "by its age"})).text
    for told in ("trial", "gossip", "too old", "by its age", "diverged"):
        assert told in text, told
    assert "p2pgan simulate --config run/run.toml" in text


@pytest.mark.slow
def test_a_single_log_will_do(run):
    page = Page(report(run.events, NOW, {}))
    assert "trial" in page.text
    assert "Reproduce this run" in page.text
    assert "p2pgan simulate" not in page.text


@pytest.mark.slow
def test_an_empty_log_has_a_page(tmp_path):
    (tmp_path / "events.jsonl").write_text("")
    assert "No records" in report(tmp_path / "events.jsonl", NOW, {})


@pytest.mark.slow
def test_it_marks_forgotten_classes(tmp_path, write):
    body = Recognition(iterations=9, samples=9, classes=[0.5, 0.24, None])
    write(tmp_path / "events.jsonl", [("0", body)])
    html = report(tmp_path / "events.jsonl", NOW, {})
    row = '<td>0.50</td><td class="forgotten">0.24</td><td>–</td>'
    assert row in html


@pytest.mark.slow
def test_it_loads_nothing(run):
    page = Page(report(run, NOW, {}))
    assert page.tags.isdisjoint({"script", "link", "iframe", "object", "embed", "form", "base"})
    links = [value for name, value in page.attributes if name in ("src", "href", "xlink:href")]
    assert all(str(link).startswith("data:image/") for link in links)


@pytest.mark.slow
def test_its_policy_allows_its_own_style_alone(run):
    html = report(run, NOW, {})
    style = html.split("<style>")[1].split("</style>")[0]
    digest = base64.b64encode(hashlib.sha256(style.encode()).digest()).decode()
    policies = [str(v) for name, v in Page(html).attributes if name == "content"]
    wanted = f"default-src 'none'; style-src 'sha256-{digest}'; img-src data:; "
    assert [policy for policy in policies if policy.startswith(wanted)]
    assert "url(" not in style
    assert "@import" not in style
    assert not [name for name, _ in Page(html).attributes if name == "style"]


HOSTILE = [
    "<img src=x onerror=alert(1)>",
    '"><script>alert(1)</script>',
    "</title></style></svg><script>alert(1)</script>",
    "' onload='alert(1)",
    "{{ 7 * 7 }}",
    "`<b>`x",
    "\x1b[31m\x00\u202e",
]


@pytest.mark.slow
def test_what_a_log_says_stays_text(tmp_path, write):
    harmless = Page(_page_of([f"harmless text {n}" for n in range(7)], tmp_path / "a", write))
    found = Page(_page_of(HOSTILE, tmp_path / "b", write))
    assert found.tags <= harmless.tags | {"code"}
    assert {name for name, _ in found.attributes} <= {name for name, _ in harmless.attributes}
    assert all(evil in found.text for evil in HOSTILE[:5])
    assert "\x1b" not in found.text


def _page_of(texts, folder, write):
    """The page of a run in which each text is everything that can be text."""
    run = RunDirectory.create(folder, name="")
    run.run_toml.write_text("")
    lines = []
    for text in texts:
        said = dict.fromkeys(["algorithm", text], text)
        sent = VectorSent(peer=text, round=1, nets=["G"], exchange=text, bytes=1)
        given_up = VectorDropped(peer=text, round=1, nets=["G"], exchange=text, reason=text)
        lines += [
            ("", RunStarted(config=said, versions=said, commit=text)),
            (text, NodeStarted()),
            ("a", sent),
            ("a", given_up),
            (text, VectorReceived(peer="a", round=1, nets=["G"], exchange=f"{text}2", bytes=1)),
            ("a", PeerLost(peer=text, reason=text)),
            (text, Scores(round=1, iterations=1, samples=1)),
            ("a", SamplesSaved(path=text, iterations=1, count=1, columns=1)),
            (text, NodeStopped(reason=text, iterations=1, rounds=1)),
        ]
    write(run.events, lines)
    return report(run, NOW, {})


@pytest.mark.parametrize(
    ("ends", "title"),
    [((), "Still running"), (("finished",) * 2, "Finished"), (("interrupted",) * 2, "Interrupted")],
)
def test_it_says_how_the_run_stands(ends, title, tmp_path, write):
    stops = [NodeStopped(reason=end, iterations=0, rounds=0) for end in ends]
    write(tmp_path / "log", [*((n, NodeStarted()) for n in "ab"), *zip("ab", stops, strict=False)])
    assert f'">{title}</p>' in report(tmp_path / "log", NOW, {})


@pytest.mark.slow
@pytest.mark.parametrize("code", ["young", "nears_images"])
def test_samples_near_real_images_are_not_shown(code, run):
    run.pictures.mkdir()
    (run.pictures / "samples.png").write_bytes(b"\x89PNG\r\n\x1a\n" + bytes(40))
    outcome = {"state": "finished", "status": 0, "iterations": 40, "problems": [{"code": code}]}
    run.write_summary({"outcome": outcome | {"confirmed": [], "sites": [], "missing": []}})
    assert ("data:image/png" in report(run, NOW, {})) == (code == "young")


def test_backticks_make_code():
    assert marked("a `<b>` c") == "a <code>&lt;b&gt;</code> c"


def test_what_somebody_chose_is_marked():
    tables = {**to_tables(config_from({"seed": 7, "train": {"loss": "hinge"}}, at="")), "run": {}}
    chosen = {row.key: (row.value, row.default) for row in settings(tables) if row.is_chosen}
    assert chosen == {"seed": ("7", "0"), "train.loss": ("hinge", "nonsaturating")}


def test_the_default_has_no_marks():
    assert not [row for row in settings(to_tables(RunConfig())) if row.is_chosen]
    assert not [row for row in settings({}) if row.is_chosen]


def test_a_key_of_another_version_is_shown():
    last = settings({"novelty": [1, True]})[-1]
    assert (last.key, last.value, last.default, last.is_chosen) == (
        "novelty",
        "1, true",
        None,
        True,
    )


def _tiles(run, result):
    summary = summarise(run)
    return {tile.name: tile for tile in tiles(summary, result)}


def test_each_figure_says_what_it_rests_on(run):
    found = _tiles(run, {"real": {"ms": 9.5, "samples": 50}})
    assert (found["FID"].value, found["FID"].deviation) == ("–", "")  # one node has diverged
    assert "real images: 9.50" in found["MS"].notes
    assert found["Consensus distance"].value == "2.00"
    assert found["Traffic"].value == "440 B"


@pytest.mark.parametrize("result", [{}, {"real": 7, "consensus": [1]}, {"real": {"fid": "<b>"}}])
def test_a_result_that_is_none_changes_nothing(run, result):
    assert _tiles(run, result) == _tiles(run, {})


def test_the_fid_against_all_test_images_has_a_tile(run, write):
    run.events.unlink()
    shared = {"fid_all": 12.0, "nodes_all": 2, "images_all": 40}
    write(
        run.events, [("a", Scores(round=1, iterations=20, fid=9.0, ms=2.0, samples=50, **shared))]
    )
    assert _tiles(run, {})["FID (all)"].value == "12.0"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fids", "told"),
    [
        ([300, 100, 30], ["It is learning. FID 300"]),
        ([687, 599, 545, 562, 580, 590, 595], ["Stalled, far from real images."]),
        ([300, None], ["It has diverged.", "all 2 nodes have diverged"]),
    ],
)
def test_it_says_whether_the_run_learned(fids, told, tmp_path, write):
    lines = [("", RunStarted(config={}, versions={}, real_fid=9.4))]
    for i, fid in enumerate(fids, 1):
        lines += [(n, Scores(round=i, iterations=10 * i, fid=fid, samples=5)) for n in "ab"]
    write(tmp_path / "log", lines)
    text = Page(report(tmp_path / "log", NOW, {})).text
    assert [one for one in told if one not in text] == []


def test_the_tiles_of_distance_and_traffic_keep_their_figures_apart(run):
    batches = {"batches": Tally(messages=1, payload_bytes=700)}
    summary = replace(summarise(run), payload_bytes=1140, unrecorded=batches)
    shown = {tile.name: (tile.value, tile.notes[-1]) for tile in tiles(summary, {})}
    assert shown["Consensus distance"] == ("2.00", "discriminators: 4.00")
    assert shown["Traffic"] == ("1.1 kB", "batches: 700 B")

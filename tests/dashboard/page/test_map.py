"""The dashboard's map in a browser: a small part of `tools.check_map`."""

import re

import pytest
from playwright.sync_api import expect

from p2pgan.record.schema import Account, VectorSent
from tests.dashboard.page.conftest import PHONE
from tools.check_map import faults, visit, write_run
from tools.page_server import dashboard

pytestmark = pytest.mark.slow

NODES = "() => document.querySelector('#map').saved().nodes.map((node) => ({...node, image: null}))"


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    folder = tmp_path_factory.mktemp("maps")
    runs = [write_run(folder, "coordinator", 10), write_run(folder, "watts-strogatz", 50)]
    with dashboard(folder) as url:
        yield url, *runs


@pytest.fixture
def page(show):
    return show("about:blank", is_ready=False)


def test_nothing_overlaps_and_no_edge_is_hidden(page, served):
    url, *runs = served
    for run, nodes, edges in zip(runs, (11, 50), (10, 100), strict=True):
        visit(page, url, run)
        clear = {"overlaps": 0, "hidden": 0, "crossed": 0, "drawn": edges}
        assert faults(page, 390).items() >= clear.items()
        assert faults(page, 1440) == clear | {"named": nodes}


def test_colors_symbols_and_samples_of_many_nodes(page, served):
    """The node with the highest FID has the lowest MS here, and the worst color by both."""
    url, _, run = served
    visit(page, url, run)
    nodes = page.evaluate(NODES)
    assert len(nodes[-1]["corners"]) == 12, "a dead node is a cross"
    worst = max(nodes, key=lambda node: node["value"] or 0)
    page.get_by_test_id("color").select_option("ms")
    by_ms = page.evaluate(NODES)[worst["index"]]
    assert by_ms["value"] != worst["value"]
    assert by_ms["share"] == max(node["share"] or 0 for node in page.evaluate(NODES)) > 0.5
    page.locator("#map").hover(position={"x": by_ms["x"], "y": by_ms["y"]})
    expect(page.locator(".tip b")).to_have_text(f"Node {worst['id']}")
    expect(page.locator(".tip span")).to_have_text("finished")
    expect(page.locator(".tip img")).to_be_visible()


def test_a_tapped_link_tells_what_has_crossed_it_by_the_moment_shown(site, show, folder):
    run = folder.add("demo")
    run.write("a", VectorSent(peer="b", round=2, nets=["G"], bytes=9, exchange="a.1.1"), 21)
    folder.add("other")
    page = show(f"{site}#demo", viewport=PHONE, has_touch=True, is_mobile=True)
    curve = page.locator("#map").evaluate("(map) => map.saved().edges[0]")
    x, y = ((start + 2 * bend + end) / 4 for start, bend, end in (curve[::2], curve[1::2]))
    page.locator("#map").tap(position={"x": x, "y": y})
    details = page.locator("#map output.link")
    expect(details).to_contain_text("a → b: 1 vector")
    page.evaluate("location.hash = '#demo?at=5'")
    expect(details).to_contain_text("a → b: nothing")
    page.evaluate("location.hash = '#other'")
    expect(details).to_be_hidden()


def test_a_site_without_a_log_has_its_name_in_the_table(site, show, folder):
    run = folder.add("demo")
    run.write("a", VectorSent(peer="far", round=2, nets=["G"], bytes=9, exchange="a.1.1"), 21)
    row = show(f"{site}#demo").get_by_role("row").filter(has_text="far")
    expect(row.get_by_role("cell").last).to_have_text("–")
    expect(row.get_by_role("button")).to_have_text("far")


def test_a_site_without_a_log_has_the_figures_of_its_account(site, show, folder):
    told = {"valid_s": 9, "round": 2, "iterations": 20, "states": [], "other_bytes": 0, "lost": []}
    folder.add("demo").write("a", Account(site="far", links={"b": (1, 9, 7, 63)}, **told), 21)
    page = show(f"{site}#demo")
    row = page.get_by_role("row").filter(has_text="far").first
    expect(row.get_by_role("cell").last).to_have_text("7")
    expect(page.locator("#totals")).to_contain_text("In the logs here")


def test_a_comparison_shows_its_traffic_and_time_on_a_phone(site, show, folder):
    folder.plan("grid", 1)
    folder.add("grid/runs/s0")
    shown = show(site, is_ready=False, viewport=PHONE).get_by_test_id("comparison")
    for title in ("sent|traffic", "time"):
        expect(
            shown.get_by_role("columnheader", name=re.compile(title, re.IGNORECASE))
        ).to_be_visible()

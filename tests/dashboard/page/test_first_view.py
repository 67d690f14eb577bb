"""Strip, film, class mix and axes on the real server, while a log grows."""

import re
from datetime import UTC, datetime

import numpy as np
import pytest
from playwright.sync_api import expect

from p2pgan.data.sheets import png_sheet
from p2pgan.record import schema
from p2pgan.record.schema import FaultInjected
from p2pgan.views.report.page import report
from tests.dashboard.conftest import Run, stop, train
from tests.dashboard.page.conftest import scrolled_to
from tools.page_server import dashboard

pytestmark = pytest.mark.slow


def test_the_first_view_follows_a_run(show, run):
    (run.directory.path / "s.png").write_bytes(png_sheet(np.zeros((8, 1, 8, 8), "f4"), 8))
    shards = {"a": schema.Shard(images=9, classes=[7, 2]), "b": schema.Shard(is_private=True)}
    told = {"shards": shards, "class_names": ["<b>cat", "dog"], "real_fid": 9.0}
    run.write("", schema.RunStarted(config={"iterations": 100}, versions={}, **told), 0)

    def play(round_, fid):
        for node, factor in ("a", 1), ("b", 3):
            train(run, node, round_, round_, factor * fid)
            saved = schema.SamplesSaved(path="s.png", iterations=10 * round_, count=8, columns=8)
            run.write(node, saved, round_)

    for node in "ab":
        run.write(node, schema.NodeStarted(), 0)
    play(1, 200)
    with dashboard(run.directory.path) as url:
        page = show(url)
        strip, curves = page.get_by_test_id("strip"), page.get_by_test_id("curves")
        expect(strip).to_contain_text("Too early to say")
        play(2, 50)
        expect(strip).to_contain_text(
            "It is learningFID 400 → 100 on 5 samples · real images score 9"
        )
        expect(page.get_by_test_id("film").locator(".frames figcaption")).to_have_text(["10", "20"])

        chart = curves.locator(".chart").first
        last_x = "(chart) => Math.round(chart.saved().series[0].points.at(-1)[0])"
        expect(chart).to_contain_text("100 (50 to 150)")
        assert chart.evaluate(last_x) == 20
        curves.get_by_test_id("axis").select_option("time")
        assert chart.evaluate(last_x) == 2

        strip.get_by_role("button", name="Node b").first.click()
        expect(page.get_by_test_id("held")).to_contain_text("keeps its classes private")
        scrolled_to(page, "mix").get_by_role("button", name="Node a").click()
        expect(page.get_by_test_id("held")).to_contain_text("<b>cat7dog2")
        stop(run, "a", 3)
        expect(strip).to_contain_text("Node b died")


def test_named_sites_go_by_their_names(show, tmp_path, say):
    run = Run(tmp_path / "named", say)
    run.directory.overlay_json.unlink()
    run.directory.events.unlink()
    shards = {node: schema.Shard(images=9, classes=[7, 2]) for node in "01"}
    config = {"algorithm": "gossip", "dataset": "sites:/data/north|/data/<b>|"}
    config["score"] = {"all_sites": True}
    run.write("", schema.RunStarted(config=config, versions={}, shards=shards), 0)
    for node, fid in ("0", 50), ("1", 150):
        run.write(node, schema.NodeStarted(), 0)
        train(run, node, 1, 1, fid)
    stop(run, "01", 2)
    with dashboard(run.directory.path) as url:
        page = show(url)
        expect(page.get_by_test_id("strip")).to_contain_text("best: north")
        labels = "document.querySelector('#map').saved().nodes.map((one) => one.label?.text)"
        page.wait_for_function(f"() => /^north.*,<b>/.test({labels})")
        buttons = scrolled_to(page, "mix").locator(".to-node")
        expect(buttons).to_have_text(["north", "<b>"])
        buttons.last.click()
        expect(page.locator("#node-name")).to_have_text("<b>")
        expect(page.locator("#news .who").first).to_have_text(re.compile("north|<b>"))
        expect(scrolled_to(page, "matrix").locator("thead th")).to_have_text(["north", "<b>"])
        assert page.request.get(
            f"{url.split('?')[0]}api/runs/{run.directory.path.name}/nodes/north"
        ).ok


def test_a_plateau_far_from_real_images_is_amber(show, run):
    for round_, fid in enumerate([687, 599, 545, 562, 580, 590, 595], 1):
        train(run, "a", round_, round_, fid)
    run.directory.write_summary({"real": {"fid": 94}})
    with dashboard(run.directory.path) as url:
        cell = show(url).get_by_test_id("strip").locator("[data-tone=warn]").first
        expect(cell).to_contain_text("Far from real images")


def test_each_divergence_has_its_line_its_time_and_its_mark(show, run):
    for node, round_, at_s in ("a", 1, 1), ("b", 1, 1), ("c", 1, 5), ("a", 2, 6):
        train(run, node, round_, at_s, None)
    run.finish()
    with dashboard(run.directory.path) as url:
        page = show(url)
        lines = ["Warning: Node c diverged", "Warning: Nodes a, b diverged"]
        expect(page.locator("#news .warning .text")).to_have_text(lines)
        expect(page.locator("#marks i")).to_have_count(3)


def test_the_strip_counts_the_coordinator_as_the_map_does(show, folder, site):
    folder.add("one", algorithm="md-gan").write("coordinator", schema.NodeStarted(), 20)
    strip = show(f"{site}#one").get_by_test_id("strip")
    expect(strip).to_contain_text("of 2 nodes and the coordinator")


def test_escape_while_a_run_is_read_keeps_the_moment_asked_for(folder, site, show):
    """The page may still be loading files at the end, so the server has to outlive it."""
    folder.add("one")
    page = show(f"{site}#one/a")
    page.route("**/state*", lambda _: None)
    with page.expect_request("**/state*"):
        page.evaluate("location.hash = '#one/a?at=12'")
    page.keyboard.press("Escape")
    assert page.evaluate("location.hash") == "#one?at=12"


@pytest.mark.parametrize("place", ["", "#?runs"])
def test_the_list_says_that_it_is_being_read(show, folder, site, place):
    folder.add("one")
    folder.add("two")
    page = show("about:blank", is_ready=False)
    page.route("**/api/overview*", lambda _: None)
    page.goto(site + place)
    note = page.get_by_text("Reading the runs…").locator("visible=true")
    expect(note).to_have_count(1)
    page.unroute_all()
    expect(page.get_by_test_id("list").locator("tbody tr")).to_have_count(2)
    expect(note).to_have_count(0)


def test_simulated_faults_are_listed_and_named_while_they_hold(site, show, folder):
    run = folder.add("demo", is_over=False)
    for turn, at_s in (("begins", 21), ("ends", 23)):
        run.write("a", FaultInjected(fault="cut", peer="b", detail=turn), at_s)
    page, fault = show(f"{site}#demo?at=22"), "link between nodes a and b cut"
    expect(page.get_by_test_id("faults")).to_contain_text(f"{fault} from 21.0 s to 23.0 s")
    expect(page.get_by_test_id("strip")).to_contain_text(f"Simulated at this moment: the {fault}")


def test_a_report_opens_as_a_file_and_the_keyboard_switches_its_axes(show, folder, tmp_path):
    file = tmp_path / "report.html"
    file.write_text(report(folder.add("demo").directory, datetime.now(UTC), {}), encoding="utf-8")
    page = show("about:blank", is_ready=False)
    page.goto(file.as_uri())
    chart = page.get_by_role("img", name="FID, in the end 50.0")
    assert chart.evaluate("(image) => image.naturalWidth")
    before = chart.get_attribute("src")
    page.get_by_role("radio", name="iterations").press("ArrowRight")
    expect(chart).not_to_have_attribute("src", before)

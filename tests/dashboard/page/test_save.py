"""Cards are saved as they are shown, by keyboard."""

import csv

import numpy as np
import pytest
from playwright.sync_api import expect

from p2pgan.data.sheets import png_sheet
from p2pgan.record.schema import NodeStopped, SamplesSaved
from tests.dashboard.page.conftest import scrolled_to

pytestmark = pytest.mark.slow


def saved(page, form):
    with page.expect_download() as download:
        page.locator("#save-menu").get_by_role("button", name=form).press("Enter")
    page.keyboard.press("Escape")
    return download.value.path().read_text()


def test_cards_are_saved_with_the_moment_and_the_choices_shown(show, folder, site):
    run = folder.add("one")
    for node in "ab":
        run.write(node, NodeStopped(reason="finished", iterations=20, rounds=2), 20)
    page = show(f"{site}#one")
    expect(page.locator("main .card:not(:has(button.save))")).to_have_count(0)

    button = page.locator(".overlay button.save:visible")
    button.press("Enter")
    page.keyboard.press("Tab")
    expect(page.get_by_role("button", name="SVG")).to_be_focused()
    assert "<!-- finished -->" in saved(page, "SVG")  # the key
    expect(button).to_be_focused()

    page.get_by_test_id("search").fill("b")
    page.locator("#nodes button.save").press("Enter")
    assert [line.split(",")[0] for line in saved(page, "CSV").splitlines()] == ["Node", "b"]

    scrolled_to(page, "matrix")  # it is read only in view
    page.wait_for_function("() => document.querySelector('#matrix .cells').saved().ids.length")
    page.locator("#matrix button.save").press("Enter")
    assert "a,b,0" in saved(page, "CSV")

    slider, card = page.get_by_test_id("at"), page.locator(".card.curves:visible")
    slider.fill(str(int(0.75 * float(slider.get_attribute("max")))))
    expect(card.locator(".value").first).to_contain_text("300")
    card.get_by_test_id("axis").select_option("time")
    card.locator("button.save").press("Enter")
    page.get_by_label("What to save").select_option("FID")
    rows = csv.DictReader(saved(page, "CSV").splitlines())
    points = {(row["curve"], round(float(row["time, s"])), row["mean"]) for row in rows}
    assert points == {("FID", 10, "300")}

    page.route("**/api/figure", lambda route: route.abort())
    button.press("Enter")
    page.get_by_role("button", name="PDF").press("Enter")
    expect(page.locator("#save-menu")).to_contain_text("Not saved: the server does not answer")


def test_the_film_is_saved_with_iteration_node_and_fid(show, folder, site):
    run = folder.add("one")
    (run.directory.path / "s.png").write_bytes(png_sheet(np.zeros((8, 1, 8, 8), "f4"), 8))
    for iterations in 10, 15, 20:
        run.write("a", SamplesSaved(path="s.png", iterations=iterations, count=8, columns=8), 20)
    page = show(f"{site}#one/a")
    expect(page.get_by_test_id("film").locator(".frames img")).to_have_count(3)
    page.get_by_test_id("film").locator("button.save").press("Enter")
    rows = ["iteration,node,FID", "10,a,300.0", "15,a,", "20,a,50.0"]
    assert saved(page, "CSV").splitlines() == rows

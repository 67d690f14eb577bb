"""Cards are saved as they are shown, by keyboard."""

import csv

from playwright.sync_api import expect


def saved(page, form):
    with page.expect_download() as download:
        page.locator("#save-menu").get_by_role("button", name=form).press("Enter")
    page.keyboard.press("Escape")
    return download.value.path().read_text()


def test_cards_are_saved_with_the_moment_and_the_choices_shown(show, folder, site):
    folder.add("one")
    page = show(f"{site}#one")
    expect(page.locator("main .card:not(:has(button.save))")).to_have_count(0)

    button = page.locator(".overlay button.save:visible")
    button.press("Enter")
    page.keyboard.press("Tab")
    expect(page.get_by_role("button", name="SVG")).to_be_focused()
    assert "<!-- up -->" in saved(page, "SVG")  # the key
    expect(button).to_be_focused()

    page.get_by_test_id("search").fill("b")
    page.locator("#nodes button.save").press("Enter")
    assert [line.split(",")[0] for line in saved(page, "CSV").splitlines()] == ["Node", "b"]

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

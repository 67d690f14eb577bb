"""Several runs, and the way between them: links, back and forward, Escape."""

import shutil

import pytest
from playwright.sync_api import expect

from p2pgan.record.schema import Scores

pytestmark = pytest.mark.slow


def test_back_and_forward_go_through_runs_nodes_and_moments(site, show, folder):
    folder.add("other")
    folder.add("50% #1?")
    page = show(site, is_ready=False)
    clock, node = page.get_by_test_id("clock"), page.get_by_test_id("node")
    page.get_by_role("link", name="50% #1?").click()
    page.get_by_test_id("nodes").get_by_role("button", name="b", exact=True).click()
    page.get_by_test_id("at").press("Home")
    expect(clock).to_have_text("0.0 s of 20.0 s")
    expect(page).to_have_url(f"{site}#50%25%20%231%3F/b?at=0")
    page.keyboard.press("Escape")
    expect(node).to_be_hidden()
    page.go_back()
    expect(node).to_be_visible()
    page.go_back()
    expect(clock).to_have_text("20.0 s of 20.0 s · round 2")
    page.go_back()
    expect(node).to_be_hidden()
    page.go_back()
    expect(page.get_by_test_id("list")).to_be_visible()
    for _ in range(3):
        page.go_forward()
    expect(clock).to_have_text("0.0 s of 20.0 s")
    expect(page).to_have_title("50% #1? · node b · p2pgan")


@pytest.mark.parametrize("control", ["#play", "#nodes tbody button"])
def test_a_place_that_is_still_to_be_shown_is_not_overwritten(site, show, folder, control):
    folder.add("demo")
    page = show(f"{site}#demo?at=5")
    expect(page.locator(control).first).to_be_visible()
    # Within one script, the page acts after the URL has changed and before it hears of that.
    fragment = page.evaluate(
        """(control) => {
            location.hash = "#demo?at=12";
            document.querySelector(control).click();
            return location.hash;
        }""",
        control,
    )
    assert fragment == "#demo?at=12"
    expect(page.get_by_test_id("clock")).to_have_text("12.0 s of 20.0 s · round 1")


MOVE_SLIDER = """(slider) => {
    slider.value = 5;
    slider.dispatchEvent(new Event("change"));
}"""

HOLD_FIRST_STATE = """() => {
    const usual = fetch;
    window.fetch = async (path, options) => {
        if (!path.includes("/state")) return usual(path, options);
        window.fetch = usual;
        const state = await (await usual(path, options)).json();
        await new Promise((resolve) => (window.release = resolve));
        return { ok: true, json: async () => state };
    };
}"""


@pytest.mark.parametrize(
    ("first", "then", "fragment", "shown"),
    [("slider", "back", "#demo", "20.0 s"), ("play", "slider", "#demo?at=5", "5.0 s")],
)
def test_a_late_answer_does_not_undo_a_newer_command(
    site, show, folder, first, then, fragment, shown
):
    folder.add("demo")
    page = show(f"{site}#demo")
    commands = {
        "slider": lambda: page.get_by_test_id("at").evaluate(MOVE_SLIDER),
        "play": page.locator("#play").click,
        "back": page.go_back,
    }
    page.evaluate(HOLD_FIRST_STATE)
    commands[first]()
    page.wait_for_function("() => window.release")
    with page.expect_response("**/state*"):
        commands[then]()
    expect(page.get_by_test_id("clock")).to_contain_text(f"{shown} of 20.0 s")
    page.evaluate("async () => { release(); await new Promise(requestAnimationFrame); }")
    assert page.evaluate("[location.hash, __p2pgan.mode]") == [fragment, "paused"]
    assert page.get_by_test_id("clock").text_content().startswith(f"{shown} of 20.0 s")


def test_runs_appear_and_two_stand_side_by_side(site, show, folder):
    page = show(site, is_ready=False)
    expect(page.get_by_text("There is no run to show")).to_be_visible()
    folder.add("old", 40.0, seed=1)
    new = folder.add("<b>new", 70.0, is_over=False, seed=2)
    names = page.locator("#list tbody a")
    expect(names).to_have_text(["<b>new", "old"])
    page.get_by_role("button", name="FID").click()
    expect(names).to_have_text(["old", "<b>new"])
    page.get_by_label("Compare old").check()
    page.get_by_label("Search for a run").fill("running")
    expect(names).to_have_text(["<b>new"])
    page.get_by_label("Compare <b>new").check()
    page.get_by_role("button", name="Show side by side").click()
    expect(page.locator("#differences tbody tr > *")).to_have_text(["seed", "1", "2"])
    for node in "ab":
        new.write(node, Scores(round=3, iterations=30, fid=33.0, samples=5), 21)
    expect(page.locator(".half .strip")).to_contain_text(["300 → 40", "300 → 33"])
    page.keyboard.press("Escape")
    expect(page).to_have_url(f"{site}#old")


def test_a_comparison_fills_while_it_runs(site, show, folder):
    folder.plan("grid", 2)
    folder.add("grid/runs/s0", 40.0)
    shown = show(site, is_ready=False).get_by_test_id("comparison")
    expect(shown).to_contain_text("1: not started")
    folder.add("grid/runs/s1", 60.0)
    expect(shown).to_contain_text("2 of 2 runs done")
    expect(shown.locator(".chart").first).to_contain_text("50")
    expect(shown.get_by_role("cell", name="50 (40 to 60)")).to_be_visible()
    expect(shown.locator("strong")).to_have_count(0)  # a method without a rival wins nothing


def test_a_run_that_is_made_anew_takes_the_place_of_the_old(site, show, folder):
    run = folder.add("demo", 40.0, is_over=False)
    page = show(site)
    expect(page.get_by_test_id("strip")).to_contain_text("300 → 40")
    for node in "ab":
        run.write(node, Scores(round=3, iterations=30, fid=33.0, samples=5), 21)
    expect(page.get_by_test_id("strip")).to_contain_text("300 → 33")
    shutil.move(run.directory.path, folder.path.parent / "gone")
    folder.add("demo", 77.0)
    expect(page.get_by_test_id("strip")).to_contain_text("300 → 77")


def test_scores_on_different_scales_are_not_compared_in_silence(site, show, folder):
    for name, samples in (("few", 50), ("many", 500), ("same", 50)):
        folder.add(name, score={"samples": samples})
    page = show(f"{site}#few?beside=many", is_ready=False)
    caution = page.get_by_text("not comparable: the runs differ in score.samples")
    expect(caution).to_be_visible()
    page.locator("#beside").select_option("same")
    expect(page.get_by_text("The settings are the same")).to_be_visible()
    expect(caution).to_be_hidden()


def test_scores_of_two_scorers_are_not_drawn_on_one_axis(site, show, folder):
    for name, scorer in (("old", "dinov2"), ("new", "efficientnet"), ("same", "dinov2")):
        folder.add(name, score={"scorer": scorer})
    page = show(f"{site}#old?beside=new", is_ready=False)
    expect(page.get_by_text("the runs differ in score.scorer")).to_be_visible()
    chart = page.locator("#pair-curves .chart").first
    expect(chart).to_be_hidden()
    page.locator("#beside").select_option("same")
    expect(chart).to_be_visible()


def test_a_list_of_runs_with_several_scorers_names_them(site, show, folder):
    for name, scorer in (("old", "dinov2"), ("new", "efficientnet")):
        folder.add(name).directory.run_toml.write_text(f'score.scorer = "{scorer}"')
    page = show(site, is_ready=False)
    rows = page.locator("#list tbody")
    expect(rows).to_contain_text("by dinov2")
    expect(rows).to_contain_text("by efficientnet")
    page.locator("#find").fill("new")
    expect(rows).not_to_contain_text("by ")

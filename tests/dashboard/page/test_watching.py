"""The page shows what its server says, live and played again."""

import pytest
from playwright.sync_api import expect

from tests.dashboard.page.conftest import PHONE, scrolled_to
from tools.page_server import MadeUp, served

pytestmark = pytest.mark.slow

WARNING = {"at_s": 50.0, "kind": "peer_lost", "weight": "warning"}


@pytest.fixture
def run():
    return MadeUp()


@pytest.fixture
def url(run):
    with served(run, MadeUp(name="other", nodes=3, is_live=False)) as address:
        yield address


def test_a_death_is_seen_read_and_said(show, run, url):
    """On the overlay and its legend, in the table, in the news and to screen readers."""
    page = show(url)
    news = {**WARNING, "id": 2, "node": "3", "text": "has not answered for 5 s"}
    run.say(nodes={"3": {"status": "dead"}}, news=[news])
    expect(page.get_by_test_id("nodes").get_by_role("row", name="3 dead")).to_be_visible()
    expect(page.get_by_test_id("legend")).to_contain_text("1 dead")
    expect(page.get_by_test_id("news").locator("li").first).to_contain_text("has not answered")
    expect(page.get_by_test_id("said")).to_have_text("Node 3 is dead.")


def test_a_node_that_joins_is_there(show, run, url):
    page = show(url)
    run.say(
        joined={"ids": ["late"], "x": [0.5], "y": [0.5]},
        nodes={"8": {"status": "up"}},
        edges=[*run.edges(), [0, 8]],
        flights=[[0, 8, "G", "sent"]],
        flown=1,
    )
    expect(page.get_by_test_id("legend")).to_contain_text("9 up")
    page.get_by_test_id("map").click()  # it stands in the middle
    expect(page.get_by_role("heading", name="Node late", exact=True)).to_be_visible()
    assert page.evaluate("() => window.__p2pgan.flights") == 1


def test_text_of_logs_is_never_html(show, run, url):
    page = show(url)
    text = "<img src=x onerror=alert(1)>"
    joined = {"ids": [text], "x": [0.5], "y": [0.5]}
    run.say(joined=joined, news=[{**WARNING, "id": 2, "node": text, "text": text}])
    expect(page.get_by_test_id("news").locator("li").first).to_contain_text(text)
    expect(page.get_by_test_id("nodes")).to_contain_text(text)
    assert page.locator("img[onerror]").count() == 0


def test_a_node_is_searched_for_and_left_by_keyboard(show, url):
    """Whoever uses no mouse comes to a node's samples and story, and back to where they were."""
    page = show(url)
    page.get_by_test_id("search").press_sequentially("5")
    page.keyboard.press("Enter")
    heading = page.get_by_role("heading", name="Node 5", exact=True)
    expect(heading).to_be_focused()
    expect(page.get_by_test_id("samples")).to_have_attribute(
        "alt", "1 image after 400 iterations, made by the generator of node 5"
    )
    expect(page.get_by_test_id("node")).to_contain_text("started")
    page.keyboard.press("Escape")
    expect(page.get_by_role("button", name="5", exact=True)).to_be_focused()


def test_any_moment_is_shown_and_played_from(show, url):
    """Whoever looks back while the run goes on sees it go on from there."""
    page = show(url)
    with page.expect_request("**/events?from_s=0&speed=4"):
        page.get_by_test_id("at").press("Home")
    expect(page.get_by_test_id("clock")).to_have_text("0.0 s of 50.0 s")
    page.get_by_test_id("play").press("Enter")
    page.wait_for_function("() => window.__p2pgan.mode === 'paused'")
    page.get_by_test_id("at").press("End")
    expect(page.get_by_test_id("clock")).to_have_text("50.0 s so far · round 50")
    page.get_by_test_id("live").press("Enter")
    page.wait_for_function("() => window.__p2pgan.mode === 'live'")


def test_another_run_is_chosen_and_kept_in_the_address(show, url):
    page = show(url)
    page.get_by_test_id("runs").select_option("other")
    expect(page.get_by_test_id("legend")).to_contain_text("3 up")
    expect(page.get_by_test_id("live")).to_be_hidden()
    page.reload()
    expect(page.get_by_test_id("legend")).to_contain_text("3 up")


def test_the_class_mix_is_drawn_once_it_is_in_view(show, url):
    page = show(url, viewport=PHONE)
    expect(page.get_by_test_id("mix")).to_be_visible()
    expect(page.locator("#mix .bars")).to_be_empty()
    expect(scrolled_to(page, "mix")).to_contain_text("Node 7")


def test_the_matrix_has_numbers_and_for_many_nodes_a_picture(show):
    with served(MadeUp(), MadeUp(name="large", nodes=30)) as url:
        page = show(url)
        matrix = page.get_by_test_id("matrix")
        expect(scrolled_to(page, "mix")).to_contain_text("Node 7")  # it moves the matrix
        scrolled_to(page, "matrix")
        expect(matrix.get_by_role("row", name="0 7 7", exact=True)).to_be_visible()
        page.get_by_test_id("runs").select_option("large")
        expect(scrolled_to(page, "mix")).to_contain_text("Node 29")
        scrolled_to(page, "matrix")
        matrix.locator("canvas").press("ArrowRight")
        expect(matrix.locator("output:not(.link)")).to_have_text("Node 0 to node 1: 7")

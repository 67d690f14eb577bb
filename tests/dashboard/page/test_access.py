"""Everybody can use the page: axe-core looks at a phone's and a desk's width."""

import pytest
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import expect

from p2pgan.record.schema import NodeStarted, Scores
from tests.dashboard.page.conftest import DESK, PHONE, scrolled_to
from tools.page_server import MadeUp, served

pytestmark = pytest.mark.slow


def findings(page):
    """What axe-core calls serious or critical, with the places."""
    found = Axe().run(page).response["violations"]
    return [
        f"{one['id']}: {node['target']} {node['failureSummary']}"
        for one in found
        if one["impact"] in ("serious", "critical")
        for node in one["nodes"]
    ]


@pytest.mark.parametrize(("size", "scheme"), [(PHONE, "light"), (DESK, "dark")])
def test_axe_finds_nothing_serious(show, size, scheme):
    run = MadeUp()
    with served(run) as url:
        page = show(url, viewport=size, color_scheme=scheme)
        news = {"id": 2, "at_s": 50.0, "node": "3", "kind": "peer_lost", "weight": "warning"}
        run.say(nodes={"3": {"status": "dead"}}, news=[{**news, "text": "is gone"}])
        expect(page.get_by_test_id("legend")).to_contain_text("1 dead")
        expect(scrolled_to(page, "mix")).to_contain_text("Node 7")  # it moves the matrix
        scrolled_to(page, "matrix")
        expect(page.get_by_test_id("matrix").locator("table")).to_be_visible()
        assert findings(page) == []
        page.get_by_role("button", name="3", exact=True).first.click()
        expect(page.get_by_test_id("samples")).to_be_visible()
        assert findings(page) == []
        width = page.evaluate("() => document.documentElement.scrollWidth")
        assert width == size["width"], "the page scrolls sideways"


def test_a_finger_scrolls_the_page_and_taps_nodes(show):
    """Half of a phone's screen is the overlay: it must not hold the page."""
    with served(MadeUp()) as url:
        page = show(url, viewport=PHONE, has_touch=True, is_mobile=True)
        expect(page.get_by_test_id("strip")).to_contain_text("FID")
        page.locator("#map").tap()
        page.evaluate(
            "document.getElementById('strip').style.height = '400px'"
        )  # as a warning does
        box = page.locator("#map").bounding_box()
        assert box is not None
        x, y = box["x"] + box["width"] / 2, box["y"] + box["height"] / 2
        first = page.locator("#map").evaluate("(map) => map.saved().nodes[0]")
        page.touchscreen.tap(box["x"] + first["x"], box["y"] + first["y"])
        heading = page.get_by_role("heading", name="Node 0", exact=True)
        expect(heading).to_be_visible()
        touch = page.context.new_cdp_session(page)
        for kind, up in [("touchStart", 0), *(("touchMove", 20 * i) for i in range(1, 9))]:
            touch.send(
                "Input.dispatchTouchEvent",
                {"type": kind, "touchPoints": [{"x": x, "y": y - up}]},
            )
        touch.send("Input.dispatchTouchEvent", {"type": "touchEnd", "touchPoints": []})
        page.wait_for_function("() => scrollY > 50")
        expect(heading).to_be_visible()  # a tap on the ground would have left it


def test_without_motion_exchanges_light_their_edges(show):
    """They are seen all the same, and nothing moves."""
    run = MadeUp()
    with served(run) as url:
        page = show(url, reduced_motion="reduce")
        run.say(flights=[[0, 1, "GD", "sent"]], flown=1)
        page.wait_for_function("() => window.__p2pgan.flights === 1")
        expect(page.get_by_test_id("map")).to_be_visible()


UNREACHED = """() => [...document.querySelectorAll("a[href], button, input, select, summary")]
  .filter((one) => one.checkVisibility() && !one.disabled && one.tabIndex >= 0 && !one.wasFocused)
  .map((one) => one.outerHTML)"""


def unreached(page):
    """Controls that Tab does not come to. A card that comes into view adds some for a next lap."""
    page.evaluate("addEventListener('focusin', ({ target }) => (target.wasFocused = true))")
    controls = page.locator(":is(a, button, input, select, [tabindex]):visible")
    for _ in range(3):
        for _ in range(controls.count() + 9):
            page.keyboard.press("Tab")
        if not (left := page.evaluate(UNREACHED)):
            break
    return left


def test_every_view_bears_long_names_on_a_phone(site, show, folder):
    long = "W" * 120
    folder.plan(long, 2)
    folder.add(f"{long}/runs/s0", model=long)
    run = folder.add("short")
    run.write(long, NodeStarted(), 20)
    run.write(long, Scores(round=2, iterations=20, fid=99.0, samples=5), 20)
    page = show(f"{site}#short", viewport=PHONE)
    for place, drawn in {
        "short": "#strip .to-node",
        f"short/{long}": "#node .story li",
        "?runs": "#list tbody tr",
        f"{long}:s0?beside=short": "#differences tbody tr",
        f"?comparison={long}": "#comparison canvas",
    }.items():
        page.goto(f"{site}#{place}")
        expect(page.locator(drawn).first).to_be_visible()
        assert page.evaluate("document.documentElement.scrollWidth") == PHONE["width"], place
        assert findings(page) == [], place
    assert unreached(page) == []


def test_strip_map_and_film_need_no_scrolling(site, show, folder):
    folder.add("demo")
    page = show(site, viewport=DESK)
    expect(page.get_by_test_id("strip")).to_contain_text("FID")
    for card in ("strip", "map", "film"):
        expect(page.get_by_test_id(card)).to_be_visible()
        box = page.get_by_test_id(card).bounding_box()
        assert box["y"] + box["height"] <= page.locator("#time").bounding_box()["y"]

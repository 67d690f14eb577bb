"""Gestures on the map, by mouse and by fingers."""

import numpy as np
import pytest
from playwright.sync_api import expect

from tools.page_server import MadeUp, served

pytestmark = pytest.mark.slow

PLACES = """async () => {
  for (const _ of [1, 2]) await new Promise(requestAnimationFrame);
  const map = document.querySelector('#map');
  const box = map.getBoundingClientRect();
  return map.saved().nodes.map(({x, y}) => [box.x + x, box.y + y]);
}"""


@pytest.fixture
def page(show):
    with served(MadeUp(is_live=False)) as url:
        page = show(url, has_touch=True)
        page.wait_for_load_state("networkidle")  # the cards around the map have their sizes
        yield page


def places(page):
    return np.array(page.evaluate(PLACES))


def near(expected):
    return pytest.approx(expected, abs=1)


def test_the_wheel_zooms_at_the_pointer_and_a_drag_chooses_no_node(page):
    whole = places(page)
    page.mouse.move(*whole[1])
    page.keyboard.down("Control")
    page.mouse.wheel(0, -100)
    page.keyboard.up("Control")
    page.wait_for_function(
        "() => getComputedStyle(document.querySelector('#map')).touchAction == 'none'"
    )
    zoomed = places(page)
    assert zoomed == near(whole[1] + np.exp(0.3) * (whole - whole[1]))
    page.mouse.down()
    page.mouse.move(*(whole[1] - 20), steps=4)
    page.mouse.up()
    assert places(page) == near(zoomed - 20)
    expect(page.get_by_test_id("node")).to_be_hidden()
    page.keyboard.press("Escape")
    assert places(page) == near(whole)
    page.mouse.click(*whole[3])
    assert page.evaluate("location.hash") == "#made-up/3"
    page.mouse.wheel(0, 100)
    page.wait_for_function("() => scrollY > 0")


def test_two_fingers_zoom_and_then_one_moves_the_map_as_far_as_it_reaches(page):
    whole = places(page)
    middle = x, y = whole.mean(axis=0)
    session = page.context.new_cdp_session(page)

    def touch(start, end):
        for kind, fingers in (("touchStart", start), ("touchMove", end), ("touchEnd", [])):
            points = [{"x": x, "y": y + down} for down in fingers]
            session.send("Input.dispatchTouchEvent", {"type": kind, "touchPoints": points})
        return places(page)

    zoomed = touch([-40, 40], [-80, 80])
    assert zoomed == near(middle + 2 * (whole - middle))
    assert touch([0], [-50]) == near(zoomed - [0, 50])
    top = page.locator("#map").bounding_box()["y"]
    assert touch([-100], [400])[:, 1] == near(top + 2 * (whole[:, 1] - top))
    assert touch([-90, 90], [-20, 20]) == near(whole)

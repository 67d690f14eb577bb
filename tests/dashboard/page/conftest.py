"""A browser that is there anyway, and pages in it that must not complain."""

import re
import shutil
from collections.abc import Callable
from functools import cache

import pytest

pytest.importorskip("playwright", reason="needs the extra `dev`")
pytest.importorskip("uvicorn", reason="needs the extra `ui`")

from playwright.sync_api import Page, expect, sync_playwright

from tools.page_server import dashboard

TIMEOUT_MS = 60_000  # a busy machine is no failure
expect.set_options(timeout=TIMEOUT_MS)

CHROMIUM = shutil.which("chromium") or shutil.which("chromium-browser")

FLAGS = ["--no-sandbox", "--disable-gpu", "--disable-software-rasterizer"]
"""Emulating a GPU takes more time than drawing without one."""

PHONE, DESK = {"width": 390, "height": 844}, {"width": 1440, "height": 900}

SERVER_GONE = re.compile(r"net::ERR_(CONNECTION_(REFUSED|RESET|CLOSED)|EMPTY_RESPONSE)")

Open = Callable[..., Page]
"""Opens an address and waits until the page is drawn; options as of a Playwright context."""


@pytest.fixture(scope="session")
def browser():
    if CHROMIUM is None:
        pytest.skip("needs Chromium: apt-get install chromium")
    with sync_playwright() as playwright:
        launched = playwright.chromium.launch(executable_path=CHROMIUM, args=FLAGS)
        yield launched
        launched.close()


@pytest.fixture(scope="session")
def tab(browser):
    """One page for each kind of device: opening a window costs more than most tests do."""

    @cache
    def of(**device):
        page = browser.new_context(**device).new_page()
        page.set_default_timeout(TIMEOUT_MS)
        return page

    return of


@pytest.fixture
def show(tab):
    """A console error or warning fails the test, unless it reports a failed API request.

    A test's server may end before its page does, so a lost connection is no complaint either.
    """
    complaints = []
    pages = set()

    def heard(message):
        is_excused = "/api/" in message.location["url"] or SERVER_GONE.search(message.text)
        if message.type in ("error", "warning") and not is_excused:
            complaints.append(message.text)

    def failed(error):
        complaints.append(str(error))

    def reset(page):
        page.goto("about:blank")
        page.unroute_all()
        page.context.clear_cookies()
        page.remove_listener("console", heard)
        page.remove_listener("pageerror", failed)

    def opened(
        url,
        *,
        is_ready=True,
        viewport=DESK,
        color_scheme="light",
        reduced_motion="no-preference",
        **device,
    ):
        page = tab(**device)
        if page in pages:
            reset(page)
        pages.add(page)
        page.set_viewport_size(viewport)
        page.emulate_media(color_scheme=color_scheme, reduced_motion=reduced_motion)
        page.on("console", heard)
        page.on("pageerror", failed)
        page.goto(url)
        if is_ready:
            page.wait_for_function("() => window.__p2pgan?.ready")
        elif url != "about:blank":  # a short test must not end its server while modules still load
            page.evaluate("async () => { await import('./static/page.js'); }")
        return page

    yield opened
    for page in pages:
        reset(page)
    assert not complaints


@pytest.fixture
def site(folder):
    """The address of the real dashboard of `folder`."""
    with dashboard(folder.path) as url:
        yield url


def scrolled_to(page, card):
    """A card in the middle of the window; some are drawn only in view."""
    found = page.get_by_test_id(card)
    expect(found).to_be_visible()
    found.evaluate("(card) => card.scrollIntoView({block: 'center'})")
    return found

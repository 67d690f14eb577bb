"""A browser that is there anyway, and pages in it that must not complain."""

import shutil
import threading
from collections.abc import Callable, Iterator

import pytest

pytest.importorskip("playwright", reason="needs the extra `dev`")
pytest.importorskip("uvicorn", reason="needs the extra `ui`")

from playwright.sync_api import Browser, ConsoleMessage, Page, expect, sync_playwright

from p2pgan.dashboard.catalog import Catalog
from p2pgan.dashboard.server import Dashboard
from tools.page_server import hosted

TIMEOUT_MS = 60_000  # a busy machine is no failure
expect.set_options(timeout=TIMEOUT_MS)

CHROMIUM = shutil.which("chromium") or shutil.which("chromium-browser")

Open = Callable[..., Page]
"""Opens an address and waits until the page is drawn; options as of a Playwright context."""


@pytest.fixture(scope="session")
def browser() -> Iterator[Browser]:
    if CHROMIUM is None:
        pytest.skip("needs Chromium: apt-get install chromium")
    with sync_playwright() as playwright:
        launched = playwright.chromium.launch(executable_path=CHROMIUM, args=["--no-sandbox"])
        yield launched
        launched.close()


@pytest.fixture
def show(browser: Browser) -> Iterator[Open]:
    """Pages fail the test if they write an error; what the network itself reports is no error of
    the page's, unless it is about its own files."""
    complaints: list[str] = []
    contexts = []

    def heard(message: ConsoleMessage) -> None:
        is_servers = "/api/" in message.location["url"]
        if message.type in ("error", "warning") and not is_servers:
            complaints.append(message.text)

    def opened(url: str, *, is_ready: bool = True, **options: object) -> Page:
        context = browser.new_context(**{"viewport": {"width": 1440, "height": 900}, **options})  # type: ignore[arg-type]
        contexts.append(context)
        context.set_default_timeout(TIMEOUT_MS)
        page = context.new_page()
        page.on("console", heard)
        page.on("pageerror", lambda error: complaints.append(str(error)))
        page.goto(url)
        if is_ready:
            page.wait_for_function("() => window.__p2pgan?.ready")
        return page

    yield opened
    for context in contexts:
        context.close()
    assert not complaints


@pytest.fixture
def site(folder) -> Iterator[str]:
    """The address of the real dashboard of `folder`."""
    stopping = threading.Event()
    with hosted(Dashboard(Catalog([folder.path]), stopping.is_set).app("t")) as url:
        yield f"{url}?token=t"
        stopping.set()

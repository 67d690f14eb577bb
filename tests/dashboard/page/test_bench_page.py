"""The measurement of the page sees what the page does."""

import pytest
from playwright.sync_api import Browser

from tools.benches.page import look
from tools.page_server import MadeUp, served

pytestmark = pytest.mark.slow


def test_a_visit_is_measured(browser: Browser) -> None:
    with served(MadeUp(exchanges_per_s=200)) as url:
        seen = look(browser, url, seconds=1.0)
    assert seen["errors"] == []
    assert seen["ready_s"] > 0
    assert seen["frames_per_s"] > 0
    assert seen["flights_per_s"] > 0

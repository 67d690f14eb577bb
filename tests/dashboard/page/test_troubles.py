"""What the page says when there is nothing to show."""

import pytest
from playwright.sync_api import expect

from tools.page_server import MadeUp, served

pytestmark = pytest.mark.slow


def test_a_wrong_token_is_named(show):
    with served(MadeUp(status=403)) as url:
        page = show(url, is_ready=False)
        expect(page.get_by_test_id("trouble")).to_contain_text("token is not valid")


def test_a_broken_connection_is_named_and_gone_on_with(show):
    """Nothing is lost: the stream goes on after the last frame that came."""
    run = MadeUp()
    with served(run) as url:
        page = show(url)
        run.say(nodes={"1": {"status": "suspect"}})
        expect(page.get_by_test_id("legend")).to_contain_text("1 suspect")
        run.status = 503
        run.cut()
        expect(page.get_by_test_id("trouble")).to_contain_text("Trying again")
        run.say(nodes={"2": {"status": "suspect"}})
        run.status = 200
        expect(page.get_by_test_id("trouble")).to_be_hidden()
        expect(page.get_by_test_id("legend")).to_contain_text("2 suspect")


def test_an_empty_run_says_so_until_its_first_record(show):
    run = MadeUp(nodes=0)
    with served(run) as url:
        page = show(url)
        expect(page.get_by_test_id("empty")).to_contain_text("no records yet")
        run.say(joined={"ids": ["a"], "x": [0.5], "y": [0.5]})
        expect(page.get_by_test_id("empty")).to_be_hidden()


def test_a_link_to_a_missing_run_says_so_until_it_is_there(site, show, folder):
    page = show(f"{site}#late/z?at=nonsense", is_ready=False)
    expect(page.get_by_test_id("trouble")).to_contain_text("no run or comparison of this name")
    folder.add("late")
    expect(page.get_by_test_id("trouble")).to_contain_text("no node of the name")
    page.keyboard.press("Escape")
    expect(page.get_by_test_id("trouble")).to_be_hidden()


def test_a_damaged_log_is_named_with_its_line(site, show, folder):
    with folder.add("bad").directory.events.open("a") as log:
        log.write("nonsense\n{}\n")
    page = show(site, is_ready=False)
    expect(page.get_by_test_id("trouble")).to_contain_text("events.jsonl: line 12")

"""The host names that a user allows."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import httpx
import pytest
from starlette.responses import PlainTextResponse

from p2pgan.dashboard.access import HEADERS, AccessGuard, Proxy, host_names, prefix_of
from p2pgan.dashboard.server import Json
from p2pgan.errors import ConfigError


def test_names_are_as_requests_have_them():
    assert host_names(["Box.Example.", "*.example"]) == {"box.example", "*.example"}


@pytest.mark.parametrize("name", ["", "*", "box:80", "http://box", "a,b"])
def test_anything_else_is_no_name(name):
    with pytest.raises(ConfigError, match="--allow-host"):
        host_names([name])


def test_name_and_path_are_those_that_requests_have():
    proxy = Proxy.from_url("https://Hub.example:8443/user/a%40b/proxy/1/")
    assert (proxy.host, proxy.path) == ("hub.example", "/user/a@b/proxy/1")


@pytest.mark.parametrize("url", ["/proxy/1", "hub.example", "http://[", "http://a/?token=b"])
def test_anything_else_is_refused(url):
    with pytest.raises(ConfigError, match="--url"):
        Proxy.from_url(url)


def test_a_prefix_is_written_as_in_an_address():
    assert [prefix_of(path) for path in ("/", "/a b/", "/a%20b")] == ["", "/a%20b", "/a%20b"]


@pytest.mark.parametrize("path", ["node/1", "//a", "/a/../b", "/a?b", "http://localhost/a"])
def test_a_prefix_is_a_plain_path(path):
    with pytest.raises(ConfigError, match="--prefix"):
        prefix_of(path)


APP = AccessGuard(PlainTextResponse("secret"), "right", frozenset({"box", "*.lab.example"}))


def ask(path="/", method="GET", host="127.0.0.1:80", cookie=""):
    headers = {"host": host} | ({"cookie": cookie} if cookie else {})

    async def asked():
        transport = httpx.ASGITransport(APP)
        async with httpx.AsyncClient(transport=transport, base_url="http://127.0.0.1") as client:
            return await client.request(method, path, headers=headers)

    # In a thread of its own: a browser that other tests drive has a loop in this one.
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(asyncio.run, asked()).result()


@pytest.mark.parametrize(
    "path", ["/", "/?token=", "/?token=wrong", "/?token=right%20", "/static/a"]
)
def test_without_the_token_there_is_nothing_to_see(path):
    answer = ask(path)
    assert answer.status_code == 403
    assert "secret" not in answer.text
    assert "set-cookie" not in answer.headers


def test_the_token_is_asked_for_once():
    """The address gives it, a cookie keeps it: one that neither scripts nor other sites can use."""
    answer = ask("/?token=right")
    assert answer.text == "secret"
    cookie, *rules = answer.headers["set-cookie"].split("; ")
    assert {"HttpOnly", "SameSite=Strict"} <= set(rules)
    assert ask(cookie=cookie).text == "secret"
    assert ask("/?token=earlier", cookie=cookie).text == "secret"
    assert ask(cookie=cookie.replace("right", "wrong")).status_code == 403


def test_saving_a_card_needs_the_token_as_well():
    assert ask("/api/figure", "POST").status_code == 403
    assert ask("/api/figure?token=right", "POST").status_code == 200


def test_anybody_may_ask_whether_it_is_there():
    assert ask("/healthz").status_code == 200


@pytest.mark.parametrize(
    ("host", "is_ours"),
    [
        ("127.0.0.1", True),
        ("127.0.0.1:8765", True),
        ("[::1]:8765", True),
        ("localhost:1", True),
        ("LOCALHOST", True),
        ("192.168.1.7:80", True),
        ("box:80", True),
        ("box.:80", True),
        ("gpu7.lab.example", True),
        ("runs.localhost", True),
        ("otherlab.example", False),
        ("evil.example", False),
        ("127.0.0.1.evil.example:80", False),
        ("localhost.evil.example", False),
        ("", False),
    ],
)
def test_a_name_that_somebody_has_pointed_here_is_turned_away(host, is_ours):
    answer = ask("/?token=right", host=host)
    assert answer.status_code == (200 if is_ours else 421)


@pytest.mark.parametrize("method", ["POST", "PUT", "DELETE", "OPTIONS", "PATCH"])
def test_nothing_can_be_changed(method):
    assert ask("/?token=right", method).status_code == 405


@pytest.mark.parametrize("path", ["/", "/?token=right", "/healthz"])
def test_every_answer_tells_browsers_what_to_allow(path):
    headers = ask(path).headers
    assert HEADERS.items() <= {name: headers[name] for name in HEADERS}.items()
    assert "unsafe" not in HEADERS["Content-Security-Policy"]


def test_the_path_of_a_proxy_is_stripped_and_its_root_gets_a_slash(monkeypatch):
    async def echo(scope, receive, send):
        await Json(scope["path"])(scope, receive, send)

    monkeypatch.setitem(globals(), "APP", Proxy.from_url("http://box/hub/").before(echo))
    assert [ask(path).json() for path in ("/hub/api", "/hubs", "/api")] == ["/api", "/hubs", "/api"]
    assert ask("/hub?token=t").headers["location"] == "/hub/?token=t"

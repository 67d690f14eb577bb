"""The address at which a proxy shows the page; `page/test_served.py` opens it."""

import pytest

from p2pgan.dashboard.proxy import Proxy, prefix_of
from p2pgan.errors import ConfigError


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

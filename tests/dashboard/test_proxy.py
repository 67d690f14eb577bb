"""The address at which a proxy shows the page; `page/test_served.py` opens it."""

import pytest

from p2pgan.dashboard.proxy import Proxy
from p2pgan.errors import ConfigError


def test_name_and_path_are_those_that_requests_have():
    proxy = Proxy.from_url("https://Hub.example:8443/user/a%40b/proxy/1/")
    assert (proxy.host, proxy.path) == ("hub.example", "/user/a@b/proxy/1")


@pytest.mark.parametrize("url", ["/proxy/1", "hub.example", "http://[", "http://a/?token=b"])
def test_anything_else_is_refused(url):
    with pytest.raises(ConfigError, match="--url"):
        Proxy.from_url(url)

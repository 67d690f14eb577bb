import socket
import threading

import pytest


@pytest.fixture
def zone(monkeypatch):
    """A name server: the numbers of each name. It never answers for a name that has `None`."""
    names, over = {}, threading.Event()

    def getaddrinfo(host, port):
        if host not in names:
            raise socket.gaierror(socket.EAI_NONAME, "not known")
        numbers = names[host]
        if numbers is None:
            over.wait()
        return [(0, 0, 0, "", (number, 0)) for number in numbers or ()]

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    yield names
    over.set()


@pytest.fixture
def ipv6():
    try:
        with socket.socket(socket.AF_INET6) as tried:
            tried.bind(("::1", 0))
    except OSError:
        pytest.skip("this machine has no IPv6")

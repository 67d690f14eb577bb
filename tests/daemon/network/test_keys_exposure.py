"""Nobody opens a node to others unawares."""

import pytest

from p2pgan.daemon.network.keys import check_exposure, is_local
from p2pgan.errors import ConfigError


@pytest.mark.parametrize(
    "address",
    [
        "tcp://127.0.0.1:5550",
        "tcp://127.3.2.1:*",
        "tcp://[::1]:5550",
        "tcp://localhost:5550",
        "ipc:///tmp/node.sock",
    ],
)
def test_what_only_this_machine_reaches(address: str) -> None:
    assert is_local(address)
    check_exposure(address, has_keys=False, is_insecure=False)


@pytest.mark.parametrize(
    "address",
    [
        "tcp://*:5550",
        "tcp://0.0.0.0:5550",
        "tcp://[::]:5550",
        "tcp://10.0.0.3:5550",
        "tcp://eth0:5550",
        "tcp://no.such.host.invalid:5550",
    ],
)
def test_what_others_may_reach_wants_keys_or_a_word(zone, address: str) -> None:
    with pytest.raises(ConfigError, match=r"p2pgan keys new.*--keys FOLDER.*--insecure"):
        check_exposure(address, has_keys=False, is_insecure=False)
    check_exposure(address, has_keys=True, is_insecure=False)
    check_exposure(address, has_keys=False, is_insecure=True)


def test_a_name_counts_by_all_that_it_stands_for(monkeypatch: pytest.MonkeyPatch) -> None:
    found = [(2, 1, 6, "", ("127.0.0.1", 0)), (2, 1, 6, "", ("10.0.0.3", 0))]
    monkeypatch.setattr("socket.getaddrinfo", lambda host, port: found)
    assert not is_local("tcp://two.places:5550")

"""How ZeroMQ's sockets are set, and what is told where they cannot be made."""

import pytest
import zmq
from zmq.utils.monitor import recv_monitor_message

from p2pgan.daemon.network import sockets
from p2pgan.daemon.up.supervisor import reserve_ports
from p2pgan.errors import TransportError
from p2pgan.node.wire import RECONNECT_MAX_MS, RECONNECT_MS


def test_a_dead_peer_is_knocked_at_less_and_less_often(monkeypatch: pytest.MonkeyPatch) -> None:
    """Pauses of ZeroMQ's own, with a hundredth of our times; 5 s in the end."""
    monkeypatch.setattr(sockets, "RECONNECT_MS", RECONNECT_MS // 100)
    monkeypatch.setattr(sockets, "RECONNECT_MAX_MS", RECONNECT_MAX_MS // 100)
    (held,), (port,) = reserve_ports(1)
    with zmq.Context() as context:
        connection = sockets.call(context, "B", f"tcp://127.0.0.1:{port}")
        connection.dealer.disable_monitor()
        retries = connection.dealer.get_monitor_socket(
            zmq.EVENT_CONNECT_RETRIED, "inproc://retries"
        )
        pauses_ms = [recv_monitor_message(retries)["value"] for _ in range(12)]
        retries.close(0)
        connection.close(0)
    held.close()
    assert max(pauses_ms) <= RECONNECT_MAX_MS // 100
    assert min(pauses_ms[-3:]) >= RECONNECT_MAX_MS // 100


@pytest.mark.parametrize("address", ["tcp://192.0.2.7:5000", "nonsense", "tcp://no.such.host:1"])
def test_an_address_that_is_not_ours_is_one_clear_line(zone, address: str) -> None:
    with zmq.Context() as context, pytest.raises(TransportError, match="address"):
        sockets.listen(context, address)

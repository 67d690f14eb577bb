"""Hosts in namespaces of their own."""

import os
import select
import socket
import subprocess

import pytest

from tools.reliability.hundred.switch import HOSTS_MAX, Switch, SwitchError, host_of, obstacle

needs_switch = pytest.mark.skipif(bool(reason := obstacle()), reason=reason)


def shown(switch: Switch, host: int, command: str) -> str:
    with switch.visiting(host):
        return subprocess.check_output(command.split(), text=True)


def test_every_host_has_an_address_of_its_own() -> None:
    assert len({socket.inet_aton(host_of(host)) for host in range(HOSTS_MAX)}) == HOSTS_MAX


@needs_switch
def test_a_partition_drops_packets_until_it_heals() -> None:
    with Switch(2) as switch:
        with switch.visiting(0):
            sender = socket.socket(type=socket.SOCK_DGRAM)
        with switch.visiting(1):
            receiver = socket.socket(type=socket.SOCK_DGRAM)
        with sender, receiver:
            receiver.bind((host_of(1), 0))
            switch.part([1])
            sender.sendto(b"parted", receiver.getsockname())
            switch.heal([1])
            while not select.select([receiver], [], [], 0.01)[0]:  # a port may be a moment late
                sender.sendto(b"healed", receiver.getsockname())
            assert receiver.recv(16) == b"healed"


@needs_switch
def test_a_host_has_no_way_out() -> None:
    with Switch(1) as switch:
        routes = shown(switch, 0, "ip -4 route").splitlines()
    assert [route.split()[0] for route in routes] == ["10.0.0.0/16"]


@pytest.mark.slow
@needs_switch
def test_a_slow_link_is_slow_both_ways_until_it_is_restored() -> None:
    with Switch(2) as switch:
        switch.slow([1], 128)
        slow = [shown(switch, host, "tc qdisc").count("rate 128Kbit") for host in (0, 1, -1)]
        switch.restore([1])
        assert slow == [0, 1, 1]
        assert "tbf" not in shown(switch, 1, "tc qdisc") + shown(switch, -1, "tc qdisc")


@needs_switch
def test_a_refusal_is_told_and_leaves_nothing_behind() -> None:
    def held() -> tuple[str, int]:
        return os.readlink("/proc/thread-self/ns/net"), len(os.listdir("/proc/self/fd"))

    before = held()
    with pytest.raises(SwitchError, match="v7"), Switch(1) as switch:
        switch.part([7])
    assert held() == before

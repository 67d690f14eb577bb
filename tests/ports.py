"""Loopback ports that nobody else is given while a test file runs.

A port that is found free and then released may go to another worker before its daemon listens.
These stay reserved, which does not keep a daemon from listening, or from doing so again.
"""

from contextlib import ExitStack

from p2pgan.daemon.up.supervisor import reserve_ports

RESERVED = ExitStack()
"""`tests/isolation.py` closes it after each file."""


def free_ports(count):
    held, ports = reserve_ports(count)
    for reserved in held:
        RESERVED.enter_context(reserved)
    return ports


def free_port():
    return free_ports(1)[0]


def free_addresses(nodes):
    return {node: f"tcp://127.0.0.1:{free_port()}" for node in nodes}

"""Hosts as network namespaces on one bridge, which reach each other and nothing else.

The namespaces have no names and no link to the machine's own. Only descriptors and processes keep
them alive, so the kernel removes them however their maker ends. Needs root and iproute2.
"""

import ctypes
import os
import shutil
import subprocess
import sys
from collections.abc import Collection, Iterable, Iterator
from contextlib import contextmanager
from typing import Final, Self

CLONE_NEWNET: Final = 0x40000000
"""From `linux/sched.h`."""

OWN: Final = "/proc/thread-self/ns/net"

HOSTS_MAX: Final = 1023
"""Ports of a Linux bridge."""

QUEUE: Final = "burst 4kb latency 400ms"
"""Of a slow link: a packet that would wait longer is dropped."""


class SwitchError(Exception):
    """The kernel or iproute2 has refused."""


def host_of(number: int) -> str:
    """The IP address of a host."""
    return f"10.0.{number // 250}.{1 + number % 250}"


def obstacle() -> str:
    """Why this process cannot have a `Switch`; empty if it can."""
    if sys.platform != "linux" or os.geteuid() != 0:
        return "needs root on Linux, for network namespaces"
    if not (shutil.which("ip") and shutil.which("tc")):
        return "needs `ip` and `tc`: install iproute2"
    try:
        with Switch(1) as switch:
            switch.slow([0], 100.0)
    except SwitchError as error:
        return f"needs network namespaces, bridges and `tbf`: {error}"
    return ""


class Switch:
    """Hosts 0 to `hosts` - 1, at the addresses of `host_of`.

    Raises:
        SwitchError: from every method, if the system refuses.
    """

    def __init__(self, hosts: int) -> None:
        self._hosts = range(hosts)
        self._spaces: list[int] = []
        """Descriptors of the hosts' namespaces, and last the bridge's."""

    def __enter__(self) -> Self:
        try:
            for _ in range(len(self._hosts) + 1):
                with _returning():
                    _call("unshare", CLONE_NEWNET)
                    self._spaces.append(os.open(OWN, os.O_RDONLY))
            self._wire()
        except BaseException:
            self._close()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self._close()

    def move_in(self, host: int) -> None:
        """Puts a forked process on a host for good, before it has threads or sockets."""
        _call("setns", self._spaces[host], CLONE_NEWNET)
        self._close()

    @contextmanager
    def visiting(self, host: int) -> Iterator[None]:
        """Sockets and programs that this thread makes meanwhile belong to a host."""
        with _returning():
            _call("setns", self._spaces[host], CLONE_NEWNET)
            yield

    def part(self, side: Collection[int]) -> None:
        """Moves hosts to a bridge of their own: packets to the others vanish without an error."""
        self._run(-1, "ip", (f"link set v{host} master apart" for host in side))

    def heal(self, side: Collection[int]) -> None:
        self._run(-1, "ip", (f"link set v{host} master whole" for host in side))

    def slow(self, hosts: Collection[int], kbit: float) -> None:
        """Limits the links of these hosts, in each direction."""
        self._shape(hosts, f"qdisc add dev {{}} root tbf rate {round(1000 * kbit)}bit {QUEUE}")

    def restore(self, hosts: Collection[int]) -> None:
        """Ends `slow`."""
        self._shape(hosts, "qdisc del dev {} root")

    def _shape(self, hosts: Collection[int], line: str) -> None:
        self._run(-1, "tc", (line.format(f"v{host}") for host in hosts))
        for host in hosts:
            self._run(host, "tc", [line.format("eth0")])

    def _wire(self) -> None:
        """Neighbor entries are static: the kernel's limit on learned ones, usually 1,024, holds for
        all namespaces together, and failing ARP would tell a host of a partition."""
        lines = [f"link add {name} up type bridge" for name in ("whole", "apart")]
        for host in self._hosts:
            space = f"/proc/{os.getpid()}/fd/{self._spaces[host]}"
            peer = f"peer name eth0 address {_mac(host)} netns {space}"
            lines += [f"link add v{host} type veth {peer}", f"link set v{host} master whole up"]
        self._run(-1, "ip", lines)
        known = [f"neigh add {host_of(h)} lladdr {_mac(h)} dev eth0" for h in self._hosts]
        for host in self._hosts:
            address = f"addr add {host_of(host)}/16 dev eth0"
            self._run(host, "ip", ["link set lo up", address, "link set eth0 up", *known])

    def _run(self, space: int, program: str, lines: Iterable[str]) -> None:
        text = "".join(f"{line}\n" for line in lines)
        with self.visiting(space):
            done = subprocess.run(
                [program, "-batch", "-"], input=text, text=True, capture_output=True, check=False
            )
        if done.returncode:
            raise SwitchError(f"`{program}`: {' '.join(done.stderr.split())}")

    def _close(self) -> None:
        while self._spaces:
            os.close(self._spaces.pop())


def _mac(host: int) -> str:
    return f"02:00:00:00:{host // 256:02x}:{host % 256:02x}"


@contextmanager
def _returning() -> Iterator[None]:
    """Brings the thread back to the namespace that it is in."""
    home = os.open(OWN, os.O_RDONLY)
    try:
        yield
    finally:
        try:
            if os.fstat(home).st_ino != os.stat(OWN).st_ino:
                _call("setns", home, CLONE_NEWNET)
        finally:
            os.close(home)


def _call(name: str, *arguments: int) -> None:
    """A system call that `os` has only from Python 3.12 on."""
    if getattr(ctypes.CDLL(None, use_errno=True), name)(*arguments):
        raise SwitchError(f"`{name}`: {os.strerror(ctypes.get_errno())}")

"""Machines as network namespaces behind a switch, for runs as several sites have them.

    with Machines(("a", "b", "c"), folder) as machines:
        machines.run("a", "p2pgan keys new 0 --out keys")

Each machine has an address from 10.0.0.3 on, a folder that is its home, and `p2pgan`. Root and
iproute2 are needed.
"""

import fcntl
import os
import queue
import shutil
import stat
import struct
import subprocess
import sys
import threading
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Self

_TUNSETIFF, _PLAIN_TUN = 0x400454CA, 0x1001


def can_have_machines() -> bool:
    """Whether this process may make network namespaces."""
    if not hasattr(os, "geteuid") or os.geteuid() != 0 or shutil.which("ip") is None:
        return False
    name = f"p2pgan-try-{os.getpid()}"
    made = subprocess.run(["ip", "netns", "add", name], capture_output=True, check=False)
    subprocess.run(["ip", "netns", "del", name], capture_output=True, check=False)
    return made.returncode == 0


class Machines:
    """Some machines that reach each other and nothing else.

    Args:
        names: a letter each.
        root: where their homes are made.
    """

    def __init__(self, names: Sequence[str], root: Path) -> None:
        self.names, self.root = tuple(names), root
        self._prefix = f"p2pgan-{os.getpid()}"
        self._running: list[subprocess.Popen[str]] = []

    def __enter__(self) -> Self:
        tools = self.root / "tools"
        tools.mkdir(parents=True)
        _script(tools / "p2pgan", f'#!/bin/bash\nexec {sys.executable} -m p2pgan "$@"\n')
        switch = f"{self._prefix}-switch"
        _ip("netns", "add", switch)
        _ip("-n", switch, "link", "add", "br0", "type", "bridge")
        _ip("-n", switch, "link", "set", "br0", "up")
        for number, name in enumerate(self.names, 3):
            space = f"{self._prefix}-{name}"
            (self.root / name).mkdir()
            _ip("netns", "add", space)
            _ip("-n", space, "link", "set", "lo", "up")
            pair = ("type", "veth", "peer", "name", "eth0", "netns", space)
            _ip("-n", switch, "link", "add", f"port-{name}", *pair)
            _ip("-n", switch, "link", "set", f"port-{name}", "master", "br0", "up")
            _ip("-n", space, "addr", "add", f"10.0.0.{number}/24", "dev", "eth0")
            _ip("-n", space, "link", "set", "eth0", "up")
        return self

    def __exit__(self, *_: object) -> None:
        for process in self._running:
            if process.poll() is None:
                process.kill()
            process.wait()
            if process.stdout is not None:
                process.stdout.close()
        for name in (*self.names, "switch"):
            _ip("netns", "del", f"{self._prefix}-{name}")

    def slow_down(self, rate: str, delay_s: float) -> None:
        """Limits what each machine sends, and delays its packets. Not every kernel has `netem`."""
        devices, packets = {}, queue.SimpleQueue()

        def take(device: int) -> None:
            with suppress(OSError):  # the namespace is gone
                while packet := os.read(device, 2048):
                    packets.put((time.monotonic() + delay_s, packet))

        def deliver() -> None:
            while True:
                due_s, packet = packets.get()
                time.sleep(max(0, due_s - time.monotonic()))
                with suppress(OSError, KeyError):
                    os.write(devices[packet[19]], packet)  # the last byte of the destination

        for number, name in enumerate(self.names, 3):
            device = devices[number] = os.open("/dev/net/tun", os.O_RDWR)
            tunnel = f"slow{name}{os.getpid()}"
            fcntl.ioctl(device, _TUNSETIFF, struct.pack("16sH", tunnel.encode(), _PLAIN_TUN))
            _ip("link", "set", tunnel, "netns", f"{self._prefix}-{name}")
            self.run(name, f"ip link set {tunnel} up")
            self.run(name, f"ip route add 10.0.0.0/25 dev {tunnel} src 10.0.0.{number}")
            self.run(name, f"tc qdisc add dev {tunnel} root tbf rate {rate} burst 16k latency 0.1s")
            threading.Thread(target=take, args=(device,), daemon=True).start()
        threading.Thread(target=deliver, daemon=True).start()

    def start(self, machine: str, command: str) -> subprocess.Popen[str]:
        """Types a command into a terminal of a machine."""
        home = self.root / machine
        environment = {
            "PATH": f"{self.root / 'tools'}:/usr/sbin:/usr/bin:/sbin:/bin",
            "HOME": str(home),
            "PYTHONPATH": str(Path(__file__).parents[2]),
            "OMP_NUM_THREADS": "1",
            "HF_HUB_OFFLINE": "1",  # the machines reach no hub, and read its cache
            "COLUMNS": "120",
            "XDG_CACHE_HOME": os.environ.get("XDG_CACHE_HOME", str(Path.home() / ".cache")),
        }
        process = subprocess.Popen(
            ["ip", "netns", "exec", f"{self._prefix}-{machine}", "bash", "-c", f"exec {command}"],
            cwd=home,
            env=environment,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )
        self._running.append(process)
        return process

    def run(self, machine: str, command: str) -> str:
        """The same, until it is done; what it has printed.

        Raises:
            RuntimeError: if it failed.
        """
        process = self.start(machine, command)
        told, _ = process.communicate()
        if process.returncode:
            raise RuntimeError(f"{machine}$ {command}: exit status {process.returncode}\n{told}")
        return told


def _script(path: Path, text: str) -> None:
    path.write_text(text)
    path.chmod(path.stat().st_mode | stat.S_IXUSR)


def _ip(*words: str) -> None:
    subprocess.run(["ip", *words], check=True, capture_output=True)

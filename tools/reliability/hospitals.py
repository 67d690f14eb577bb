"""Machines as network namespaces behind a switch, for runs as several sites have them.

    with Machines(("a", "b", "c"), folder) as machines:
        machines.run("a", "p2pgan keys new 0 --out keys")

Each machine has an address from 10.0.0.3 on, a folder that is its home, and `p2pgan`. Root and
iproute2 are needed.

    python -m tools.reliability.hospitals mednist.zip OUT --case leaver

deals the images of a folder or zip file out to `--sites`, as `tools.studies.gossip` does, and
runs a study with the third site behind a closed port. It prints each site's digest, and the
result's distance and kinds. The run directories `OUT/a/study` and so on, and a picture are kept.
"""

import argparse
import fcntl
import json
import os
import queue
import shutil
import signal
import stat
import string
import struct
import subprocess
import sys
import threading
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, Self

import numpy as np

import p2pgan

CASES: Final = {
    "calm": "nothing happens",
    "disturbed": "`c` starts late, `a` is killed at 40 % and restarted, `b` is five times slower",
    "leaver": "`c` is killed at 60 % and stays away",
    "slow-site": "an iteration of `b` takes five times `--iteration-s`",
    "slow-link": "all links have 10 Mbit/s and a round trip of 100 ms",
}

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


# --------------------------------------------------------------------------------------------------
# A study, measured.


def _status(home: Path) -> dict[str, Any]:
    file = home / "study/study/status.json"
    return json.loads(file.read_text("utf-8")) if file.exists() else {"members": []}


def _made(home: Path) -> int:
    rows = _status(home)["members"]
    return next((row["iterations"] for row in rows if row["name"] == home.name), 0)


def _program(name: str, options: argparse.Namespace) -> str:
    """Returns the command that runs `p2pgan` at a site's speed."""
    factor = 5 if (options.case, name) == ("slow-site", "b") else 1
    slowed = f"{sys.executable} -m tools.reliability._slowed {factor * options.iteration_s}"
    return slowed if options.iteration_s else "p2pgan"


def study(machines: Machines, folders: Sequence[Path], options: argparse.Namespace) -> float:
    """Runs a study of the `folders`, and returns the seconds from its first round to its end."""
    root, case, total = machines.root, options.case, options.iterations
    for name, images in zip(machines.names, folders, strict=True):
        (root / name / "scans").symlink_to(images)
        machines.run(name, "ip rule add to 10.0.0.5 ipproto tcp dport 5550 blackhole")
    if case == "slow-link":
        machines.slow_down("10mbit", 0.05)
    terms = f"--name a --address 10.0.0.3:5550 --sites {len(folders)} --seed {options.seed}"
    terms += f" --minutes {options.minutes}" if options.minutes else f" -i {total}"
    machines.run("a", f"p2pgan study new study --data scans {terms} {options.more}")
    resume = f"{_program('a', options)} study run study >> log 2>&1"
    sites, joins = {"a": machines.start("a", resume)}, {}
    for name in machines.names[1:]:
        ticket = machines.run("a", f"p2pgan study invite study {name}").split("p2pgan1")[1].split()
        joining = f"study join study p2pgan1{ticket[0]} --data scans --yes >> log 2>&1"
        joins[name] = f"{_program(name, options)} {joining}"
    sites |= {name: machines.start(name, join) for name, join in joins.items() if name != "c"}
    time.sleep(options.late_s if case == "disturbed" else 0)
    sites["c"] = machines.start("c", joins["c"])
    times: dict[str, float] = {}
    while any(site.poll() is None for site in sites.values()):
        time.sleep(0.2)
        if any(_made(root / name) for name in sites):
            times.setdefault("begun", time.monotonic())
        if any(_status(root / name).get("digest") for name in sites):
            times.setdefault("ended", time.monotonic())
        if case == "leaver" and _made(root / "c") >= 0.6 * total:
            sites["c"].kill()
        if case == "disturbed" and "killed" not in times and _made(root / "a") >= 0.4 * total:
            sites["a"].kill()
            sites["a"].communicate()
            times["killed"], sites["a"] = time.monotonic(), machines.start("a", resume)
        if case == "disturbed" and "begun" in times and _made(root / "b") < total:
            sites["b"].send_signal(signal.SIGSTOP)
            time.sleep(0.8)
            sites["b"].send_signal(signal.SIGCONT)
    for name, site in sites.items():
        digest = _status(root / name).get("digest")
        print(f"{name}: status {site.returncode}, {_made(root / name)} iterations, digest {digest}")
    if "ended" not in times:
        raise SystemExit(f"the study has no result; see {root / 'a/log'}")
    return times["ended"] - times["begun"]


def main() -> None:
    from tools.studies import gossip, judge  # those who need only `Machines` do not load them

    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("classes", type=Path)
    parser.add_argument("out", type=Path)
    cases = "; ".join(f"{name}: {text}" for name, text in CASES.items()).replace("%", "%%")
    parser.add_argument("--case", choices=CASES, default="calm", help=cases)
    parser.add_argument("--sites", default="unlike:3", help="three or more, as in alike:6:160")
    parser.add_argument("--iterations", type=int, default=1152, help="of each site")
    parser.add_argument("--minutes", type=float, help="instead of --iterations")
    parser.add_argument("--iteration-s", type=float, default=0, help="an iteration's least time")
    parser.add_argument("--side", type=int, default=64)
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--late-s", type=float, default=200, help="how late `c` starts")
    parser.add_argument("--more", default="", help="further options of `study new`")
    options = parser.parse_args()
    if options.case == "slow-site" and not options.iteration_s:
        parser.error("the case `slow-site` needs --iteration-s")
    if options.minutes and options.case in ("disturbed", "leaver"):
        parser.error(f"the case `{options.case}` needs --iterations instead of --minutes")
    if (out := options.out.resolve()).exists():
        raise SystemExit(f"{out} exists already; name a new folder")
    training, judging = gossip.read(options.classes, options.side)
    shards = gossip.shards_of(training.labels, options.sites)
    if len(shards) < 3:
        raise SystemExit("--sites must name three or more sites")
    folders = gossip.write_sites(training, shards, out / "sites")
    with Machines(string.ascii_lowercase[: len(folders)], out) as machines:
        seconds = study(machines, folders, options)
    made = p2pgan.open(out / "a/study").sample(judge.IMAGES)
    samples = (made * 127.5 + 127.5).round().byte().numpy()
    verdict = judge.Judge(*judging)(samples)
    np.save(out / "samples.npy", samples)
    gossip.draw(samples, verdict.labels, judging, out / "samples.png")
    kinds = f"{verdict.kinds} of {len(np.unique(judging.labels))} kinds"
    print(f"{options.case}: {seconds:.0f} s, distance {verdict.distance:.0f}, {kinds}")
    print(f"samples of each class: {np.bincount(verdict.labels).tolist()}")


if __name__ == "__main__":
    main()

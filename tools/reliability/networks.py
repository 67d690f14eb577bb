"""Three daemons on networks as sites have them, each in a network namespace.

    python -m tools.reliability.networks                    # all scenes
    python -m tools.reliability.networks relay --repeat 3
    python -m tools.reliability.networks mixed --old CHECKOUT_OF_THE_SAME_PROTOCOL

Prints how long after the last node's start a vector has come over every edge in both directions,
and what the nodes say of their links. Needs root, iproute2 and nftables.
"""

import argparse
import json
import shutil
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import suppress
from datetime import datetime
from pathlib import Path
from typing import Final

from p2pgan.daemon.network.keys import create
from p2pgan.errors import RecordError
from p2pgan.inspect.terminal.sentences import way_in_words
from p2pgan.record.reader import read
from p2pgan.record.schema import LinkChanged, NodeStarted, Record, VectorReceived
from tools.reliability.hospitals import Machines

NODES: Final = ("a", "b", "c")
PATIENCE_S: Final = 90.0

Hosts = dict[str, str]
"""What the overlay file calls each machine."""


def close_port(machines: Machines, node: str, rule: str = "tcp dport 5550") -> None:
    """A firewall that drops what comes in, without an answer."""
    chain = f"chain i {{ type filter hook input priority 0; {rule} drop; }}"
    machines.run(node, f"nft 'table inet f {{ {chain}; }}'")


def mixed(machines: Machines) -> Hosts:
    """All ports are open."""
    return {node: f"10.0.0.{number}" for number, node in enumerate(machines.names, 3)}


def closed(machines: Machines) -> Hosts:
    """`a` lets no caller in."""
    close_port(machines, "a")
    return mixed(machines)


def relay(machines: Machines) -> Hosts:
    """Neither does `b`."""
    close_port(machines, "b")
    return closed(machines)


def motley(machines: Machines) -> Hosts:
    """`a` lets no caller in; `b` has a name, which is found only after a dead name server has been
    waited for; `c` has IPv6 alone, which `a` lacks."""
    machines.run("c", "ip address del 10.0.0.5/24 dev eth0")
    for node, number in (("b", 4), ("c", 5)):
        machines.run(node, f"ip address add fd00::{number}/64 dev eth0 nodad")
    for node in NODES:
        close_port(machines, node, "udp dport 53")
        etc = machines.root / node / "etc"
        etc.mkdir()
        (etc / "resolv.conf").write_text("nameserver 127.0.0.1\n")
        (etc / "nsswitch.conf").write_text("hosts: dns files\n")
        (etc / "hosts").write_text("127.0.0.1 localhost\n10.0.0.4 b.test\n")
    return closed(machines) | {"b": "b.test", "c": "[fd00::5]"}


SCENES: Final[dict[str, Callable[[Machines], Hosts]]] = {
    scene.__name__: scene for scene in (mixed, closed, relay, motley)
}


def start(machines: Machines, node: str, checkout: Path | None) -> None:
    """A daemon, which sees the files in its `etc` in the place of the system's."""
    etc = machines.root / node / "etc"
    mounts = "".join(f"mount --bind {file} /etc/{file.name}; " for file in etc.glob("*"))
    path = f"PYTHONPATH={checkout}" if checkout else ""
    options = f"--id {node} --overlay ../three.json --keys ../keys --out run -i 1000000"
    machines.start(node, f"bash -c '{mounts} exec env {path} p2pgan node start {options} &>said'")


def logged(root: Path) -> list[Record]:
    """The records of all nodes so far."""
    found: list[Record] = []
    for node in NODES:
        with suppress(RecordError):
            found += read(root / node / "run" / "nodes" / node / "events.jsonl")
    return found


def play(scene: str, root: Path, old: Path | None) -> bool:
    """Runs a scene until vectors have gone all six ways; whether they have."""
    with Machines(NODES, root) as machines:
        hosts = SCENES[scene](machines)
        nodes = [{"id": node, "address": f"tcp://{host}:5550"} for node, host in hosts.items()]
        edges = [{"source": one, "target": other} for one, other in ("ab", "bc", "ca")]
        (root / "three.json").write_text(json.dumps({"nodes": nodes, "edges": edges}))
        for node in NODES:
            create(root / "keys", node)
        for node in NODES:
            start(machines, node, old if node == "b" else None)
        first: dict[tuple[str, str], datetime] = {}
        ends_s = time.monotonic() + PATIENCE_S
        while len(first) < 2 * len(edges) and time.monotonic() < ends_s:
            time.sleep(2)
            for record in logged(root):
                if isinstance(record.body, VectorReceived):
                    first.setdefault((record.body.peer, record.node), record.wall)
    records = logged(root)
    if not first:
        raise SystemExit("".join((root / node / "said").read_text() for node in NODES))
    begun = max(record.wall for record in records if isinstance(record.body, NodeStarted))
    took_s = (max(first.values()) - begun).total_seconds()
    print(f"{scene}: {len(first)} of {2 * len(edges)} ways after {took_s:.1f} s")
    for record in records:
        if isinstance(record.body, LinkChanged):
            print(f"  {record.node}: {way_in_words(record.body)}")
    return len(first) == 2 * len(edges)


def main() -> None:
    """Reads the options; the exit status is 1 if a way was missing."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("scene", nargs="?", choices=SCENES)
    parser.add_argument("--repeat", type=int, default=1)
    parser.add_argument("--old", type=Path, help="a checkout that node `b` runs")
    options = parser.parse_args()
    if shutil.which("nft") is None:
        parser.error("expected the program `nft`: install nftables")
    results = []
    for scene in ([options.scene] if options.scene else list(SCENES)) * options.repeat:
        with tempfile.TemporaryDirectory() as folder:
            results.append(play(scene, Path(folder), options.old))
    sys.exit(not all(results))


if __name__ == "__main__":
    main()

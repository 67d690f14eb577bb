"""A real coordinator with many workers, which are stand-ins that only shake hands.

    python -m tools.reliability.crowd --workers 1000

Prints how long the coordinator takes to count them all, its memory and its open files.
"""

import argparse
import json
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Final

import zmq
from msgspec.structs import replace

from p2pgan.daemon.control import PeersAnswer, PeersRequest, request
from p2pgan.daemon.network.sockets import Context, Socket, allow_descriptors, endpoint, new_context
from p2pgan.daemon.up.supervisor import hold_port
from p2pgan.protocol.frames import decode, encode
from p2pgan.protocol.messages import Hello, Welcome

PATIENCE_S: Final = 120.0


def shake_hands(context: Context, routers: Mapping[Socket, str], hub: str) -> list[Socket]:
    """Every worker welcomes the coordinator, and calls it with the same settings."""
    poller, dealers = zmq.Poller(), []
    for router in routers:
        poller.register(router, zmq.POLLIN)
    while poller.sockets and (ready := poller.poll(int(1000 * PATIENCE_S))):
        for router, _ in ready:
            route, *frames = router.recv_multipart()
            hello, node = decode(frames)[0], routers[router]
            assert isinstance(hello, Hello)
            router.send_multipart([route, *encode(Welcome(clock=1, node=node, boot="b", round=0))])
            poller.unregister(router)
            dealers.append(context.socket(zmq.DEALER))
            dealers[-1].connect(hub)
            dealers[-1].send_multipart(encode(replace(hello, node=node, boot="b")))
    return dealers


def counted(control: str) -> int:
    """Workers that the coordinator is linked with both ways."""
    answer = request(control, PeersRequest(), PATIENCE_S)
    assert isinstance(answer, PeersAnswer)
    return sum(row.state == "ready" and row.greeted_us for row in answer.peers)


def measure(workers: int, folder: Path, context: Context, hub: str) -> str:
    """Starts the coordinator, and ends it once it has counted all."""
    routers = {context.socket(zmq.ROUTER): str(number) for number in range(workers)}
    for router in routers:
        router.bind("tcp://127.0.0.1:*")
    nodes = [{"id": node, "address": endpoint(router)} for router, node in routers.items()]
    edges = [{"source": "coordinator", "target": node} for node in routers.values()]
    overlay = {"nodes": [{"id": "coordinator", "address": hub}, *nodes], "edges": edges}
    (folder / "hub.json").write_text(json.dumps(overlay))
    words = "node start --id coordinator --algorithm fl-gan --dataset own --model mlp-digits"
    places = ["--overlay", str(folder / "hub.json"), "--out", str(folder / "run")]
    command = [sys.executable, "-m", "p2pgan", *words.split(), *places]
    log = folder / "said.txt"
    with log.open("w") as said, subprocess.Popen(command, stdout=said, stderr=said) as process:
        try:
            while not (control := re.search(r"--control (\S+)\)", log.read_text())):
                if process.poll() is not None:
                    raise SystemExit(log.read_text())
                time.sleep(0.05)
            begun_s = time.monotonic()
            dealers = shake_hands(context, routers, hub)
            while counted(control[1]) < len(dealers) and time.monotonic() < begun_s + PATIENCE_S:
                time.sleep(0.2)
            took_s, own = time.monotonic() - begun_s, Path(f"/proc/{process.pid}")
            memory = re.findall(r"VmHWM:\s+(\d+)", (own / "status").read_text())[0]
            return (
                f"{counted(control[1])} of {workers} workers counted after {took_s:.1f} s; "
                f"{int(memory) // 1024} MiB, {len(list((own / 'fd').iterdir()))} open files"
            )
        finally:
            process.kill()
            context.destroy(linger=0)


def main() -> None:
    """Reads the options, and prints one line."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--workers", type=int, default=1000)
    workers = parser.parse_args().workers
    allow_descriptors()
    with tempfile.TemporaryDirectory() as folder, hold_port(0, at="coordinator") as held:
        hub = f"tcp://127.0.0.1:{held.getsockname()[1]}"
        print(measure(workers, Path(folder), new_context(), hub))


if __name__ == "__main__":
    main()

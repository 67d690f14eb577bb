"""The files of the package that a round passes, in a daemon and in lockstep.

    python -m tools.trace_exchange

Two nodes gossip through the same iterations twice, in few rounds and in many. A function is on the
way if the added rounds add calls of it, so training steps, start and end do not count.
"""

import json
import socket
import subprocess
import sys
import threading
from collections import Counter, defaultdict
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from types import CodeType, FrameType
from unittest.mock import patch

import p2pgan
from p2pgan.cli.app import app

PACKAGE = Path(p2pgan.__file__).parent
ITERATIONS, FEW, MANY = 240, 2, 120

Commands = list[list[str]]


def lockstep(folder: Path) -> Commands:
    return [["simulate", "-n", "2", "--no-pictures", "--set", "engine.threads=1"]]


def daemons(folder: Path) -> Commands:
    nodes = []
    for node in "ab":
        with socket.create_server(("127.0.0.1", 0)) as probe:
            nodes.append({"id": node, "address": f"tcp://127.0.0.1:{probe.getsockname()[1]}"})
    overlay = folder / "two.json"
    overlay.write_text(json.dumps({"nodes": nodes, "edges": [{"source": "a", "target": "b"}]}))
    return [["node", "start", "--overlay", str(overlay), "--id", node] for node in "ab"]


def trace(out: Path, command: list[str]) -> None:
    """Runs a command, and writes how often it called each `FILE FUNCTION` of the package."""
    counts = Counter[CodeType]()

    def count(frame: FrameType, event: str, argument: object) -> None:
        counts[frame.f_code] += 1

    threading.settrace(count)
    sys.settrace(count)
    with patch("os._exit", sys.exit), suppress(SystemExit):  # how a daemon ends
        app(command, standalone_mode=False)
    sys.settrace(None)
    named = {
        f"{Path(code.co_filename).relative_to(PACKAGE)} {code.co_qualname}": times
        for code, times in counts.copy().items()
        if Path(code.co_filename).is_relative_to(PACKAGE) and code.co_name.isidentifier()
    }
    out.write_text(json.dumps(named))


def calls(commands: Callable[[Path], Commands], rounds: int) -> Counter[str]:
    """The calls of all processes of a run with so many rounds."""
    with TemporaryDirectory() as folder:
        options = ["-i", str(ITERATIONS), "--exchange-every", str(ITERATIONS // rounds)]
        options += ["--set", f"score.every={ITERATIONS}", "--out", f"{folder}/run"]
        processes = {}
        for number, command in enumerate(commands(Path(folder))):
            out = Path(folder, f"{number}.calls")
            words = [sys.executable, __file__, str(out), *command, *options]
            processes[out] = subprocess.Popen(words, stdout=subprocess.DEVNULL)
        for process in processes.values():
            process.wait()
        return sum((Counter(json.loads(out.read_text())) for out in processes), Counter())


def main() -> None:
    for commands in (lockstep, daemons):
        files = defaultdict(list)
        for name, added in (calls(commands, MANY) - calls(commands, FEW)).items():
            if added >= (MANY - FEW) / 2:
                path, function = name.split()
                files[path].append(function)
        print(f"{commands.__name__}: {len(files)} files")
        for path, functions in sorted(files.items()):
            print(f"  {path}: {' '.join(functions)}")


if __name__ == "__main__":
    if sys.argv[1:]:
        trace(Path(sys.argv[1]), sys.argv[2:])
    else:
        main()

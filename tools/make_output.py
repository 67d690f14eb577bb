"""Runs the worked examples of the guides, and writes what they print into their pages.

    python -m tools.make_output [GUIDE ...]

A page asks for output with the line `<!-- recorded output -->` and a `text` block right below it.
The block gets all that the last command above it prints, or only its results with
`<!-- recorded stdout -->`. The commands of a page run in an empty folder, from the first one to the
last that is recorded. All guides take 20 minutes on one core, most of them in `masks`.
"""

import argparse
import os
import re
import shlex
import socket
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.docs.pages import GUIDES, RECORDED, ROOT, files, seal, typed

PLACES = ("P2PGAN_DATA_DIR", "P2PGAN_WEIGHTS_DIR")
"""The only variables of p2pgan that the commands get, because the others change settings."""

SITES = {"a": "east", "b": "north", "c": "south"}
"""The example site whose images each machine has in its folder `scans`."""

DEADLINE_S = 1800


class Terminal(ExitStack):
    """Runs a guide's commands in an empty folder, with a subfolder for each machine.

    Nodes in the background get free ports, and the next other command waits for their progress.
    """

    def __init__(self) -> None:
        super().__init__()
        self.folder = Path(self.enter_context(TemporaryDirectory()))
        self._starting: list[subprocess.Popen[str]] = []

    def run(self, machine: str, command: str, *, with_stderr: bool = False) -> str:
        """Returns what the command prints, and ends the script if it fails."""
        if machine and not (self.folder / machine).exists():
            self._make_machines()
        command = re.sub(r"\d+(\.\d+){3}:\d+", lambda _: free_address(), command)
        if command.endswith(" &"):
            self._starting.append(self._start(machine, command[:-2], with_stderr=True))
            return ""
        while self._starting:
            if not any(line.startswith("iteration ") for line in self._starting.pop().stdout or ()):
                sys.exit(f"a node has ended before `{command}`")
        process = self._start(machine, command, with_stderr=with_stderr)
        printed, errors = process.communicate("", timeout=DEADLINE_S)
        if process.returncode:
            sys.exit(f"`{command}` has failed:\n{printed}{errors or ''}")
        return printed

    def _start(self, machine: str, command: str, *, with_stderr: bool) -> subprocess.Popen[str]:
        variables = {
            name: value
            for name, value in os.environ.items()
            if name in PLACES or not name.startswith("P2PGAN_")
        }
        variables["PYTHONPATH"] = os.pathsep.join([str(ROOT), *sys.path])
        process = subprocess.Popen(
            [sys.executable, "-u", "-m", *shlex.split(command)],
            cwd=self.folder / machine,
            env=variables | {"COLUMNS": "100"},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT if with_stderr else subprocess.PIPE,
            text=True,
        )
        self.enter_context(process)
        self.callback(process.kill)
        return process

    def _make_machines(self) -> None:
        self.run("", "p2pgan data example")
        for machine, site in SITES.items():
            (self.folder / machine).mkdir()
            (self.folder / site).rename(self.folder / machine / "scans")


def free_address() -> str:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return f"127.0.0.1:{probe.getsockname()[1]}"


def record(guide: str) -> None:
    page, done = GUIDES[guide], 0

    def filled(block: re.Match[str]) -> str:
        nonlocal done
        above = block.string[: block.start()]
        *earlier, last = typed(above)[done:]
        done += len(earlier) + 1
        for machine, command in earlier:
            terminal.run(machine, command)
        printed = terminal.run(*last, with_stderr=block["streams"] == "output")
        text = "".join(f"{line.rstrip()}\n" for line in printed.splitlines()).strip("\n") + "\n"
        return f"<!-- recorded {block['streams']} {seal(above, text)} -->\n```text\n{text}```"

    with Terminal() as terminal:
        for name, text in files(guide).items():
            (terminal.folder / name).write_text(text, "utf-8")
        page.write_text(RECORDED.sub(filled, page.read_text("utf-8")), "utf-8")


def main() -> None:
    guides = [name for name, page in GUIDES.items() if RECORDED.search(page.read_text("utf-8"))]
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("guides", nargs="*", metavar="GUIDE", help=f"of {', '.join(guides)}")
    chosen = parser.parse_args().guides or guides
    if unknown := [name for name in chosen if name not in guides]:
        parser.error(f"`{unknown[0]}` has no recorded output; choose from {', '.join(guides)}")
    for guide in chosen:
        print(guide, flush=True)
        record(guide)


if __name__ == "__main__":
    main()

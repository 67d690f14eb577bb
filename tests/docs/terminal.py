"""Follows a guide in an empty folder: writes its files, runs its commands and its Python.

Runs are shortened to a hundredth. The environment (`BRIEF`) sets the length of every new run, and
`-i N` is divided likewise, except for background jobs, which the guide stops itself. Loopback ports
are replaced with free ones.
"""

import os
import re
import shlex
import signal
import subprocess
import sys
import time
from collections import defaultdict
from contextlib import ExitStack
from pathlib import Path
from unittest.mock import patch

from typer.testing import CliRunner

from p2pgan.cli.app import app
from p2pgan.gan.losses import OWN_LOSSES
from p2pgan.gan.model import OWN_MODELS
from p2pgan.mixing.algorithms import OWN_ALGORITHMS
from p2pgan.mixing.robust import OWN_RULES
from tests.daemon.forked import DEADLINE_S, Forked
from tests.docs.pages import FILE_NAME, ROOT, blocks, files, prompts
from tests.ports import free_port

NOT_RUN = {
    "tools/demo": "installs packages",
    "pip install -c ": "downloads packages",
    "pip install 'p2pgan": "downloads packages",
    "pip wheel ": "downloads its build tools",
    "tools/test": "runs this test",
    "p2pgan data download ": "downloads a data set",
    "p2pgan simulate --clock virtual --train none -n 10000 ": "takes minutes",
    "torchrun --nnodes 2 ": "needs another machine",
    "p2pgan compare --cluster slurm ": "needs Slurm",
    "hf download timm/resnet": "downloads weights",
    "hf download timm/efficientnet": "downloads weights",
    "hf download facebook/": "downloads weights",
    "ssh ": "needs another machine",
    "p2pgan dashboard --member ": "needs another machine",
}
"""The start of each command that is only parsed, and why."""

BRIEF = {"iterations": 30, "score": {"samples": 20, "final_samples": 0, "times": 1}}
VARIABLES = {"P2PGAN_ITERATIONS": str(BRIEF["iterations"])} | {
    f"P2PGAN_SCORE__{key.upper()}": str(value) for key, value in BRIEF["score"].items()
}


def p2pgan(arguments):
    """Runs a command as if in a new process, which has loaded no user code."""
    for registry in (OWN_ALGORITHMS, OWN_RULES, OWN_LOSSES, OWN_MODELS):
        registry._values.clear()
    return CliRunner().invoke(app, shlex.split(arguments))


def done(arguments):
    """The stdout of a command that must succeed."""
    result = p2pgan(arguments)
    assert result.exit_code == 0, (arguments, result.output, result.exception)
    return result.stdout


def wait_until(condition, *jobs):
    """Polls a condition that running jobs will bring about."""
    deadline_s = time.monotonic() + DEADLINE_S
    while not condition():
        is_waiting = time.monotonic() < deadline_s and all(job.poll() is None for job in jobs)
        assert is_waiting, [job.output for job in jobs]
        time.sleep(0.05)


def wait_for_mixing(folder, jobs):
    """Waits until as many live daemons below the folder have mixed a vector as there are jobs."""

    def count():
        logs = [log.read_bytes() for log in folder.rglob("events.jsonl")]
        return sum(b'"vector_mixed"' in log and b'"node_stopped"' not in log for log in logs)

    wait_until(lambda: count() >= len(jobs), *jobs)


def write_files(guide):
    for name, text in files(guide).items():
        Path(name).write_text(text)


def follow(guide):
    """Does all that a guide says, in the working directory; returns the stdout of each command."""
    write_files(guide)
    printed, names = {}, {}
    with Terminal() as terminal:
        for language, text in blocks(guide):
            if language == "python" and not FILE_NAME.match(text):
                exec(text, names)
            for machine, command, shown in prompts(text):
                if guide == "README" and machine:  # `test_groups.py` runs a group
                    continue
                if not command.startswith(tuple(NOT_RUN)):
                    printed[command] = terminal.run(command)
                    shown = terminal.with_free_ports(shown)
                    assert not shown or printed[command] == shown, printed[command]
            wait_for_mixing(Path(), terminal.jobs)
        assert not terminal.jobs, "the guide leaves daemons running"
    return printed


class Terminal(ExitStack):
    """A shell with background jobs, which are killed when it closes."""

    def __init__(self):
        super().__init__()
        self.jobs, self._ports = [], defaultdict(free_port)

    def run(self, command):
        hosts = re.findall(r"(?<=://)[^:/ ]+|\d+(?:\.\d+){3}", command)
        assert set(hosts) <= {"127.0.0.1"}, f"needs another machine: {command}"
        command = self.with_free_ports(command)
        with patch.dict(os.environ, VARIABLES if _begins_a_run(command) else {}):
            if command.endswith(" &"):
                return self.jobs.append(self._start(command.removesuffix(" &")))
            return self._foreground(re.sub(r"( -i \d+)00\b", r"\1", command))

    def _foreground(self, command):
        match command.split():
            case ["wait"]:
                return "".join(_output(self.jobs.pop()) for _ in list(self.jobs))
            case ["p2pgan", "dashboard", *_]:
                server = self._start(command)
                wait_until(lambda: "?token=" in server.output, server)
                os.kill(server.pid, signal.SIGINT)
                assert server.wait() in (0, 130), server.output
                return server.output
            case ["p2pgan", *words] if {">", ">>"}.isdisjoint(words):
                return done(command.removeprefix("p2pgan "))
        path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
        variables = os.environ | {"PATH": path, "PYTHONPATH": str(ROOT)}
        return subprocess.check_output(command, shell=True, env=variables, text=True)

    def _start(self, command):
        return self.enter_context(Forked("-m", *shlex.split(command)))

    def with_free_ports(self, command):
        return re.sub(r"(?<=127\.0\.0\.1:)\d+", lambda port: str(self._ports[port[0]]), command)


def _begins_a_run(command):
    """False if it takes the settings of a run or a comparison that exists."""
    out = re.search(r"--out (\S+)", command)
    is_extension = out and Path(out[1], "compare.toml").exists()
    return not (is_extension or "--resume" in command or "--join" in command)


def _output(job):
    assert job.wait() == 0, job.output
    return job.output

"""A process removes its own temporary folders when it exits, and never those of its parent."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

import p2pgan

PROGRAM = """
import os, signal, sys
from p2pgan.temporary import exit_at_once, temporary_folder
from p2pgan.cli.interrupts import ended_by_interrupt

def interrupt(_):
    with ended_by_interrupt():
        signal.raise_signal(signal.SIGINT)

(file := temporary_folder() / "of the parent").touch()
if os.fork() == 0:
    (temporary_folder() / "of the child").touch()
else:
    os.wait()
    print(file.exists(), flush=True)
{ending}(130)
"""


@pytest.mark.parametrize("ending", ["sys.exit", "exit_at_once", "interrupt"])
def test_each_process_removes_its_own_folders(tmp_path, ending):
    command = [sys.executable, "-c", PROGRAM.format(ending=ending)]
    environment = os.environ | {"TMPDIR": str(tmp_path)}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout, done.stderr) == (130, "True\n", "")
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize("call", ["os._exit(", "mkdtemp("])
def test_only_one_module_calls_os_exit_or_mkdtemp(call):
    files = Path(p2pgan.__file__).parent.rglob("*.py")
    assert [file.name for file in files if call in file.read_text("utf-8")] == ["temporary.py"]

"""The ways of Windows, against stand-ins. `python -m tools.windows` tries them under wine."""

import io
import socket
import stat
import subprocess
import sys
import threading
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from p2pgan import files as files
from p2pgan.daemon.control_socket import ControlSocket, ask, check_alive, path_of
from p2pgan.errors import TransportError
from p2pgan.system import local_sockets, shell

SIMULATION = """
import sys
from p2pgan.cli.app import app
words = "simulate -n 2 -i 1 --no-pictures --set score.samples=8 --set score.times=1"
app(words.split(), standalone_mode=False)
import p2pgan.api.simulation
print([name for name in sys.modules if name.startswith(("zmq", "p2pgan.daemon"))])
"""


@pytest.mark.slow
def test_a_simulation_imports_no_daemon(tmp_path):
    command = [sys.executable, "-c", SIMULATION]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=True)
    assert done.stdout.splitlines()[-1] == "[]"


def test_redirected_output_takes_any_character(monkeypatch):
    pipe = io.TextIOWrapper(io.BytesIO(), "cp1252", "surrogateescape", write_through=True)
    monkeypatch.setattr(shell, "sys", SimpleNamespace(platform="win32", stdout=pipe, stderr=None))
    shell.encode_any_text({})
    pipe.write("ε → 1")
    assert pipe.buffer.getvalue().decode() == "ε → 1"


@pytest.fixture
def control(monkeypatch):
    monkeypatch.setattr(local_sockets, "has_unix_sockets", lambda: False)
    made = ControlSocket()
    yield made
    made.close()


def test_a_control_port_hears_only_who_can_read_its_file(control):
    file = Path(path_of(control.address))
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    port, password = file.read_bytes().split()
    for words in (b"stop", password[:-1], password[:-1] + b"_stop", password, b"stop" + password):
        with socket.create_connection(("127.0.0.1", int(port))) as stranger:
            stranger.sendall(words)
    answers = []
    owner = threading.Thread(target=lambda: answers.append(ask(control.address, b"status", 60)))
    owner.start()
    while owner.is_alive() or len(control.awaited()) > 1:
        if (request := control.look()) is not None:
            assert request == b"status"
            control.answer(b"fine")
    assert answers == [b"fine"]


def test_the_port_of_a_killed_node_is_not_asked_even_if_another_program_has_it(control, tmp_path):
    check_alive(control.address)
    (left := tmp_path / "left.sock").write_bytes(Path(path_of(control.address)).read_bytes())
    with pytest.raises(TransportError, match="no longer running"):
        check_alive(f"ipc://{left}")


@pytest.mark.parametrize(("refusals", "is_replaced"), [(0, True), (30, True), (999, False)])
def test_replacing_waits_a_while_for_a_reader(monkeypatch, refusals, is_replaced):
    monkeypatch.setattr(files, "sys", SimpleNamespace(platform="win32"))
    monkeypatch.setattr(files, "_AGAIN_S", 0)
    source = Mock(**{"replace.side_effect": [*[PermissionError()] * refusals, None]})
    if is_replaced:
        files.replace_file(source, Path("target"))
        assert source.replace.call_count == refusals + 1
    else:
        with pytest.raises(PermissionError):
            files.replace_file(source, Path("target"))


@pytest.mark.parametrize(
    ("word", "quoted"), [(r"runs\é-1", r"runs\é-1"), (r"C:\My runs", r'"C:\My runs"'), ("", '""')]
)
def test_a_path_is_quoted_for_cmd_and_powershell(monkeypatch, word, quoted):
    monkeypatch.setattr(shell, "sys", SimpleNamespace(platform="win32"))
    assert shell.quoted(word) == quoted

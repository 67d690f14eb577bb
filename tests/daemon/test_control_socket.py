"""Questions of a process's owner over a real local socket."""

import os
import socket
import stat
import subprocess
import sys
import tempfile
import threading
from pathlib import Path

import pytest

from p2pgan.daemon import control_socket
from p2pgan.daemon.control_socket import ASKERS_MAX, MAX_BYTES, ControlSocket, ask
from p2pgan.errors import TransportError


@pytest.fixture
def open_desk():
    made = ControlSocket()
    yield made
    made.close()


def connected(to):
    asker = socket.socket(socket.AF_UNIX)
    asker.connect(control_socket.path_of(to.address))
    return asker


def is_cut(asker):
    """Says some more; whether nobody listens."""
    try:
        asker.send(b"x" * 1000)
    except BlockingIOError:
        return False
    except OSError:
        return True
    return False


def whole(made):
    """Looks until a question is whole."""
    while True:
        made.wake()
        if (body := made.look()) is not None:
            return body


def asked(made, body):
    """Asks from another thread; what returns the answer."""
    answers = []
    thread = threading.Thread(target=lambda: answers.append(ask(made.address, body, 30.0)))
    thread.start()

    def answer():
        thread.join()
        return answers[0]

    return answer


def test_a_question_of_any_size_is_answered(open_desk):
    for size in (1, MAX_BYTES):
        answer = asked(open_desk, b"?" * size)
        assert whole(open_desk) == b"?" * size
        open_desk.answer(b"!" * size)
        assert answer() == b"!" * size


def test_one_question_after_the_other(open_desk):
    answers = [asked(open_desk, bytes([letter])) for letter in b"ab"]
    for _ in answers:
        open_desk.answer(whole(open_desk).upper())
    assert [answer() for answer in answers] == [b"A", b"B"]


def test_who_says_too_much_or_goes_is_forgotten(open_desk):
    with connected(open_desk) as chatty:
        chatty.settimeout(0.0)
        while not is_cut(chatty):
            assert open_desk.look() is None
    silent = [connected(open_desk) for _ in range(2 * ASKERS_MAX)]
    for _ in silent:
        assert open_desk.look() is None
    answer = asked(open_desk, b"after all")
    assert whole(open_desk) == b"after all"
    for one in silent:
        one.close()
    open_desk.answer(b"yes")
    assert answer() == b"yes"


def test_it_lives_on_when_no_descriptor_is_left(open_desk, monkeypatch):
    monkeypatch.setattr(control_socket, "DEAF_S", 0.0)
    answer = asked(open_desk, b"later")
    accept = socket.socket.accept
    refusals = iter([OSError(24, os.strerror(24))] * 3)

    def refusing(self):
        for refusal in refusals:
            raise refusal
        return accept(self)

    monkeypatch.setattr(socket.socket, "accept", refusing)
    assert whole(open_desk) == b"later"
    assert next(refusals, None) is None, "it was never refused"
    open_desk.answer(b"now")
    assert answer() == b"now"


def test_a_socket_that_says_nothing_is_no_answer():
    address = control_socket.new_address()
    with socket.socket(socket.AF_UNIX) as deaf:
        deaf.bind(control_socket.path_of(address))
        deaf.listen()
        with pytest.raises(TransportError, match=r"within 0\.05 s"):
            ask(address, b"?", 0.05)
    control_socket.remove(address)


def test_an_answer_may_be_longer_than_a_socket_takes_at_once(open_desk):
    answers, long = [], bytes(range(256)) * 8000
    thread = threading.Thread(target=lambda: answers.append(ask(open_desk.address, b"?", 60.0)))
    thread.start()
    whole(open_desk)
    open_desk.answer(long)
    while thread.is_alive():
        assert open_desk.look() is None
    assert answers == [long]


@pytest.fixture
def temporary(monkeypatch):
    """A machine without a runtime folder. Its temporary files have a path that a socket fits in."""
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        monkeypatch.setenv("XDG_RUNTIME_DIR", f"{folder}/none")
        monkeypatch.setattr("tempfile.tempdir", folder)
        yield Path(folder)


@pytest.fixture
def listening(temporary):
    """An address where somebody listens."""
    address = control_socket.new_address()
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(address.removeprefix("ipc://"))
        listener.listen()
        yield address


def folder_of(address):
    return Path(address.removeprefix("ipc://")).parent


def dead_pid():
    ended = subprocess.Popen([sys.executable, "-c", ""])
    ended.wait()
    return ended.pid


def test_the_runtime_folder_comes_first(temporary, monkeypatch):
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(temporary))
    assert folder_of(control_socket.new_address()) == temporary / "p2pgan"


def test_else_the_folder_is_among_the_temporary_files(temporary):
    folder = folder_of(control_socket.new_address())
    assert folder == temporary / f"p2pgan-{os.getuid()}"
    assert stat.S_IMODE(folder.stat().st_mode) == 0o700


def test_two_addresses_differ(temporary):
    assert control_socket.new_address() != control_socket.new_address()


def test_a_path_that_is_too_long_is_not_taken(temporary, monkeypatch):
    deep = temporary / ("x" * 90)
    deep.mkdir()
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(deep))
    assert folder_of(control_socket.new_address()).parent == temporary
    monkeypatch.setattr("tempfile.tempdir", str(deep))
    with pytest.raises(TransportError, match="too long"):
        control_socket.new_address()


def test_a_folder_that_others_may_enter_is_closed(temporary):
    folder = temporary / f"p2pgan-{os.getuid()}"
    folder.mkdir(mode=0o755)
    control_socket.new_address()
    assert stat.S_IMODE(folder.stat().st_mode) == 0o700


def test_a_link_or_a_file_in_its_place_is_refused(temporary):
    """Both may be somebody else's, who waits for us to use them."""
    place = temporary / f"p2pgan-{os.getuid()}"
    place.symlink_to(temporary)
    with pytest.raises(TransportError, match="belongs to you"):
        control_socket.new_address()
    place.unlink()
    place.write_text("")
    with pytest.raises(TransportError, match="belongs to you"):
        control_socket.new_address()


@pytest.mark.skipif(os.getuid() != 0, reason="only root can give a folder away")
def test_a_folder_of_somebody_else_is_refused(temporary):
    place = temporary / f"p2pgan-{os.getuid()}"
    place.mkdir()
    os.chown(place, 65534, 65534)
    with pytest.raises(TransportError, match="belongs to you"):
        control_socket.new_address()


def test_who_listens_is_alive(listening):
    control_socket.check_alive(listening)


def test_who_was_killed_is_gone_and_so_is_who_never_was(temporary):
    address = control_socket.new_address()
    with pytest.raises(TransportError, match="no longer running"):
        control_socket.check_alive(address)
    with socket.socket(socket.AF_UNIX) as killed:
        killed.bind(address.removeprefix("ipc://"))
    with pytest.raises(TransportError, match="no longer running"):
        control_socket.check_alive(address)


def test_tcp_waits_for_keys():
    with pytest.raises(TransportError, match="`ssh`"):
        control_socket.check_alive("tcp://127.0.0.1:5550")
    with pytest.raises(TransportError, match="`--run DIR`"):
        control_socket.check_alive("foo")


def test_what_the_killed_leave_behind_is_swept(listening):
    """But nobody's who lives, or listens in another process namespace."""
    folder = folder_of(listening)
    stale = folder / f"{dead_pid()}-00000000.sock"
    foreign = folder / f"{dead_pid()}-00000001.sock"
    starting = folder / f"{os.getpid()}-00000002.sock"
    strange = folder / "not-ours.sock"
    strange.write_text("")
    with (
        socket.socket(socket.AF_UNIX) as elsewhere,
        socket.socket(socket.AF_UNIX) as killed,
        socket.socket(socket.AF_UNIX) as bound,
    ):
        killed.bind(str(stale))
        bound.bind(str(starting))
        elsewhere.bind(str(foreign))
        elsewhere.listen()
        killed.close()
        control_socket.new_address()
        assert {path.name for path in folder.iterdir()} == {
            foreign.name, starting.name, strange.name, Path(listening).name
        }  # fmt: skip

"""Tries what `p2pgan/system/` does differently under Windows. `tools.windows` runs it there."""

import socket
import subprocess
import sys
import threading
from datetime import UTC, datetime
from pathlib import Path

from p2pgan import files as files
from p2pgan.daemon.control_socket import ControlSocket, ask, check_alive, path_of
from p2pgan.errors import RecordError, TransportError
from p2pgan.files import made_whole, write_atomic
from p2pgan.record.parts import old_parts
from p2pgan.record.schema import NodeStarted
from p2pgan.record.writer import RecordWriter
from p2pgan.system import locks

HOLDER = """
import pathlib, sys
from p2pgan.system.locks import alone_in
from p2pgan.daemon.control_socket import ControlSocket
with alone_in(pathlib.Path(), RuntimeError):
    control = ControlSocket()
    print(control.address, flush=True)
    sys.stdin.read()
"""


def is_alive(address: str) -> bool:
    try:
        check_alive(address)
    except TransportError:
        return False
    return True


def a_lock_and_a_control_socket_end_with_their_process() -> None:
    pipes = dict.fromkeys(("stdin", "stdout"), subprocess.PIPE)
    with subprocess.Popen([sys.executable, "-c", HOLDER], text=True, **pipes) as holder:
        address = holder.stdout.readline().strip()
        assert locks.is_in_use(Path())
        assert is_alive(address)
        holder.kill()
    assert not locks.is_in_use(Path())
    assert not is_alive(address)
    with locks.alone_in(Path(), RuntimeError):
        assert locks.is_in_use(Path())
    assert not Path(locks.LOCK_FILE).exists()


def the_control_socket_hears_only_who_can_read_its_file() -> None:
    control, answers = ControlSocket(), []
    file = Path(path_of(control.address))
    assert not files.exposure(file)
    with socket.create_connection(("127.0.0.1", int(file.read_bytes().split()[0]))) as stranger:
        stranger.sendall(b"x" * 100)
        stranger.shutdown(socket.SHUT_WR)
        owner = threading.Thread(target=lambda: answers.append(ask(control.address, b"?", 60)))
        owner.start()
        while owner.is_alive():
            if (request := control.look()) is not None:
                assert request == b"?"
                control.answer(b"!")
    control.close()
    assert answers == [b"!"]
    assert not file.exists()


def a_secret_file_is_closed_to_others() -> None:
    (file := Path("secret")).write_bytes(b"key")
    assert files.exposure(file)
    files.keep_secret(file)
    assert not files.exposure(file)
    assert file.read_bytes() == b"key"


def a_file_is_replaced_once_its_reader_has_closed_it() -> None:
    (file := Path("read")).write_bytes(b"old")
    threading.Timer(0.5, file.open("rb").close).start()
    write_atomic(file, b"new", RecordError)
    assert file.read_bytes() == b"new"


def an_empty_folder_is_filled() -> None:
    (folder := Path("empty")).mkdir()
    with made_whole(folder, RecordError) as part:
        (part / "class").mkdir(parents=True)
    assert [path.name for path in folder.iterdir()] == ["class"]


def a_log_is_rotated() -> None:
    log = Path("events.jsonl")
    with RecordWriter(log, "run", "0", wall=lambda: datetime.now(UTC), time_s=float) as writer:
        writer.part_at(1)
        writer.write(NodeStarted())
    assert old_parts(log)


if __name__ == "__main__":
    for trial in (
        a_lock_and_a_control_socket_end_with_their_process,
        the_control_socket_hears_only_who_can_read_its_file,
        a_secret_file_is_closed_to_others,
        a_file_is_replaced_once_its_reader_has_closed_it,
        an_empty_folder_is_filled,
        a_log_is_rotated,
    ):
        trial()
        print("ok:", trial.__name__.replace("_", " "))

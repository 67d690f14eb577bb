"""Downloads from a server on this machine: mirrors, checksums, archives."""

import contextlib
import gzip
import hashlib
import io
import os
import tarfile
import threading
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from p2pgan.data.benchmarks import catalog
from p2pgan.data.benchmarks.catalog import Remote
from p2pgan.data.benchmarks.download import download, fetch, is_original, verify
from p2pgan.data.benchmarks.read import read_plain
from p2pgan.errors import DataError

CONTENTS = bytes(range(256)) * 4000
"""About a megabyte: several chunks."""


@dataclass
class Server:
    """An HTTP server that serves `files` and remembers what it was asked."""

    url: str = ""
    files: dict[str, bytes] = field(default_factory=dict)
    asked: list[str] = field(default_factory=list)
    cut_after_bytes: int | None = None
    """Close the connection after so many bytes of a body."""

    def remote(self, *folders, name="file.gz", body=CONTENTS):
        sha256 = hashlib.sha256(body).hexdigest()
        return Remote(name, sha256, tuple(f"{self.url}/{each}/" for each in folders))


def handler_of(server):
    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            server.asked.append(self.path)
            body = server.files.get(self.path)
            if body is None:
                self.send_error(404)
                return
            self.send_response(200)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            with contextlib.suppress(ConnectionError):  # the client may hang up
                self.wfile.write(body[: server.cut_after_bytes])

        def log_message(self, format, *args):
            del format, args

    return Handler


@pytest.fixture
def server():
    state = Server()
    http = ThreadingHTTPServer(("127.0.0.1", 0), handler_of(state))
    state.url = f"http://127.0.0.1:{http.server_port}"
    thread = threading.Thread(target=http.serve_forever, kwargs={"poll_interval": 0.01})
    thread.start()
    yield state
    http.shutdown()
    http.server_close()
    thread.join()


def test_the_next_mirror_is_tried(server, tmp_path):
    """The first does not have it, the second has something else of the same length."""
    server.files["/bad/file.gz"] = CONTENTS[::-1]
    server.files["/good/file.gz"] = CONTENTS
    fetch(server.remote("absent", "bad", "good"), tmp_path / "file.gz")
    assert (tmp_path / "file.gz").read_bytes() == CONTENTS
    assert server.asked == [
        "/absent/file.gz",
        "/bad/file.gz",
        "/good/file.gz",
    ]


def test_all_mirrors_down_is_one_line_with_each_reason(server, tmp_path):
    server.files["/bad/file.gz"] = CONTENTS[::-1]
    (tmp_path / "file.gz").write_bytes(b"what was there before")
    with pytest.raises(DataError) as caught:
        fetch(server.remote("absent", "bad"), tmp_path / "file.gz")
    line = str(caught.value)
    assert "`file.gz`" in line
    assert f"{server.url}/absent/: 404" in line
    assert f"{server.url}/bad/: the SHA-256" in line
    assert "\n" not in line
    assert (tmp_path / "file.gz").read_bytes() == b"what was there before"


def test_a_broken_connection_leaves_nothing_behind(server, tmp_path):
    server.files["/a/file.gz"], server.cut_after_bytes = CONTENTS, 1000
    with pytest.raises(DataError, match=r"cannot download.*check the network"):
        fetch(server.remote("a"), tmp_path / "file.gz")
    assert not [*tmp_path.iterdir()]


def tiny_catalog(monkeypatch, server):
    """MNIST of four tiny files, served by the server; returns their contents by file name."""
    remotes, contents = [], {}
    for number, stem in enumerate(catalog.CONTENTS["mnist"]):
        plain = bytes([number]) * 100
        contents[f"{stem}.gz"] = gzip.compress(plain, mtime=0)
        server.files[f"/m/{stem}.gz"] = contents[f"{stem}.gz"]
        remotes.append(server.remote("m", name=f"{stem}.gz", body=contents[f"{stem}.gz"]))
        monkeypatch.setitem(catalog.CONTENTS["mnist"], stem, hashlib.sha256(plain).hexdigest())
    monkeypatch.setitem(catalog.REMOTES, "mnist", tuple(remotes))
    return contents


def test_a_data_set_is_fetched_once(server, tmp_path, monkeypatch):
    contents = tiny_catalog(monkeypatch, server)
    paths = download("mnist", tmp_path / "new" / "folder")
    assert {path.name: path.read_bytes() for path in paths} == contents
    assert len(server.asked) == 4
    assert download("mnist", tmp_path / "new" / "folder") == paths
    assert len(server.asked) == 4, "nothing is fetched twice"


def test_only_damaged_files_are_fetched_again(server, tmp_path, monkeypatch):
    contents = tiny_catalog(monkeypatch, server)
    paths = download("mnist", tmp_path)
    paths[2].write_bytes(paths[2].read_bytes()[:-3])
    del server.asked[:]
    download("mnist", tmp_path)
    assert server.asked == [f"/m/{paths[2].name}"]
    assert paths[2].read_bytes() == contents[paths[2].name]


def test_the_embedded_data_set_needs_no_download(tmp_path):
    assert download("digits", tmp_path) == []


def test_an_unknown_data_set_gets_the_nearest_match(tmp_path):
    with pytest.raises(DataError, match="did you mean `mnist`"):
        download("mnits", tmp_path)


def test_a_folder_that_cannot_be_made_is_a_data_error(tmp_path):
    (tmp_path / "file").write_bytes(b"")
    with pytest.raises(DataError, match="Not a directory"):
        download("mnist", tmp_path / "file")


def archive(members):
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w:gz") as tar:
        for name, body in members.items():
            info = tarfile.TarInfo(name)
            info.size = len(body)
            tar.addfile(info, io.BytesIO(body))
    return buffer.getvalue()


@pytest.fixture
def small_batches(monkeypatch):
    """CIFAR-10 batches of one record each, by name in the archive."""
    monkeypatch.setattr("p2pgan.data.benchmarks.download.CIFAR_BATCH_BYTES", 3073)
    bodies = {stem: bytes([n]) * 3073 for n, stem in enumerate(catalog.CONTENTS["cifar10"])}
    for stem, body in bodies.items():
        monkeypatch.setitem(catalog.CONTENTS["cifar10"], stem, hashlib.sha256(body).hexdigest())
    return {f"cifar-10-batches-bin/{stem}": body for stem, body in bodies.items()}


def test_cifar_is_fetched_unpacked_and_not_fetched_again(
    server, tmp_path, small_batches, monkeypatch
):
    body = archive({"../evil": b"x", "cifar-10-batches-bin/readme.html": b"x"} | small_batches)
    server.files["/c/cifar-10-binary.tar.gz"] = body
    remote = server.remote("c", name="cifar-10-binary.tar.gz", body=body)
    monkeypatch.setitem(catalog.REMOTES, "cifar10", (remote,))
    paths = download("cifar10", tmp_path)
    assert [path.name for path in paths] == [f"{stem}.gz" for stem in catalog.CONTENTS["cifar10"]]
    assert os.listdir(tmp_path) == ["cifar-10-batches-bin"], "the archive is removed"
    assert download("cifar10", tmp_path) == paths
    assert len(server.asked) == 1


def bless(monkeypatch, data_dir):
    """Declares the tiny files to be the publishers' own."""
    for stem in catalog.CONTENTS["mnist"]:
        plain = read_plain(data_dir / "mnist" / f"{stem}.gz", limit_bytes=10**6, name="mnist")
        sha256 = hashlib.sha256(plain).hexdigest()
        monkeypatch.setitem(catalog.CONTENTS["mnist"], stem, sha256)


def test_a_data_set_as_published_has_nothing_to_note_but_its_size(write_mnist, monkeypatch):
    data_dir = write_mnist(30, 10)
    bless(monkeypatch, data_dir)
    state = verify("mnist", data_dir)
    assert state.state == "present"
    assert state.note == "30 of 60,000 training images, 10 of 10,000 test images"


def test_other_contents_of_the_right_form_are_noted(write_mnist, monkeypatch):
    """A re-encoded copy may be used, but its user should know."""
    data_dir = write_mnist(30, 10)
    bless(monkeypatch, data_dir)
    monkeypatch.setitem(catalog.CONTENTS["mnist"], "t10k-images-idx3-ubyte", "0" * 64)
    state = verify("mnist", data_dir)
    assert state.state == "present"
    assert state.note.endswith("; not as published: `t10k-images-idx3-ubyte`")


@pytest.mark.parametrize(("damage", "said"), [("truncate", "corrupt"), ("remove", "missing")])
def test_a_damaged_or_absent_file_is_named(write_mnist, damage, said):
    data_dir = write_mnist()
    path = data_dir / "mnist" / "train-images-idx3-ubyte.gz"
    if damage == "truncate":
        path.write_bytes(path.read_bytes()[:-20])
    else:
        path.unlink()
    state = verify("mnist", data_dir)
    assert state.state == said
    assert "train-images-idx3-ubyte" in state.note
    assert not is_original(data_dir / "mnist", "mnist", "train-images-idx3-ubyte")


def test_an_unknown_name_is_an_error(tmp_path):
    with pytest.raises(DataError, match="did you mean `cifar10`"):
        verify("cifar", tmp_path)

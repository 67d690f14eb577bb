"""Fetching pretrained weights from a hub on the loopback interface that is slow, dead or wrong."""

import hashlib
import os
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import huggingface_hub
import pytest

from p2pgan.errors import CheckpointError, ConfigError, P2PGanError
from p2pgan.gan.scoring import hub as _hub
from p2pgan.gan.scoring.resnet import HubFile, fetched

DATA = bytes(range(200))
FILE = HubFile(
    repository="trial/net", name="a.bin", revision="0" * 40, sha256=hashlib.sha256(DATA).hexdigest()
)


@pytest.fixture
def hub(monkeypatch, tmp_path):
    """A server whose `answer` gets each request. `asked` lists their `Range` headers."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            server.asked.append(self.headers["Range"])
            server.answer(self)

        def log_message(self, *words):
            pass

    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    server.asked, server.answer, server.over = [], send, threading.Event()
    threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
    url = f"http://127.0.0.1:{server.server_port}/file"
    monkeypatch.setattr(huggingface_hub, "hf_hub_url", lambda *names, revision: url)
    monkeypatch.setattr(huggingface_hub.constants, "HF_HUB_CACHE", str(tmp_path / "cache"))
    monkeypatch.setattr(huggingface_hub.constants, "HF_HUB_OFFLINE", False)
    monkeypatch.setattr(_hub, "_silent_at_s", {})
    monkeypatch.setattr(huggingface_hub.constants, "HF_HOME", str(tmp_path))
    monkeypatch.delenv("P2PGAN_WEIGHTS_DIR", raising=False)
    yield server
    server.over.set()
    server.shutdown()
    server.server_close()


def send(request, data=DATA, status=200, length=None):
    request.send_response(status)
    request.send_header("Content-Length", str(length or len(data)))
    request.end_headers()
    request.wfile.write(data)


def set_timeouts(monkeypatch, seconds):
    for name in ("HF_HUB_DOWNLOAD_TIMEOUT", "HF_HUB_ETAG_TIMEOUT"):
        monkeypatch.setattr(huggingface_hub.constants, name, seconds)


def kept_files(hub, folder):
    """Returns the files other than locks that remain once all downloads have ended."""
    hub.over.set()
    for thread in threading.enumerate():
        if thread.name == "p2pgan-download":
            thread.join()
    return [path for path in folder.rglob("*") if path.is_file() and path.suffix != ".lock"]


@pytest.mark.slow
def test_a_download_is_announced_and_made_once(hub, caplog, tmp_path):
    path = fetched(FILE, "net")
    assert (fetched(FILE, "net"), path.read_bytes(), hub.asked) == (path, DATA, [None])
    assert caplog.text.count("fetching the pretrained weights trial/net") == 1
    found = huggingface_hub.try_to_load_from_cache(
        FILE.repository, FILE.name, tmp_path / "cache", FILE.revision
    )
    assert found == str(path)
    path.write_bytes(b"damaged")
    with pytest.raises(CheckpointError, match="SHA-256"):
        fetched(FILE, "net")


@pytest.mark.parametrize("sent", [0, 50])
def test_a_silent_hub_is_waited_for_once_for_all_files(hub, monkeypatch, caplog, tmp_path, sent):
    def stall(request):
        if sent and len(hub.asked) == 1:
            send(request, DATA[:sent], length=len(DATA))
        hub.over.wait()

    hub.answer = stall
    set_timeouts(monkeypatch, 0.2)
    for file in FILE, replace(FILE, repository="trial/other"):
        with pytest.raises(ConfigError, match=r"firewall.*hf download trial/"):
            fetched(file, "net")
    assert caplog.text.count("fetching") == 1
    assert not kept_files(hub, tmp_path)


def test_every_byte_of_a_slow_download_is_a_sign_of_life(hub, monkeypatch, caplog):
    """The server sends each byte only after the client has reported the one before."""
    reported = threading.Semaphore(0)

    def trickle(request):
        send(request, b"", length=len(DATA))
        for byte in DATA:
            reported.acquire(timeout=60)
            request.wfile.write(bytes([byte]))

    hub.answer = trickle
    monkeypatch.setattr(_hub, "_PROGRESS_S", -1)
    monkeypatch.setattr(_hub, "_POLL_S", 0.001)
    monkeypatch.setattr(_hub, "_say", lambda *words: reported.release())
    assert fetched(FILE, "net").read_bytes() == DATA


def test_a_broken_download_resumes(hub):
    def in_pieces(request):
        start = int((request.headers["Range"] or "bytes=0-")[6:-1])
        send(request, DATA[start : start + 80], 206 if start else 200, len(DATA) - start)

    hub.answer = in_pieces
    assert fetched(FILE, "net").read_bytes() == DATA
    assert hub.asked == [None, "bytes=80-", "bytes=160-"]


@pytest.mark.parametrize(("status", "reason"), [(200, "something else"), (403, "403 Forbidden")])
def test_the_page_of_a_proxy_is_not_kept(hub, tmp_path, status, reason):
    hub.answer = lambda request: send(request, b"<html>blocked</html>", status)
    with pytest.raises(ConfigError, match=reason):
        fetched(FILE, "net")
    assert not kept_files(hub, tmp_path)


def test_a_cache_that_cannot_be_written_names_the_variable(hub, tmp_path):
    (tmp_path / "cache").write_text("a file in place of the folder stops even root")
    with pytest.raises(ConfigError, match="HF_HOME"):
        fetched(FILE, "net")
    assert not hub.asked


def test_offline_nothing_is_asked(hub, monkeypatch):
    monkeypatch.setattr(huggingface_hub.constants, "HF_HUB_OFFLINE", True)
    with pytest.raises(ConfigError, match="HF_HUB_OFFLINE"):
        fetched(FILE, "net")
    assert not hub.asked


@pytest.mark.slow
@pytest.mark.parametrize("status", [429, 503, None])
def test_a_busy_hub_is_asked_again_even_after_a_pause_beyond_the_timeout(hub, monkeypatch, status):
    def busy_once(request):
        hub.answer = send
        if status:  # otherwise it hangs up
            send(request, b"busy", status)

    hub.answer = busy_once
    huggingface_hub.get_session()
    set_timeouts(monkeypatch, 0.4)
    assert fetched(FILE, "net").read_bytes() == DATA


def test_a_hub_that_asks_for_a_day_s_pause_is_given_up(hub, monkeypatch):
    def in_maintenance(request):
        request.send_response(503)
        request.send_header("Retry-After", "86400")
        request.send_header("Content-Length", "0")
        request.end_headers()

    hub.answer = in_maintenance
    with pytest.raises(P2PGanError, match="says that it is busy"):
        fetched(FILE, "net")


def test_nodes_that_start_together_fetch_once(hub, monkeypatch):
    all_wait = threading.Barrier(3)
    monkeypatch.setattr(_hub, "_say", lambda *words: all_wait.wait(60))
    with ThreadPoolExecutor(3) as pool:
        contents = [*pool.map(lambda _: fetched(FILE, "net").read_bytes(), range(3))]
    assert (contents, hub.asked) == ([DATA] * 3, [None])


@pytest.mark.parametrize("status", [401, 403])
def test_public_weights_arrive_although_the_token_is_refused(hub, monkeypatch, status):
    monkeypatch.setenv("HF_TOKEN", "hf_expired")
    hub.answer = lambda one: send(one, status=status if one.headers["Authorization"] else 200)
    assert fetched(FILE, "net").read_bytes() == DATA
    assert len(hub.asked) == 2


class SocksAndHub(BaseHTTPRequestHandler):
    """A SOCKS 5 proxy that plays the requested server itself, and so connects to nothing."""

    def handle(self):
        self.rfile.read(self.rfile.read(2)[1])
        self.wfile.write(bytes([5, 0]))
        is_name = self.rfile.read(4)[3] == 3
        self.rfile.read((self.rfile.read(1)[0] if is_name else 4) + 2)
        self.wfile.write(bytes([5, 0, 0, 1, 127, 0, 0, 1, 0, 0]))
        super().handle()

    def do_GET(self):
        send(self)

    def log_message(self, *words):
        pass


@pytest.mark.parametrize("scheme", ["socks", "socks5", "socks5h"])
def test_weights_arrive_through_a_socks_proxy(hub, monkeypatch, scheme):
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    with ThreadingHTTPServer(("127.0.0.1", 0), SocksAndHub) as proxy:
        threading.Thread(target=proxy.serve_forever, args=(0.01,), daemon=True).start()
        monkeypatch.setenv("ALL_PROXY", address := f"{scheme}://127.0.0.1:{proxy.server_port}")
        huggingface_hub.close_session()
        try:
            assert fetched(FILE, "net").read_bytes() == DATA
        finally:
            huggingface_hub.close_session()
            proxy.shutdown()
    assert (hub.asked, os.environ["ALL_PROXY"]) == ([], address)

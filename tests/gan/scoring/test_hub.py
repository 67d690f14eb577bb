"""Fetching pretrained weights from a hub on the loopback interface."""

import hashlib
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import huggingface_hub.constants
import pytest

from p2pgan.errors import CheckpointError, ConfigError
from p2pgan.gan.scoring.hub import HubFile, fetched

DATA = bytes(range(200))
FILE = HubFile(
    repository="trial/net", name="a.bin", revision="0" * 40, sha256=hashlib.sha256(DATA).hexdigest()
)


class Handler(BaseHTTPRequestHandler):
    def do_HEAD(self):
        self.server.asked.append(self.command)
        self.send_response(401 if self.headers["Authorization"] else self.server.status)
        self.send_header("Content-Length", str(len(DATA)))
        self.send_header("ETag", f'"{FILE.sha256}"')
        self.send_header("X-Repo-Commit", FILE.revision)
        self.send_header("Retry-After", "86400")
        self.end_headers()

    def do_GET(self):
        self.do_HEAD()
        self.wfile.write(DATA)

    def log_message(self, *words):
        pass


@pytest.fixture
def hub(monkeypatch, tmp_path):
    """A server that answers with its `status`, and refuses any token. `asked` lists the methods."""
    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    server.asked, server.status = [], 200
    threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
    url, constants = f"http://127.0.0.1:{server.server_port}", huggingface_hub.constants
    template = constants.HUGGINGFACE_CO_URL_TEMPLATE.replace(constants.ENDPOINT, url)
    monkeypatch.setattr(constants, "HUGGINGFACE_CO_URL_TEMPLATE", template)
    monkeypatch.setattr(constants, "ENDPOINT", url)
    monkeypatch.setattr(constants, "HF_HUB_CACHE", str(tmp_path / "cache"))
    monkeypatch.setattr(constants, "HF_HUB_OFFLINE", False)
    monkeypatch.setattr(constants, "HF_HUB_DISABLE_TELEMETRY", True)
    monkeypatch.delenv("P2PGAN_WEIGHTS_DIR", raising=False)
    yield server
    server.shutdown()
    server.server_close()


def test_a_download_is_announced_and_made_once_without_a_token(hub, caplog, monkeypatch):
    monkeypatch.setenv("HF_TOKEN", "hf_expired")
    path = fetched(FILE, "net")
    assert (fetched(FILE, "net"), path.read_bytes(), hub.asked.count("GET")) == (path, DATA, 1)
    assert caplog.text.count("fetching the pretrained weights trial/net") == 1


def test_a_damaged_file_is_fetched_again_once_it_is_deleted(hub, tmp_path):
    stored = fetched(FILE, "net").resolve()
    stored.chmod(0o600)
    stored.write_bytes(b"damaged")
    with pytest.raises(CheckpointError, match="SHA-256") as caught:
        fetched(FILE, "net")
    (tmp_path / caught.value.at).unlink()
    assert fetched(FILE, "net").read_bytes() == DATA


@pytest.mark.parametrize("status", [403, 429, 503])
def test_a_hub_that_refuses_or_asks_for_a_day_s_pause_is_given_up(hub, status):
    hub.status = status
    with pytest.raises(ConfigError, match=f"{status}.*hf download trial/net"):
        fetched(FILE, "net")
    assert hub.asked == ["HEAD"]


def test_a_cache_that_cannot_be_written_is_named(hub, tmp_path):
    (tmp_path / "cache").write_text("a file in place of the folder stops even root")
    with pytest.raises(ConfigError, match=r"cache.*HF_HOME"):
        fetched(FILE, "net")


def test_offline_nothing_is_asked(hub, monkeypatch):
    monkeypatch.setattr(huggingface_hub.constants, "HF_HUB_OFFLINE", True)
    with pytest.raises(ConfigError, match="HF_HUB_OFFLINE"):
        fetched(FILE, "net")
    assert not hub.asked

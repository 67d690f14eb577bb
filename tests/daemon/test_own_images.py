"""Daemons whose images nobody else has: what they learn from, and what others hear of it."""

import json
import socket
import threading
from contextlib import suppress

import numpy as np
import pytest

from p2pgan.images.reading.held_out import ImageSpec
from p2pgan.images.reading.own import read_own
from p2pgan.pixels import to_float
from p2pgan.results.saved import Run
from p2pgan.text.notes import unheard
from tests.daemon.forked import node_start
from tests.ports import free_ports
from tests.sites import write_shaded, write_sites

pytestmark = pytest.mark.slow

NODES = ("a", "b")


class Wiretap:
    """Passes on what is sent to a node, both ways, and keeps all of it."""

    def __init__(self, port):
        self.heard = bytearray()
        self._port = port
        self._server = socket.create_server(("127.0.0.1", 0))
        self.port = self._server.getsockname()[1]
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self):
        with suppress(OSError):
            while True:
                caller, _ = self._server.accept()
                threading.Thread(target=self._join, args=(caller,), daemon=True).start()

    def _join(self, caller):
        try:
            node = socket.create_connection(("127.0.0.1", self._port))
        except OSError:  # it does not listen yet: the caller tries again
            caller.close()
            return
        with caller, node:
            back = threading.Thread(target=self._pass_on, args=(node, caller), daemon=True)
            back.start()
            self._pass_on(caller, node)
            back.join()

    def _pass_on(self, source, sink):
        with suppress(OSError):
            while data := source.recv(1 << 16):
                self.heard += data
                sink.sendall(data)
        for end in (source, sink):
            with suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)

    def close(self):
        self._server.close()


@pytest.fixture
def taps():
    ports = free_ports(len(NODES))
    made = {node: Wiretap(port) for node, port in zip(NODES, ports, strict=True)}
    yield made
    for tap in made.values():
        tap.close()


def test_nothing_of_the_images_is_heard_or_logged(tmp_path, taps):
    """Each node in a folder of its own, as on two machines; others hear networks alone."""
    sites = write_sites(tmp_path / "hidden-place", {"a": (0, 1), "b": (2,)}, count=60)
    rows = [{"id": node, "address": f"tcp://127.0.0.1:{taps[node].port}"} for node in NODES]
    edges = [{"source": "a", "target": "b"}]
    started = []
    for node in NODES:
        home = tmp_path / f"machine-{node}"
        home.mkdir()
        (sites / node).rename(home / "private-scans")
        (home / "two.json").write_text(json.dumps({"nodes": rows, "edges": edges}))
        words = ("--id", node, "--overlay", "two.json", "--data", "./private-scans", "-i", "60")
        place = f"tcp://127.0.0.1:{taps[node]._port}"
        common = ("--model", "mlp-digits", "--device", "cpu", "--set", "score.samples=20")
        in_clear = ("--address", place, "--keys", "none")
        started.append(node_start(*words, *common, *in_clear, cwd=home))
    with started[0], started[1]:
        statuses = [process.wait() for process in started]
    told = [process.output for process in started]
    assert statuses == [0, 0], told
    assert "digit-0" in told[0]  # their owner's terminal has the names
    assert "no neighbor" not in told[0]
    runs = {path.name for path in tmp_path.glob("machine-*/runs/*")}
    assert len(runs) == 1  # the same overlay file, and no name: one run
    heard = b"".join(bytes(tap.heard) for tap in taps.values())
    logged = b"".join(
        path.read_bytes() for path in tmp_path.glob("machine-*/runs/**/*") if path.is_file()
    )
    assert b"vector_mixed" in logged
    for word in (b"digit-", b"scan0", b"private-scans", b"hidden-place", b"machine-a"):
        assert word not in heard
        assert word not in logged
    for node in NODES:
        wanted = ImageSpec(shape=(1, 8, 8))
        own = read_own(tmp_path / f"machine-{node}/private-scans", wanted, store=None, say=unheard)
        for image in np.concatenate([own.dataset.images, own.dataset.test_images]):
            assert image.tobytes() not in heard
            assert to_float(image[None]).tobytes() not in heard
            assert image.tobytes() not in logged


@pytest.mark.usefixtures("pretrained")
def test_daemons_pool_a_class_that_neither_has_enough_of(tmp_path, taps):
    for node, shade, count in (("a", "dark", 40), ("a", "light", 9), ("b", "light", 10)):
        write_shaded(tmp_path / node, shade, count, side=17)
    rows = [{"id": node, "address": f"tcp://127.0.0.1:{taps[node]._port}"} for node in NODES]
    edges = [{"source": "a", "target": "b"}]
    (tmp_path / "two.json").write_text(json.dumps({"nodes": rows, "edges": edges}))
    words = (
        "--id {0} --data {0} --out run-{0} --overlay two.json -i 24 --batch-size 2 "
        "--set site.small_groups=pool --set daemon.threads=1 "
        "--set score.scorer=random --set score.samples=8 --set score.times=1"
    )
    a, b = (node_start(*words.format(node).split(), cwd=tmp_path) for node in NODES)
    with a, b:
        assert (a.wait(), b.wait()) == (0, 0), (a.output, b.output)
    run = Run.open(tmp_path / "run-b")
    generator, family = run.checkpoint("b").generator, run.model.family
    assert family.class_sizes(generator)[:, -1].gt(0).tolist() == [False, True]
    assert min(family.site_table(generator).clocks().values()) >= 1

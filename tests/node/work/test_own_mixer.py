"""A user's mixer in daemons: a newcomer, other code, and memory after a restart."""

import multiprocessing
import queue
import socket

import networkx as nx
import pytest
import torch

import p2pgan

QUIET = {"progress": False, "score": {"samples": 20, "every": 0}}


@pytest.fixture
def overlay():
    """Two nodes, of which the second never starts."""
    with socket.socket() as first, socket.socket() as second:
        graph = nx.path_graph(2)
        for node, held in enumerate((first, second)):
            held.bind(("127.0.0.1", 0))
            graph.nodes[node]["address"] = f"tcp://127.0.0.1:{held.getsockname()[1]}"
        first.close()
        yield graph


@pytest.mark.slow
def test_a_newcomer_names_the_same_code_and_resumes_with_its_memory(tmp_path, overlay, monkeypatch):
    calls, sender = multiprocessing.Pipe(duplex=False)  # a node may be a process of its own
    said = queue.SimpleQueue()
    monkeypatch.setattr(p2pgan.Node, "_say", lambda self, line: said.put(line))

    def mix(at, own, arrivals):
        at.memory["calls"] = at.memory.get("calls", torch.tensor(0)) + 1
        if (at.node, at.nets) == ("new", ("G",)):
            sender.send((int(at.memory["calls"]), dict(at.overlay)))
        return torch.maximum(own, arrivals[0].vector)

    mine, renamed = (p2pgan.Algorithm(lambda at: at.neighbors, mix, name=name) for name in "ab")
    settings = {"overlay": overlay, "iterations": 10**7, "daemon": {"wait_s": 0}}
    with p2pgan.Node("0", algorithm=mine, out=tmp_path / "a", **settings, **QUIET) as member:
        newcomer = {"address": "tcp://127.0.0.1:*", "out": tmp_path / "b", **QUIET}
        other = newcomer | {"algorithm": p2pgan.Algorithm(mix=mix), "out": tmp_path / "c"}
        with pytest.raises(p2pgan.ConfigError, match="other code"):
            p2pgan.Node("other", join=member.address, **other).start()
        # Members refuse it too, should it call all the same.
        monkeypatch.setattr("p2pgan.library.planning._check_same_code", lambda *_: None)
        with p2pgan.Node("other", join=member.address, **other):
            lines = iter(lambda: said.get(timeout=60), None)
            assert "node 0" in next(line for line in lines if "refuses us" in line)
        with p2pgan.Node("new", join=member.address, algorithm=renamed, **newcomer):
            assert calls.poll(60)
            count, overlay = calls.recv()
        assert count == 1
        assert "0" in overlay["new"]
        while calls.poll():
            count, _ = calls.recv()
        newcomer["daemon"] = settings["daemon"]
        with p2pgan.Node("new", join=member.address, resume=True, algorithm=renamed, **newcomer):
            assert calls.poll(60)
            assert calls.recv()[0] == count + 1

"""Waiting with deadlines, and tiny work in the place of training."""

import socket
import time
from contextlib import ExitStack, nullcontext
from pathlib import Path

import numpy as np
import pytest

from p2pgan.node.jobs import NodeScores, NodeWork

DEADLINE_S = 90.0


@pytest.fixture
def said_in_the_loop(monkeypatch):
    """Has a node call `say` itself, so that a test can act at exactly one of its lines."""
    monkeypatch.setattr("p2pgan.daemon.process.unblocked", nullcontext)


class TinyWork(NodeWork):
    """A network of a few numbers that counts its iterations and averages what arrives."""

    def __init__(self, start=0.0):
        self.vectors = {
            "G": np.full(3000, start, dtype="<f4"),
            "D": np.full(500, start, dtype="<f4"),
        }
        self.iterations = 0
        self.slices = []
        self.gate = lambda: None

    def train(self, iterations):
        self.gate()
        self.iterations += iterations
        self.slices.append(iterations)
        return 1.0, 2.0

    def snapshot(self):
        return {net: vector.tobytes() for net, vector in self.vectors.items()}

    def mix(self, order):
        share = 1 / (1 + len(order.arrivals))
        for arrival in order.arrivals:
            values = np.frombuffer(arrival.data or order.kept[arrival.exchange], dtype="<f4")
            assert values.size == 3500
        return {arrival.exchange: share for arrival in order.arrivals}

    def judge(self, arrival):
        return float(np.frombuffer(arrival.data, dtype="<f4")[0])

    def adopt(self, arrival):
        values = np.frombuffer(arrival.data, dtype="<f4")
        self.vectors = {"G": values[:3000].copy(), "D": values[3000:].copy()}

    def score(self):
        return NodeScores(fid=10.0, ms=5.0, samples=4)

    def save(self, state):
        return Path("checkpoint.safetensors")


@pytest.fixture
def tiny_work():
    """Builds `TinyWork`."""
    return TinyWork


@pytest.fixture
def until():
    """Polls a condition until it is true; its value. Fails after a generous deadline."""

    def wait(condition, pause_s=0.005):
        deadline_s = time.monotonic() + DEADLINE_S
        while not (value := condition()):
            assert time.monotonic() < deadline_s, "the condition never came true"
            time.sleep(pause_s)  # between two looks, not for something to happen
        return value

    return wait


@pytest.fixture
def closed_address():
    """Makes addresses whose port is held by the test and refuses connections."""
    with ExitStack() as stack:

        def hold():
            held = stack.enter_context(socket.socket())
            held.bind(("127.0.0.1", 0))
            return f"tcp://127.0.0.1:{held.getsockname()[1]}"

        yield hold


@pytest.fixture
def alert_supervisor(monkeypatch):
    """A supervisor that reports progress often, so that short runs can be disturbed in time."""
    monkeypatch.setattr("p2pgan.daemon.up.processes.WATCH_S", 0.03)

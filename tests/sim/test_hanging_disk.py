"""A training beside a disk that hangs."""

import threading

import pytest

from p2pgan.record import writer as behind
from p2pgan.record.reader import read
from p2pgan.record.schema import RecordsDropped, RoundFinished, VectorSent
from p2pgan.record.writer import LogFile

pytestmark = pytest.mark.slow


def test_training_goes_on_while_the_disk_hangs(simulated, monkeypatch):
    """It works again after the last round, without which no round would have come to its end."""
    works = threading.Event()
    append = LogFile.append

    def hang(file, lines):
        works.wait()
        append(file, lines)

    def on_round(simulation):
        if simulation.round == simulation.length.rounds:
            works.set()

    monkeypatch.setattr(LogFile, "append", hang)
    monkeypatch.setattr(behind, "WAITING_MAX", 5)
    finished = simulated(on_round=on_round)
    bodies = [record.body for record in read(finished.directory.events)]
    rounds, nodes = finished.summary["rounds"], finished.summary["nodes"]
    sent = [body for body in bodies if isinstance(body, VectorSent)]
    assert len(sent) == finished.summary["traffic"]["messages"]
    (dropped,) = [body.kinds for body in bodies if isinstance(body, RecordsDropped)]
    told = sum(isinstance(body, RoundFinished) for body in bodies)
    assert dropped["round_finished"] == rounds * nodes - told > 0

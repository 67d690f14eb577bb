"""The first stop signal stops, and only a later Ctrl-C aborts."""

import signal
from signal import SIGHUP, SIGINT, SIGTERM

import pytest

from p2pgan.system.signals import stopped_by_signals


@pytest.mark.parametrize(
    ("hangup", "numbers", "calls"),
    [
        (signal.SIG_DFL, [SIGTERM, SIGTERM, SIGHUP], ["terminated"]),
        (signal.SIG_DFL, [SIGHUP, SIGINT], ["terminated", "abort"]),
        (signal.SIG_DFL, [SIGINT, SIGTERM, SIGINT], ["interrupted", "abort"]),
        (signal.SIG_IGN, [SIGHUP, SIGINT], ["interrupted"]),
    ],
)
def test_what_signals_cause(request, hangup, numbers, calls):
    before, heard = signal.signal(SIGHUP, hangup), []
    request.addfinalizer(lambda: signal.signal(SIGHUP, before))
    with stopped_by_signals(heard.append, lambda: heard.append("abort")):
        for number in numbers:
            signal.raise_signal(number)
    assert heard == calls
    assert signal.getsignal(SIGHUP) == hangup

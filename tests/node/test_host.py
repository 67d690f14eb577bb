"""What every shell does around one machine."""

import pytest

from p2pgan.errors import CheckpointError
from p2pgan.node.host import Ended, Host, Surroundings
from p2pgan.node.jobs import JobDone
from p2pgan.node.wire import Tallies
from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.frames import Arrival
from p2pgan.record.schema import SamplesSaved


class Script:
    """A machine that says what it was told to say."""

    def __init__(self):
        self.instructions = []

    def handle(self, event, now):
        del event, now
        said, self.instructions = self.instructions, []
        return said


class Wire:
    """Remembers vectors."""

    def __init__(self):
        self.tallies = Tallies()
        self.vectors = []

    def send(self, peer, message):
        raise AssertionError(f"a message to {peer}: {message}")

    def send_vector(self, order, data, chunk_bytes):
        del chunk_bytes
        self.vectors.append((order.exchange, order.clock, data))
        return

    def reply(self, route, message):
        raise AssertionError(f"an answer to {route!r}: {message}")

    def credit(self, peer, answer):
        raise AssertionError(f"credit of {peer}: {answer}")

    def forget(self, peer):
        raise AssertionError(f"{peer} is forgotten")

    def dial(self, peer, address):
        raise AssertionError(f"{peer} is dialled at {address}")

    def hang_up(self, peer):
        raise AssertionError(f"{peer} is hung up on")


class Jobs:
    """Remembers jobs."""

    def __init__(self):
        self.given = []

    def give(self, job):
        self.given.append(job)

    def stop_training(self):
        raise AssertionError("nobody trains")


@pytest.fixture
def wire():
    return Wire()


@pytest.fixture
def jobs():
    return Jobs()


@pytest.fixture
def say(wire, jobs):
    """Has the machine say something."""
    script = Script()
    around = Surroundings(
        network=wire,
        worker=jobs,
        timers={},
        record=lambda record: None,
        clock=lambda: 0.0,
        chunk_bytes=1024,
    )
    host = Host(script, around)

    def say_(*instructions, networks=b""):
        if networks:
            host.take(JobDone(event=ev.Started(), snapshot={"G": networks}))
        script.instructions = list(instructions)
        host.feed([ev.Started()])

    return say_


def test_what_stands_beside_scores_is_written_without_them_too(wire, jobs):
    """A coordinator without test images saves pictures."""
    written = []
    around = Surroundings(
        network=wire,
        worker=jobs,
        timers={},
        record=written.append,
        clock=lambda: 0.0,
        chunk_bytes=1024,
    )
    script = Script()
    host = Host(script, around)
    saved = SamplesSaved(path="20.png", iterations=20, count=8, columns=8)
    for samples in (0, 10):
        fields = {"round": 1, "iterations": 20, "samples": samples}
        scores = do.Record(kind="scores", fields=fields, clock=7)
        script.instructions = [scores] if samples else []
        host.take(JobDone(event=ev.ScoringDone(samples=samples), beside=(saved,)))
        host.feed()
    assert [record.kind for record in written] == ["samples_saved", "scores", "samples_saved"]


def sent(exchange, clock, *, keep=True):
    return do.SendVector(
        peer="b", exchange=exchange, nets=("G",), round=1, clock=clock, purpose="mass", keep=keep
    )


def test_what_was_kept_is_sent_again_as_it_was(say, wire):
    """Though the networks have changed since."""
    say(networks=b"old.")
    say(sent("a.1", 1))
    say(networks=b"new.")
    say(do.Resend(exchange="a.1", clock=7))
    assert wire.vectors == [("a.1", 1, b"old."), ("a.1", 7, b"old.")]


def test_what_was_forgotten_is_gone(say):
    say(networks=b"old.")
    say(sent("a.1", 1), do.Forget(exchange="a.1"))
    with pytest.raises(KeyError):
        say(do.Resend(exchange="a.1", clock=7))


def test_what_nobody_needs_again_is_not_kept(say):
    say(networks=b"old.")
    say(sent("a.1", 1, keep=False))
    with pytest.raises(KeyError):
        say(do.Forget(exchange="a.1"))


def test_a_mixture_gets_what_it_needs_and_nothing_else(say, jobs):
    """A base, and a vector that came back; both may be forgotten at once."""
    answer = Arrival(peer="b", exchange="b.1", nets=("G",), round=1, data=b"them")
    returned = Arrival(peer="a", exchange="a.2", nets=("G",), round=1, data=b"")
    say(networks=b"one.")
    say(sent("a.1", 1))
    say(networks=b"two.")
    say(sent("a.2", 2), sent("a.3", 3))
    mix = do.Mix(arrivals=(answer, returned), bases={"b.1": "a.1"})
    say(mix, do.Forget(exchange="a.1"), do.Forget(exchange="a.2"))
    (given,) = jobs.given
    assert isinstance(given, do.Mix)
    assert given.kept == {"a.1": b"one.", "a.2": b"two."}
    assert given.came == (answer,)


FULL = CheckpointError(expected="room", got="none", at="disk")
BROKEN = ZeroDivisionError("in the middle")


class Scripted:
    """A machine that bears a full disk, and ends when work fails or somebody wants it to."""

    def handle(self, event, now):
        del now
        match event:
            case ev.WorkFailed():
                return [do.Close(reason="failed", failure=event.text)]
            case ev.StopRequested():
                return [do.Close(reason=event.reason)]
            case _:
                return []


def ended(*events, raised):
    """How a host ends whose jobs raised that, before these events."""
    machine = Scripted()
    nothing = None
    around = Surroundings(
        network=nothing,
        worker=nothing,
        timers={},
        record=lambda record: None,
        clock=lambda: 0.0,
        chunk_bytes=4,
    )
    host = Host(machine, around)
    for error in raised:
        is_full = isinstance(error, CheckpointError)
        event = ev.SavingFailed(text="full") if is_full else ev.WorkFailed(text="broken")
        host.take(JobDone(event=event, error=error))
    host.feed(events)
    return host.ended


def test_the_error_is_the_one_that_ended_the_node():
    """Not that of a disk that was full for a while, long ago."""
    assert ended(raised=(FULL, BROKEN)) == Ended(reason="failed", failure="broken", error=BROKEN)


def test_an_error_that_ended_nothing_is_none():
    end = ended(ev.StopRequested(reason="interrupted"), raised=(FULL,))
    assert end == Ended(reason="interrupted")

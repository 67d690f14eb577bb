"""A node's story can be read, and the trace of a run is equal for equal runs."""

import hashlib

from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.sim.virtual.checks.invariant import STORY_EVENTS, TRACE_LINES, EventHash, Story
from p2pgan.sim.virtual.faults import Outage
from p2pgan.sim.virtual.world import MachineStep
from tests.sim.virtual.trials import Recorded


def moment_of(number):
    return MachineStep(
        now=number / 3,
        node="a",
        incarnation=1,
        event=ev.TimerFired(name=f"t{number}"),
        instructions=[do.Train(iterations=number)],
    )


def test_a_story_tells_the_last_events_and_what_befell_a_node():
    story = Story()
    for number in range(STORY_EVENTS):
        story.add(moment_of(number))
    outage = Outage(kind="freeze", nodes=frozenset("a"), from_s=9.5, to_s=11.0)
    story.befell(9.5, outage, "begins")
    lines = story.of("a").splitlines()
    assert lines[0] == f"the last {STORY_EVENTS} events of `a`:"
    assert "t0" not in story.of("a")
    assert "0.333333 s  #1  TimerFired(name='t1') -> Train(iterations=1)" in lines[1]
    assert lines[-1].split() == ["9.500000", "s", "freeze", "begins"]
    assert story.of("b") == "the last 0 events of `b`:"


def test_a_story_names_messages_and_exchanges_and_keeps_no_vectors(tmp_path):
    recorded = Recorded(tmp_path).until(30.0)
    told = recorded.checkers.story.of("0")
    assert "Received(1>0#1, Hello) -> Reply(1>0#1, Welcome)" in told
    assert "SendVector(" in told
    assert "VectorAck 0.00000001.1 accepted" in told
    assert "Chunk 1.00000001." in told
    assert "payload" not in told
    assert "digest" not in told


def test_a_trace_is_the_digest_of_its_lines():
    trace, lines = EventHash(), []
    for number in range(TRACE_LINES + 7):
        trace.add(moment_of(number))
        lines.append(f"{round(number / 3, 9)!r} a 1 TimerFired t{number}\n")
    assert trace.events == TRACE_LINES + 7
    assert trace.digest() == hashlib.blake2b("".join(lines).encode(), digest_size=16).hexdigest()
    assert trace.digest() == trace.digest()


def test_a_trace_knows_what_came(tmp_path):
    """One exchange instead of another is another trace."""
    heard = [one for one in Recorded(tmp_path).until(30.0).moments if "vector_received" in str(one)]
    traces = [EventHash(), EventHash()]
    for trace, moment in zip(traces, heard[:2], strict=True):
        at_once = MachineStep(
            now=1.0, node="a", incarnation=1, event=moment.event, instructions=moment.instructions
        )
        trace.add(at_once)
    assert traces[0].digest() != traces[1].digest()

"""A node gets the whole file that its run starts from, and nobody else gets any of it."""

import numpy as np
import pytest

from p2pgan.protocol import events as ev
from p2pgan.protocol.frames import decode, encode
from p2pgan.protocol.links.charter import Giver, Taker
from p2pgan.protocol.links.meeting import NO_IMAGES, Meeting, Proposal
from p2pgan.protocol.messages import PROTOCOL_VERSION, AskStart, Begun, Hello, Invitation


@pytest.mark.parametrize("seed", range(20))
def test_one_neighbors_file_arrives_whole_despite_losses_and_a_wrong_file(seed):
    rng = np.random.default_rng(seed)
    held = {name: rng.bytes(int(rng.integers(1, 400_000))) for name in ("a", "b", "wrong")}
    givers = {name: Giver("z", "2", "f", file) for name, file in held.items()}
    taker, now = Taker("2", "f", lambda file: file != held["wrong"]), 0
    while taker.file is None:
        now += 60
        assert now < 6000
        orders = taker.search(map(str, rng.permutation([*givers])), now)
        while orders:
            assert len(orders) <= 35
            order = orders.pop(0)
            asked = ev.Received(route=b"z", message=order.message, caller="z")
            for reply in givers[order.peer].part_for(asked) if rng.random() > 0.02 else ():
                part = decode(encode(reply.message))[0]
                orders += taker.handle(ev.Answered(peer=order.peer, message=part), now)
    assert taker.file in (held["a"], held["b"])


@pytest.mark.parametrize(
    ("caller", "edition", "fingerprint", "parts"),
    [("b", "2", "f", 1), ("reader", "2", "f", 0), ("b", "1", "f", 0), ("b", "2", "e", 0)],
)
def test_only_a_member_with_the_same_edition_is_answered(caller, edition, fingerprint, parts):
    asked = AskStart(clock=0, edition=edition, fingerprint=fingerprint, begin=0)
    event = ev.Received(route=b"r", message=asked, caller=caller)
    assert len(Giver("ab", "2", "f", b"file").while_running(event)) == parts


@pytest.mark.parametrize("calls", [False, True])
@pytest.mark.parametrize("edition", ["", "1-a", "2-a", "2-b", "3-a"])
def test_only_a_running_node_of_the_same_edition_ends_the_wait(edition, calls):
    meeting = Meeting("a", "ab", NO_IMAGES, (), "2-a", Proposal("2-a"))
    head = {"clock": 0, "protocol": PROTOCOL_VERSION}
    if calls:
        told = (("edition", edition), ("start_fingerprint", "f"))
        hello = Hello(**head, run="r", node="b", architecture="x", boot="x", settings=told)
        meeting.handle(ev.Received(route=b"b", message=hello, caller="b"))
    else:
        begun = [Begun(clock=0, edition=edition, fingerprint="f")] * bool(edition)
        for message in (*begun, Invitation(**head, digest=b"", part=0, parts=1, data=b"")):
            meeting.handle(ev.Answered(peer="b", message=message))
    assert (meeting.has_begun, meeting.start) == ((True, "f") if edition == "2-a" else (False, ""))
    assert meeting.later == ({"b": 3} if edition == "3-a" else {})

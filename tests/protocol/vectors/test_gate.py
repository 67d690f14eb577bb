"""The checks of arriving vectors, alone and in a whole machine with hostile neighbors."""

import ast
from collections import Counter
from pathlib import Path

import msgspec
import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

import p2pgan.protocol
from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.frames import VectorError, split
from p2pgan.protocol.gossip.peer import PeerMachine
from p2pgan.protocol.instructions import SendVector
from p2pgan.protocol.links.handshake import MAX_FAULTS, Identity
from p2pgan.protocol.links.neighborhood import REFUSED_S
from p2pgan.protocol.messages import PROTOCOL_VERSION, Hello
from p2pgan.protocol.settings import PeerSettings
from p2pgan.protocol.statistics import VectorCounts
from p2pgan.protocol.vectors.gate import (
    ACCIDENTS,
    FAULTS,
    OTHER,
    OVERTAKEN,
    REPEATED,
    SPAN,
    Decisions,
    Expected,
    ReplayWindow,
    SavedWindow,
    check_header,
    reason_of,
)

REPLAYS = 10_000


def large(arrival, round):
    """What a shell hands in, in short."""
    del round
    return "norm" if np.abs(np.frombuffer(arrival.data, "<f4")).max() > 100 else ""


class Node:
    """Machine A in its first round; B is its neighbor."""

    def __init__(self, state=b""):
        self.machine = PeerMachine(
            PeerSettings(
                identity=Identity(node="A", run="run", architecture="same", boot="ours"),
                neighbors=("B",),
                iterations=1000,
                exchange_every=10,
                wait_s=0.0,
                bundles=(("G", "D"),),
                net_bytes={"G": 80, "D": 40},
                draw=lambda ready: ready,
                state=state,
                is_again=bool(state),
                inspect=large,
            )
        )
        self.now = 0.0
        self.done = []
        self.tell(ev.Started())

    def tell(self, *events):
        for event in events:
            self.now += 0.01
            self.done += self.machine.handle(event, self.now)

    def told(self, kind):
        """Fields of all records of a kind."""
        found = [i for i in self.done if isinstance(i, do.Record) and i.kind == kind]
        return [record.fields for record in found]

    def state(self):
        """What it saves amid its round."""
        self.tell(ev.CheckpointRequested(), ev.TrainingDone(iterations=1))
        (save,) = (i for i in self.done if isinstance(i, do.Save))
        return save.state

    def mixed(self):
        """What it mixes at the end of its round."""
        (train,) = (i for i in self.done if isinstance(i, do.Train))
        self.tell(ev.TrainingDone(iterations=train.iterations))
        return [i for i in self.done if isinstance(i, do.Mix)]


def hello(run="run"):
    message = Hello(
        clock=1, protocol=PROTOCOL_VERSION, run=run, node="B", architecture="same", boot="theirs00"
    )
    return ev.Received(route=b"route", message=message)


def exchange(values, number=1, **changes):
    """A vector of B's, in three pieces."""
    order = SendVector(
        **{
            "peer": "A",
            "exchange": f"{changes.pop('sender', 'B')}.theirs00.{number}",
            "nets": ("G", "D"),
            "round": 1,
            "clock": 2,
            **changes,
        }
    )
    data = values.astype("<f4").tobytes()
    return [
        ev.Received(
            route=b"route",
            message=chunk,
            payload=bytes(payload),
            finite=bool(np.isfinite(np.frombuffer(payload, "<f4")).all()),
        )
        for chunk, payload in split(data, order, chunk_bytes=40)
    ]


GOOD = np.linspace(-1, 1, 30)


def test_a_good_vector_is_mixed():
    """So that what follows proves something."""
    node = Node()
    node.tell(hello(), *exchange(GOOD))
    (mix,) = node.mixed()
    assert [arrival.peer for arrival in mix.arrivals] == ["B"]


@pytest.mark.always
def test_recorded_exchanges_are_never_taken_again():
    """With or without the greeting that went before them, and again after every refusal."""
    node = Node()
    recorded = [hello(), *exchange(GOOD)]
    node.tell(*recorded)
    for number in range(REPLAYS):
        node.tell(*recorded[number % 2 :])
    assert node.now > 3 * REFUSED_S, "it was forgiven and refused again"
    assert len(node.told("vector_received")) == 1
    reasons = Counter(fields["reason"] for fields in node.told("vector_dropped"))
    assert reasons.keys() == {"repeated"}
    assert reasons["repeated"] <= MAX_FAULTS * (node.now / REFUSED_S + 1)


def test_a_receiver_that_was_started_again_remembers():
    before = Node()
    recorded = [hello(), *exchange(GOOD)]
    before.tell(*recorded)
    node = Node(before.state())
    for _ in range(100):
        node.tell(*recorded)
    assert node.told("vector_received") == []
    assert {fields["reason"] for fields in node.told("vector_dropped")} == {"repeated"}


def test_exchanges_of_another_run_are_not_heard():
    node = Node()
    for _ in range(100):
        node.tell(hello("another run"), *exchange(GOOD))
    assert node.told("vector_received") == node.told("vector_dropped") == []
    assert node.machine.statistics().refusals == {"run": 100}


def spoilt(**changes):
    """A vector with something wrong, for each number."""
    values = changes.pop("values", GOOD)
    return lambda number: iter(exchange(values, number, **dict(changes)))


@pytest.mark.parametrize(
    ("reason", "hostile"),
    {
        "norm": spoilt(values=1000 * GOOD),
        "not_finite": spoilt(values=np.where(GOOD == 1, np.nan, GOOD)),
        "size": spoilt(values=GOOD[:-1]),
        "nets": spoilt(nets=("D", "G")),
        "origin": spoilt(origin="B"),
        "weight": spoilt(weight=1.0),
        "answers": spoilt(answers="A.ours.1"),
        "exchange": spoilt(sender="C"),
    }.items(),
)
def test_whoever_keeps_sending_rubbish_is_dropped_and_nothing_is_mixed(reason, hostile):
    node = Node()
    node.tell(hello())
    for number in range(1, 2 * MAX_FAULTS):
        node.tell(*hostile(number))
    statistics = node.machine.statistics()
    assert statistics.peers[0].dropped_reasons == {reason: MAX_FAULTS}
    assert statistics.refusals == {"faults": 1}
    assert node.mixed() == [], "so our own networks stay as they are, to the byte"


def test_the_first_wrong_field_of_a_header_names_the_reason():
    """The order of the checks is that of `FAULTS`, and so of the manual."""
    expected = Expected("mix", [("G", "D")], 120, rounds=[1, 2], slots=[0], questions=[(1, 0)])
    good = exchange(GOOD)[0].message
    wrong = {"nets": ("G",), "origin": "B", "weight": 1.0, "answers": "A.1", "round": 3, "slot": 1}
    assert [*wrong, "unasked"] == [*FAULTS][:7]
    for reason in [*FAULTS][:7]:
        with pytest.raises(VectorError) as refused:
            check_header("B", msgspec.structs.replace(good, **{"round": 2, **wrong}), expected)
        assert refused.value.reason == reason
        assert FAULTS[reason] in str(refused.value)
        wrong.pop(reason, None)
    assert check_header("B", good, expected) == 120


FOLDER = Path(p2pgan.protocol.__file__).parent
TABLES = Path(__file__).parents[3] / "docs" / "reference" / "states.md"


def test_a_reason_is_a_fault_or_an_accident():
    assert not FAULTS.keys() & ACCIDENTS.keys()
    assert all(reason_of(reason) == reason for reason in (*FAULTS, *ACCIDENTS))


def test_a_peer_cannot_make_up_reasons():
    traffic = VectorCounts()
    for number in range(1000):
        traffic.drop(f"reason {number}")
    traffic.drop("norm")
    assert traffic.dropped == 1001
    assert traffic.dropped_reasons == {OTHER: 1000, "norm": 1}


@pytest.mark.slow
def test_every_error_about_a_vector_has_a_reason_of_the_set():
    """What `VectorError` is raised with, as far as it is written out."""
    found = {
        call.args[0].value
        for path in FOLDER.rglob("*.py")
        for call in ast.walk(ast.parse(path.read_text(encoding="utf-8")))
        if isinstance(call, ast.Call)
        and ast.unparse(call.func) in ("VectorError", "_refusal")
        and isinstance(call.args[0], ast.Constant)
    }
    assert len(found) > 10
    assert found <= FAULTS.keys()


@pytest.mark.parametrize("reason", [*FAULTS, *ACCIDENTS])
def test_every_reason_is_documented(reason):
    meaning = {**FAULTS, **ACCIDENTS}[reason]
    assert f"| `{reason}` | {meaning} |" in TABLES.read_text(encoding="utf-8")


numbers = st.one_of(
    st.integers(0, 40),
    st.integers(SPAN - 5, SPAN + 40),
    st.integers(2 * SPAN, 2 * SPAN + 5),
    st.just(10**19),
)


@given(st.lists(numbers, max_size=60))
def test_a_window_says_what_a_set_would(asked):
    window, met, latest = ReplayWindow("B.1."), {0}, 0
    for number in asked:
        expected = ""
        if number in met or number <= latest - SPAN:
            expected = REPEATED
        elif number < latest:
            expected = OVERTAKEN
        assert window.has(number) == (expected == REPEATED)
        assert window.meet(number) == expected
        met.add(number)
        latest = max(latest, number)
        assert window.latest == latest
        assert window._met < 1 << SPAN
    kept = msgspec.msgpack.encode(window.met)
    assert ReplayWindow.of(msgspec.msgpack.decode(kept, type=SavedWindow)) == window


LIFE = "B.01234567."


def test_nothing_is_decided_at_first():
    assert Decisions().of("B", LIFE, 1) is None


def test_the_latest_answers_are_given_again():
    decisions = Decisions()
    decisions.decide("B", LIFE, 3, "busy")
    decisions.decide("B", LIFE, 5, "")
    assert decisions.of("B", LIFE, 3) == "busy"
    assert decisions.of("B", LIFE, 5) == ""
    assert decisions.of("B", LIFE, 4) == REPEATED
    assert decisions.of("B", LIFE, 6) is None
    assert decisions.of("C", LIFE, 5) is None


def test_what_was_accepted_stays_so_when_a_later_one_is_refused():
    decisions = Decisions()
    decisions.decide("B", LIFE, 3, "")
    decisions.decide("B", LIFE, 7, "digest")
    assert decisions.of("B", LIFE, 3) == ""
    assert decisions.of("B", LIFE, 7) == "digest"


def test_a_new_life_begins_anew():
    decisions = Decisions()
    decisions.decide("B", LIFE, 3, "")
    assert decisions.of("B", "B.other.", 3) is None
    decisions.decide("B", "B.other.", 1, "busy")
    assert decisions.of("B", "B.other.", 1) == "busy"
    assert decisions.of("B", LIFE, 3) is None

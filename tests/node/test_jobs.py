"""Jobs of the training thread: each becomes its own event."""

from pathlib import Path
from unittest.mock import Mock, call

import pytest
from msgspec import structs

from p2pgan.errors import CheckpointError, RemoteProtocolError
from p2pgan.node.jobs import Criticised, JobDone, NodeScores, NodeWork, perform, trained
from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.frames import Arrival

ARRIVAL = Arrival(peer="b", exchange="b.1", nets=(), round=1, data=b"1234", slot=2, number=3)

WRONG = structs.replace(ARRIVAL, data=b"none")


class Told(NodeWork):
    """Does everything, and remembers what it was asked for."""

    def __init__(self):
        self.asked = []

    def snapshot(self):
        return {"G": b"g"}

    def mix(self, order):
        return {arrival.exchange: 0.5 for arrival in order.arrivals}

    def average(self, updates):
        return {update.exchange: 1.0 for update in updates}

    def judge(self, arrival):
        return 4.0

    def adopt(self, arrival):
        self.asked.append(arrival)

    def score(self):
        return NodeScores(fid=1.0, ms=2.0, samples=3)

    def save(self, state):
        self.asked.append(state)
        return Path("there")

    def pack(self):
        return b"packed", 9

    def mask(self, relayed):
        return self._unless_wrong(relayed.data), 9

    def relay(self, answers):
        return {answer.peer: self._unless_wrong(answer.data) for answer in answers}

    def unmask(self, updates, shares):
        self._unless_wrong(shares[0].data)
        return self.average(updates)

    def _unless_wrong(self, data):
        if data == WRONG.data:
            raise RemoteProtocolError(expected="sense", got="none", at="here")
        return data

    def generate(self, slots):
        return tuple(bytes([slot]) for slot in slots)

    def learn(self, feedback):
        return [feedback[-1].slot]

    def make(self, slot):
        self.asked.append(slot)

    def take(self, arrival):
        self.asked.append(arrival)

    def criticise(self, arrival):
        return Criticised(arrival.data, 1.0, 2.0, 0.5)


FEEDBACK = tuple(do.Feedback(slot=slot, data=b"") for slot in (0, 3))

CASES = [
    (do.Mix(arrivals=(ARRIVAL,)), ev.MixingDone(weights=(("b.1", 0.5),)), True),
    (do.Average(updates=(ARRIVAL,)), ev.AveragingDone(weights=(("b.1", 1.0),)), True),
    (do.Judge(arrival=ARRIVAL), ev.JudgingDone(score=4.0), False),
    (do.Adopt(arrival=ARRIVAL), ev.AdoptingDone(), False),
    (do.Pack(), ev.Packed(data=b"packed", number=9), False),
    (do.Mask(relayed=ARRIVAL), ev.Packed(data=b"1234", number=9), False),
    (do.Relay(answers=(ARRIVAL,)), ev.Relayed(parcels=(("b", b"1234"),)), False),
    (
        do.Unmask(updates=(ARRIVAL,), shares=(ARRIVAL,)),
        ev.AveragingDone(weights=(("b.1", 1.0),)),
        True,
    ),
    (do.Score(), ev.ScoringDone(fid=1.0, ms=2.0, samples=3), True),
    (do.Save(state=b"state"), ev.SavingDone(path="there"), False),
    (
        do.Generate(iteration=1, slots=(2, 0)),
        ev.Generated(payloads=(b"\x02", b"\x00")),
        False,
    ),
    (do.Learn(iteration=1, feedback=FEEDBACK), ev.LearningDone(refused=(3,)), False),
    (do.MakeDiscriminator(slot=5), ev.DiscriminatorReady(), False),
    (do.TakeDiscriminator(arrival=ARRIVAL), ev.DiscriminatorReady(), False),
    (
        do.Criticise(arrival=ARRIVAL),
        ev.CriticismDone(data=b"1234", loss_g=1.0, loss_d=2.0, train_s=0.5),
        False,
    ),
]


@pytest.mark.parametrize(("job", "event", "is_sent"), CASES, ids=lambda v: type(v).__name__)
def test_a_job_becomes_its_event(job, event, is_sent):
    """And where networks are sent as they are, a snapshot of what has become of them."""
    done = perform(Told(), job)
    assert done.event == event
    assert done.snapshot == ({"G": b"g"} if is_sent else {})


def test_what_a_job_is_about_reaches_the_work():
    work = Told()
    for job in (do.Save(state=b"s"), do.MakeDiscriminator(slot=5), do.Adopt(arrival=ARRIVAL)):
        perform(work, job)
    assert work.asked == [b"s", 5, ARRIVAL]


def test_what_makes_no_sense_under_masks_is_told_and_not_raised():
    why = "expected sense, got none - at here"
    answer = perform(Told(), do.Mask(relayed=WRONG))
    assert answer.event == ev.Packed(data=b"", objection=why)
    for job in (do.Relay(answers=(WRONG,)), do.Unmask(updates=(ARRIVAL,), shares=(WRONG,))):
        done = perform(Told(), job)
        assert (done.event, done.snapshot) == (ev.SumFailed(reason=why), {})


def test_a_disk_that_is_full_is_told_and_not_raised():
    """Amid a run that is no reason to end; any other error is."""
    full = CheckpointError(expected="room", got="none", at="disk")

    class Full(Told):
        def save(self, state):
            raise full if state else OSError("broken")

    done = perform(Full(), do.Save(state=b"s"))
    assert done.event == ev.SavingFailed(text=str(full))
    assert done.error is full
    with pytest.raises(OSError, match="broken"):
        perform(Full(), do.Save())


@pytest.mark.parametrize(("job", "event", "is_sent"), CASES, ids=lambda v: type(v).__name__)
def test_work_that_is_another_node_s_is_a_bug(job, event, is_sent):
    del event, is_sent
    with pytest.raises(AssertionError, match="NodeWork does not implement"):
        perform(NodeWork(), job)


TOTALS = (do.Total(nodes=("a", "b"), data=b""), do.Total(nodes=("c",), data=b""))


@pytest.mark.parametrize(
    ("job", "before", "nodes"),
    [
        (do.Score(), [], None),
        (do.Score(totals=TOTALS), [call.learn_of(TOTALS)], 3),
        (do.FinalScore(), [call.end_training()], None),
    ],
)
def test_scoring_follows_the_end_of_training_and_the_shared_statistics(job, before, nodes):
    figures = {"fid": 1.0, "ms": 2.0, "samples": 3, "epsilon": 4.0, "fid_all": 5.0, "images_all": 6}
    work, figures["metrics"] = Mock(), {"f1": 0.5}
    work.score.return_value = NodeScores(**figures, saved="sheet", is_single=True)
    done = perform(work, job)
    assert work.mock_calls[:-1] == [*before, call.score()]
    assert done.event == ev.ScoringDone(**figures, nodes_all=nodes)
    assert (done.beside, done.is_single) == (("sheet",), True)


def test_the_models_of_late_rounds_are_kept_before_the_next_average():
    work = Mock(**{"average.return_value": {}, "steps.return_value": {}})
    perform(work, do.Average(updates=(ARRIVAL,), late_rounds=(2,)))
    assert work.mock_calls[:2] == [call.keep_models((2,)), call.average((ARRIVAL,))]


def test_a_merge_hands_on_its_details():
    work = Told()
    work.merge_details = lambda: {"b.1": {"excess": 2.0}}
    assert perform(work, do.Mix(arrivals=())).details == {"b.1": {"excess": 2.0}}


def test_a_training_hands_on_its_networks_images_and_metrics():
    work, event = Told(), ev.Started()
    vars(work).update(images=lambda: b"i", step_metrics=lambda: {"f1": 0.5})
    assert trained(work, event) == JobDone(
        event=event, snapshot={"G": b"g"}, images=b"i", metrics={"f1": 0.5}
    )

"""Who is hit, and when."""

from p2pgan.gan.models import MODELS
from p2pgan.node.work.gossip import CohortWork
from tools.reliability.hundred.__main__ import parse
from tools.reliability.hundred.scenario import MODEL, stand_ins


def test_only_the_living_are_asked_parted_or_slowed() -> None:
    scenario, _ = parse([])
    cast = scenario.cast
    assert [len(set(nodes)) for nodes in cast] == [10, 10, 50, 10]
    assert not {*cast.killed} & {*cast.contacts.values(), *cast.side, *cast.slow}


def test_phases_follow_each_other() -> None:
    scenario, _ = parse(["--steady-s", "2", "--kill-s", "5"])
    assert scenario.reference(10).spans(3.0) == {"steady": (3.0, 5.0), "kill": (5.0, 10.0)}


def test_stand_ins_end_with_their_context() -> None:
    train = CohortWork.train
    with stand_ins(0.0):
        assert MODEL in MODELS
    assert MODEL not in MODELS
    assert CohortWork.train is train

"""The common sum where there is a coordinator, which has no images and hears all that is said."""

import numpy as np
import pytest

from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.messages import Summing
from tests.protocol.sharing.sharers import common, sum_of, words_of
from tests.protocol.star import Star

COORDINATOR = "coordinator"


class SharingStar(Star):
    """Workers that share statistics through their coordinator."""

    def __init__(self, workers, system, **choices):
        self.totals = {}
        self.told = set()
        """Workers whose key the coordinator knows."""
        super().__init__(workers, system, **{"iterations": 60, **choices})
        self.work_s = {do.Train: 10.0, do.Criticise: 5.0}

    def _settings(self, node, state=b""):
        is_hub = node == COORDINATOR
        again = f"{self.boots + 1:08d}-{node}"
        shared = common(node, gives=not is_hub, boot=again, ways=1, is_hub=is_hub)
        self.overrides.setdefault(node, {})["common"] = shared
        settings = super()._settings(node, state)
        object.__setattr__(settings.identity, "scorer", "digits")
        return settings

    def _finish_work(self, node):
        work = self.members[node].work
        if isinstance(work, do.Score):
            self.totals[node] = work.totals
        super()._finish_work(node)

    def _finish_other(self, node, member, work):
        if isinstance(work, do.Describe):
            self.tell(node, ev.Described(sums=words_of(node).tobytes()))
        else:
            super()._finish_other(node, member, work)

    def _obey(self, node, member, instruction):
        if isinstance(instruction, do.Send) and isinstance(instruction.message, Summing):
            self.told |= {row.node for row in instruction.message.rows if row.key}
        super()._obey(node, member, instruction)


@pytest.mark.slow
@pytest.mark.parametrize("system", ["fl", "sync", "async"])
def test_a_coordinator_without_images_knows_the_sum_of_its_workers(system):
    star = SharingStar(4, system)
    star.start()
    star.settle()
    star.check_closed()
    star.check_accounts()
    (total,) = star.totals[COORDINATOR]
    assert total.nodes == ("w0", "w1", "w2", "w3")
    assert total.data == sum_of(total.nodes)


def until_known(star):
    return lambda: bool(star.members[COORDINATOR].machine.totals())


def test_it_waits_for_workers_that_have_not_come():
    star = SharingStar(4, "fl")
    star.start(COORDINATOR, "w0", "w1", "w2")
    star.settle(until=lambda: star.now > 40)
    assert not star.told
    star.start("w3")
    star.settle(until=until_known(star))
    assert star.members[COORDINATOR].machine.totals()[0].nodes == ("w0", "w1", "w2", "w3")


def test_a_worker_that_dies_before_the_sum_is_made_is_left_out():
    star = SharingStar(4, "fl", overrides={"w3": {}})
    star.start()
    star.settle(until=lambda: star.now > 1)
    star.kill("w3")
    star.settle(until=until_known(star))
    (total,) = star.members[COORDINATOR].machine.totals()
    assert total.nodes == ("w0", "w1", "w2")
    assert np.array_equal(
        np.frombuffer(total.data, "<u8"), np.frombuffer(sum_of(total.nodes), "<u8")
    )


def test_a_coordinator_that_is_started_again_knows_the_sum():
    star = SharingStar(3, "fl", iterations=400)
    star.start()
    star.settle(until=until_known(star))
    saves = len(star.coordinator.states)
    star.settle(until=lambda: len(star.coordinator.states) > saves)
    state = star.coordinator.states[-1]
    star.kill(COORDINATOR)
    star.restart(COORDINATOR, state)
    assert star.members[COORDINATOR].machine.totals()[0].data == sum_of(("w0", "w1", "w2"))

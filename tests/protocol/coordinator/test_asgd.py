"""The asynchronous coordinator, with workers that are slow, die, join or repeat themselves."""

from collections import Counter

import pytest

from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.coordinator.settings import FlGan
from tests.protocol.star import MODEL_BYTES, Star


class AsyncStar(Star):
    def __init__(self, workers, **settings):
        super().__init__(workers, "fl", **{"iterations": 20, "exchange_every": 1, **settings})
        self.versions = []
        """Of each applied update, in order."""
        self.after = {}
        """What happens after so many updates."""

    def _system(self):
        return FlGan(model_bytes=MODEL_BYTES, update_max=2 * MODEL_BYTES, is_asynchronous=True)

    def _finish_other(self, node, member, work):
        if isinstance(work, do.Average):
            self.versions += [update.slot for update in work.updates]
        super()._finish_other(node, member, work)
        for count in [count for count in self.after if count <= len(self.versions)]:
            self.after.pop(count)()

    def played(self):
        self.start()
        self.settle()
        self.check_accounts()
        return Counter(fields["peer"] for fields in self.coordinator.kinds("vector_mixed"))


@pytest.mark.parametrize("seed", range(5))
def test_a_round_is_as_many_updates_as_there_are_workers(seed):
    star = AsyncStar(3, seed=seed)
    assert star.played().total() == 60
    rounds = [(f["round"], f["iterations"]) for f in star.coordinator.kinds("round_finished")]
    assert rounds == [(i, i) for i in range(1, 21)]
    assert all(version <= count for count, version in enumerate(star.versions))
    assert {member.close.reason for member in star.members.values()} == {"finished"}


def test_a_slow_worker_holds_up_no_other_and_still_counts():
    star = AsyncStar(3, work_s={do.Train: 0.1}, slower={"w0": 10.0})
    counts = star.played()
    assert 1 <= counts["w0"] <= 4
    assert counts.total() == 60
    assert max(count - version for count, version in enumerate(star.versions)) >= 15


def test_the_others_make_up_for_a_dead_worker_and_a_newcomer_helps():
    star = AsyncStar(3, work_s={do.Train: 0.1}, arrivals={})
    star.after = {10: lambda: star.kill("w1"), 20: lambda: star.join("new")}
    counts = star.played()
    assert counts.total() == 60
    assert counts["w1"] <= 5 < counts["new"]


def test_a_stop_amid_a_round_resumes_at_its_update():
    star = AsyncStar(3, work_s={do.Train: 0.1}, slower={"w0": 1.3, "w1": 1.7})
    star.after = {10: lambda: star.tell("coordinator", ev.StopRequested(reason="interrupted"))}
    star.start()
    star.settle(until=lambda: star.coordinator.close is not None)
    made = len(star.versions)
    assert made % 3
    star.restart("coordinator", star.coordinator.states[-1])
    star.settle()
    assert (len(star.versions), min(star.versions[made:])) == (60, made)

"""A `joint-` model's rounds end at its exchanges, wherever a node has begun."""

import pytest

from p2pgan.images.joint.step import JointTask
from p2pgan.node.saving import Resumption
from p2pgan.node.work.fl_gan import UpdateWork
from p2pgan.node.work.gossip import CohortRow, CohortWork, own_cohort
from p2pgan.protocol.frames import Arrival
from p2pgan.sim.parallel.workers import WorkerPool
from p2pgan.types import NETS
from tests.images.plans import plan_of
from tests.node.seats import SEALED, seat_of
from tests.sites import write_shaded

pytestmark = pytest.mark.usefixtures("pretrained")

PERIOD = 3


@pytest.fixture(scope="module")
def sites(tmp_path_factory):
    root = tmp_path_factory.mktemp("sites")
    for site in "ab":
        write_shaded(root / site, "dark", 14, side=17)
    return f"sites:{root}"


@pytest.fixture(scope="module")
def plan(sites):
    return plan_of(sites, exchange_every=PERIOD)


def networks(plan, **header):
    data = b"".join(plan.first_vectors[net].numpy().tobytes() for net in NETS)
    return Arrival(peer="1", exchange="x", nets=NETS, round=1, data=data, **header)


def round_ends(work, iterations):
    """Trains, and returns after which of the iterations the task's round was over."""
    task = work.row.cohort.task
    assert isinstance(task, JointTask)
    found = []
    for number in range(1, iterations + 1):
        work.train(1)
        if not task._played(task._learners[0]):
            found.append(number)
    return found


@pytest.mark.slow
@pytest.mark.parametrize(("own", "given"), [(0, 7), (1, 6), (1, 8)])
def test_a_newcomer_keeps_the_rounds_of_its_neighbor_also_after_resuming(
    plan, tmp_path, own, given
):
    work = CohortWork(plan, seat_of("0", tmp_path / "a"), own_cohort(plan, "0"))
    round_ends(work, own)
    work.adopt(networks(plan, purpose="gift", number=given))
    left = PERIOD - given % PERIOD
    assert round_ends(work, left + 1) == [left]
    seat = seat_of("0", tmp_path / "b", Resumption.read(work.save(SEALED), plan.model))
    assert round_ends(CohortWork(plan, seat, own_cohort(plan, "0")), PERIOD) == [PERIOD - 1]


@pytest.mark.slow
def test_a_worker_whose_round_was_cut_short_begins_the_next_one_anew(sites, tmp_path):
    plan = plan_of(sites, exchange_every=PERIOD, algorithm="fl-gan")
    work = UpdateWork(plan, seat_of("0", tmp_path / "a"))
    work.train(1)
    work.adopt(networks(plan))
    assert round_ends(work, PERIOD) == [PERIOD]


@pytest.mark.slow
def test_a_newcomer_in_a_forked_process_keeps_the_same_rounds(plan, tmp_path):
    pool, states = WorkerPool(plan, plan.nodes, 2), []
    try:
        for row in (CohortRow(pool, 0), own_cohort(plan, "0")):
            work = CohortWork(plan, seat_of("0", tmp_path / "a"), row)
            work.adopt(networks(plan, purpose="gift", number=PERIOD - 1))
            work.train(1)
            states.append(row.cohort.remember(0).store)
    finally:
        pool.close()
    assert states[0] == states[1]

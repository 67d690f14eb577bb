"""On a slow link, the default model's daemons exchange less often, and never pile transfers up."""

import pytest

import p2pgan
from p2pgan.record.rundir import RunDirectory, skimmed
from p2pgan.record.schema import VectorMixed, VectorSent
from tests.sites import write_shaded

SITES, ROUNDS = 5, 10


@pytest.mark.usefixtures("pretrained")
@pytest.mark.filterwarnings("ignore::UserWarning")
@pytest.mark.parametrize("link", ["unlimited", "home:10,10"])
def test_a_node_skips_rounds_only_while_its_link_is_full(tmp_path, link):
    for site in range(SITES):
        write_shaded(tmp_path / f"site{site}", "dark", 20, side=8)
    run = p2pgan.simulate(
        dataset=f"sites:{tmp_path}",
        model="joint-8-gray",
        clock="virtual",
        iterations=ROUNDS,
        exchange_every=1,
        virtual={"iteration_s": 0.15, "bandwidth_mbps": link},
        score={"scorer": "random", "samples": 8, "every": 0},
        engine={"threads": 1},
        progress=False,
    )
    bodies = [record.body for record in skimmed(RunDirectory.open(run.path))]
    sent = sum(isinstance(body, VectorSent) and body.round <= ROUNDS for body in bodies)
    assert any(isinstance(body, VectorMixed) and body.round <= ROUNDS for body in bodies)
    averaged = sum(isinstance(body, VectorMixed) and body.round > ROUNDS for body in bodies)
    assert averaged > 0.7 * SITES * run.summary["final"]["rounds"]
    if link == "unlimited":
        assert sent >= SITES * (ROUNDS - 1)
    else:  # a transfer takes about three rounds
        assert SITES < sent < SITES * ROUNDS * 0.6

"""The guards of a simulation in lockstep."""

import pytest

import p2pgan
from p2pgan.sim.lockstep.guards import Guards


@pytest.mark.parametrize(("algorithm", "overlay"), [("gossip", "complete"), ("gossip-ind", "ring")])
def test_one_measurement_of_a_pair_gives_what_each_node_would_measure(
    algorithm, overlay, tmp_path, monkeypatch
):
    mutual_gaps, compared = Guards._mutual_gaps, []

    def checked(guards, nets, arrivals):
        received = {net: guards._fetched(net, arrivals) for net in nets}
        gaps = [*mutual_gaps(guards, nets, arrivals)]
        compared.append(len(gaps) == 4 and sorted(gaps) == sorted(guards._gaps(received)))
        return iter(gaps)

    monkeypatch.setattr(Guards, "_mutual_gaps", checked)
    settings = {"iterations": 3, "exchange_every": 1, "score": {"times": 1, "samples": 20}}
    p2pgan.simulate(algorithm=algorithm, nodes=5, overlay=overlay, out=tmp_path / "run", **settings)
    assert set(compared) == {True}

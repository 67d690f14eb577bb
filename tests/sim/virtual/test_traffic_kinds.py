"""A run's traffic by kind counts each vector once."""

import pytest

import p2pgan

RUN = {"nodes": 3, "iterations": 4, "exchange_every": 2, "clock": "virtual", "progress": False}
RUN |= {"score": {"times": 1, "samples": 16, "scorer": "random"}}


@pytest.mark.parametrize("final", ["average", "agree"])
def test_the_kinds_add_up_to_the_total(final):
    traffic = p2pgan.simulate(final=final, **RUN).summary["traffic"]
    sizes = {kind: one["payload_bytes"] for kind, one in traffic["kinds"].items()}
    assert sizes.keys() & {"average", "judge", "adopt"}
    assert sum(sizes.values()) == traffic["bytes_total"]

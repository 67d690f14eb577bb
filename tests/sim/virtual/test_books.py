"""Of every vector the log says what became of it, whatever happens on its way."""

import pytest

from p2pgan.views.vectors.exchanges import tally

pytestmark = pytest.mark.slow

TROUBLE = {
    "train": "gradient-free",
    "iteration_s": 1.0,
    "latency_s": "uniform:0.1,3",
    **dict.fromkeys(("loss", "duplication", "reordering"), 0.1),
    "corruption": 0.02,
    "crash": 0.002,
    "restart_s": 20.0,
    "freezes": 10.0,
    "partitions": 10.0,
}


@pytest.mark.parametrize("algorithm", ["gossip", "push-sum", "ad-psgd", "gossip-samples"])
def test_what_was_sent_is_received_or_dropped(virtual, algorithm):
    """But for what a node has in hand when it crashes, which is counted apart."""
    finished = virtual(
        nodes=8, algorithm=algorithm, iterations=400, exchange_every=20, made_up=TROUBLE
    )
    counted = tally(finished.directory)
    assert counted.unbalanced() == []
    loose = counted.loose()
    assert (loose.unaccounted, loose.unsent, loose.elsewhere) == ([], [], [])
    sent, received, dropped, on_way, held = (
        sum(getattr(edge, field) for edge in counted.edges())
        for field in ("sent", "received", "dropped", "on_way", "held")
    )
    assert sent == received + dropped + on_way
    assert (on_way, held) == (len(loose.on_way), len(loose.held))
    assert dropped > 0
    assert on_way + held > 0, "no crash has hit a vector: take another seed"

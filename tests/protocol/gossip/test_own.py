"""A user's algorithm among members that come and go."""

import pytest

import p2pgan
from p2pgan.protocol.gossip.own import updated


def test_newcomers_stand_last_and_nodes_that_left_keep_their_entry():
    first = {"c": ("b",), "b": ("c",)}
    assert updated(first, {"b": {"c"}}) is first
    now = updated(first, {"a": {"b"}, "b": {"a"}})
    assert [*now.items()] == [("c", ("b",)), ("b", ("a",)), ("a", ("b",))]


@pytest.mark.parametrize("seed", range(3))
def test_draw_and_mixer_follow_the_mended_overlay_through_faults(seed):
    seen = set()

    def mix(at, own, arrivals):
        seen.update((at.node, peer) for peer in at.overlay[at.node])
        return own.lerp(arrivals[0].vector, 1 / (2 + len(at.overlay[arrivals[0].sender])))

    p2pgan.simulate(
        algorithm=p2pgan.Algorithm(lambda at: at.overlay[at.node], mix),
        clock="virtual",
        overlay="ring",
        nodes=6,
        iterations=600,
        seed=seed,
        membership={"preset": "local"},
        virtual={
            "train": "gradient-free",
            "crash": 0.002,
            "restart_s": 20,
            "loss": 0.05,
            "iteration_s": 0.1,
        },
        progress=False,
    )
    assert len(seen) > 2 * 6

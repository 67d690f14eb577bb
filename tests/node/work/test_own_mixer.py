"""A user's mixer in a daemon: what it is told, and what its checkpoints keep."""

from types import SimpleNamespace

import torch

from p2pgan.mixing.averaging import Incoming
from p2pgan.mixing.own import Algorithm
from p2pgan.mixing.own_calls import OwnCode, OwnExchange
from p2pgan.plan.merging import OwnHooks
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.instructions import Mix, Scene

STAR = {"me": ("a", "b"), "a": ("me",), "b": ("me",)}


def test_a_mixer_gets_each_arrival_with_its_sender_round_and_share():
    seen = []

    def mix(at, own, arrivals):
        seen.append((at.round, at.neighbors, at.merit(own)))
        seen.extend((one.sender, one.round, one.weight, one.vector.item()) for one in arrivals)
        return own

    exchange = OwnExchange(code=OwnCode(Algorithm(mix=mix), "x.py:1"), first=STAR, seed=0, rounds=9)
    came = tuple(
        Arrival(peer=peer, exchange=f"x{peer}", nets=("D",), round=round_, data=b"")
        for peer, round_ in (("a", 4), ("b", 5))
    )
    order = Mix(arrivals=came, scene=Scene(round=7, ready=("a",), overlay=None))
    own_E = torch.zeros(1)
    incoming = {"xb": Incoming(own_E + 8, 5.0), "xa": Incoming(own_E + 9, 2.0)}
    OwnHooks(SimpleNamespace(own_exchange=exchange), "me").mix(
        order, "D", own_E, incoming, lambda vector: 0.5, {}
    )
    assert seen == [(7, ("a",), 0.5), ("a", 4, 2 / 8, 9), ("b", 5, 5 / 8, 8)]


def test_a_checkpoint_keeps_the_tensors_and_numbers_of_each_network_apart():
    memories = {"G": {"x": torch.tensor(1), "share": 0.1}, "D": {"x": 2**40, "met": True}}
    first, second = OwnHooks(None, "me"), OwnHooks(None, "me")
    first.state.memories = memories
    saved, state = first.memory() | {"D.moments": torch.tensor(3)}, second.state
    for net in memories:
        second.recall(net, saved, torch.device("cpu"))
    assert state.memories == memories
    assert [*map(type, state.memories["D"].values())] == [int, bool]

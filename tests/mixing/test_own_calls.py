"""What a user's functions return is checked, and a mixer's weights are found."""

import math

import pytest
import torch

from p2pgan.errors import ConfigError
from p2pgan.mixing.averaging import Incoming, merge
from p2pgan.mixing.own import Algorithm, Rule
from p2pgan.mixing.own_calls import Came, OwnCode, OwnExchange, OwnState, fitted_weights
from p2pgan.mixing.robust import OwnRule, aggregate

PATH = {"a": ("b",), "b": ("a", "c"), "c": ("b",)}
VECTORS = torch.randn(3, 9000, generator=torch.Generator().manual_seed(0))


def exchange(**functions):
    return OwnExchange(code=OwnCode(Algorithm(**functions), "x.py:1"), first=PATH, seed=0, rounds=9)


def mixed(mix, own, came=()):
    found = exchange(mix=mix)
    at = found.at("a", 1, ("G",), ["b"], PATH, OwnState())
    return found.mix(at, own, came or [Came("b", 1, Incoming(torch.ones(3)))], 1.0, len)


def line_of(function):
    return rf".* - at .*test_own_calls.py:{function.__code__.co_firstlineno}\b"


@pytest.mark.parametrize(
    ("draw", "said"),
    [
        (lambda at: ["c"], "only the node's neighbors.*got `'c'`"),
        (lambda at: ["a"], "only the node's neighbors"),
        (lambda at: ["z"], "only the node's neighbors"),
        (lambda at: [at.merit(None)], "only `mix` can call"),
        (lambda at: "b", "a list of node ids"),
        (lambda at: [1], "a list of node ids"),
        (lambda at: None, "a list of node ids"),
        (lambda at: ["b", "b"], "at most once"),
        (lambda at: (1 / 0 for _ in "b"), "ZeroDivisionError"),
        (lambda at: at.memory.update(x="text") or [], "`draw` to store"),
    ],
)
def test_a_wrong_draw_is_told_with_its_line(draw, said):
    with pytest.raises(ConfigError, match=said + line_of(draw)):
        exchange(draw=draw).arrivals(1, ("G",))


def test_a_neighbor_that_is_gone_is_skipped():
    now = PATH | {"b": ("c",)}
    assert exchange(draw=lambda at: ["a", "c"]).targets("b", OwnState(), 1, ("G",), ["c"], now) == [
        "c"
    ]


def test_targets_have_the_overlays_order():
    assert exchange(draw=lambda at: ["c", "a"]).targets("b", OwnState(), 1, ("G",), "ca", PATH) == [
        "a",
        "c",
    ]


@pytest.mark.parametrize(
    ("mix", "said"),
    [
        (lambda at, own, came: own.mean(), r"shape \(3,\), got .* shape \(\)"),
        (lambda at, own, came: None, "got `None`"),
        (lambda at, own, came: own.numpy(), "NumPy"),
        (lambda at, own, came: own.long(), "int64"),
        (lambda at, own, came: own.div_(0), "NaN"),
        (lambda at, own, came: came[1], "IndexError"),
        (lambda at, own, came: own + len(at.memory.setdefault("n", [])), "at.memory"),
    ],
)
def test_a_wrong_mixer_is_told_with_its_line_and_changes_nothing(mix, said):
    own = torch.zeros(3)
    with pytest.raises(ConfigError, match=said + line_of(mix)):
        mixed(mix, own)
    assert not own.any()


def test_a_network_that_has_diverged_is_no_fault_of_the_mixer():
    assert math.isnan(*mixed(lambda at, own, came: own, torch.full((3,), math.nan)))


@pytest.mark.parametrize("rule", [lambda v, w, c: v, lambda v, w, c: c / 0, lambda v, w, c: v[7]])
def test_a_wrong_rule_is_told(rule):
    with pytest.raises(ConfigError, match=r"rule.* - at .*\.py:\d"):
        aggregate(OwnRule(Rule(rule), "x.py:1"), VECTORS)


def test_a_rule_gets_copies_of_the_vectors_their_weights_and_the_center():
    def rule(vectors, weights, center):
        return (weights @ vectors.mul_(2)).add_(center.mul_(3))

    vectors, weights, center = VECTORS.clone(), torch.tensor([0.5, 0.2, 0.3]), VECTORS[0].clone()
    made = OwnRule(Rule(rule), "x.py:1")(vectors, weights, center)
    assert torch.allclose(made, 2 * weights @ VECTORS + 3 * VECTORS[0])
    assert vectors.equal(VECTORS)
    assert center.equal(VECTORS[0])


@pytest.mark.parametrize("weights", [(0.5, 0.2, 0.3), (1.0, 0, 0), (0, 0, 1.0)])
@pytest.mark.parametrize("spread", [1, 1e-3])
def test_the_weights_of_a_mean_are_found(weights, spread):
    vectors = 1 + spread * VECTORS
    found = fitted_weights(torch.tensor(weights) @ vectors, vectors)
    assert found == pytest.approx(weights[1:], abs=1e-4)


@pytest.mark.parametrize(
    ("made", "vectors"),
    [
        (VECTORS.amax(0), VECTORS),
        (2 * VECTORS[1] - VECTORS[0], VECTORS),
        (VECTORS[1], VECTORS[[0, 1, 1]]),
    ],
)
def test_no_weights_are_made_up(made, vectors):
    assert all(map(math.isnan, fitted_weights(made, vectors)))


@pytest.mark.parametrize("seed", range(8))
def test_the_plain_mean_gives_the_bits_of_gossip_for_fresh_and_late_arrivals(seed):
    rng = torch.Generator().manual_seed(seed)
    own, *vectors = torch.randn(5, 300, generator=rng)
    weights = (3 * torch.rand(2, generator=rng)).tolist()
    bases = vectors[2:] if seed % 2 else [None, None]
    incoming = [Incoming(*one) for one in zip(vectors, weights, bases, strict=False)]
    wanted = own.clone()
    shares = merge(wanted, incoming)

    def plain(at, own, arrivals):
        return own + sum(one.weight * (one.vector - own) for one in arrivals)

    came = [Came(sender, 1, one) for sender, one in zip("bc", incoming, strict=True)]
    assert mixed(plain, own, came) == shares
    assert torch.equal(own, wanted)

"""Whatever a step does to a task's attributes is restored into a new task, or named as lost."""

import collections
import enum
import itertools
import random
import types

import numpy as np
import pytest
import torch
from torch import nn

from p2pgan.gan.modules.attributes import restore_module, saved_module
from p2pgan.gan.modules.copies import copy_of
from p2pgan.gan.modules.state import CPU
from p2pgan.gan.serialisation import packed, unpacked

Phase = enum.Enum("Phase", "WARM FULL")
Pair = collections.namedtuple("Pair", "x y")


def into(new, trained, **options):
    return restore_module(new, unpacked(packed(saved_module(trained, ())), CPU), CPU, **options)


def drawn(rng, depth=0):
    """Returns a random nest of the values that a checkpoint can build without a template."""
    number = rng.randrange(100)
    leaves = [None, True, number, 2**70 + number, number / 7, 1j * number, str(number), b"x"]
    leaves += [np.float32(number), np.arange(number % 4), {number, ("key", number)}]
    leaves += [torch.full((2,), number).to(kind) for kind in (torch.bfloat16, torch.int64)]
    leaves.append(torch.eye(2).mul(number + 1).to_sparse())
    if depth > 2 or rng.random() < 0.4:
        return rng.choice(leaves)
    items = [drawn(rng, depth + 1) for _ in range(rng.randrange(4))]
    keys = rng.sample(["a", "b.c", 1, 2.5, None, (1, "d")], len(items))
    queue = collections.deque(items, rng.choice([None, 5]))
    return rng.choice([items, tuple(items), queue, dict(zip(keys, items, strict=True))])


def text(value):
    if isinstance(value, dict):
        return [(key, text(one)) for key, one in value.items()]
    if isinstance(value, list | tuple | collections.deque):
        return type(value), getattr(value, "maxlen", None), [*map(text, value)]
    return type(value), sorted(map(repr, value)) if isinstance(value, set) else repr(value)


@pytest.mark.slow
def test_any_nest_of_plain_values_replaces_any_other():
    for seed in range(300):
        rng, new, trained = random.Random(seed), nn.Module(), nn.Module()
        new.value, trained.value = drawn(rng), drawn(rng)
        assert into(new, trained) == [], seed
        assert text(new.value) == text(trained.value), seed


def test_objects_and_aliases_are_restored_in_place():
    first = nn.Module()
    first.net, first.flat = nn.Linear(2, 2), torch.zeros(4)
    first.half_of, first.row, first.order = first.flat[:2], first.net.weight.data[0], [first.net]
    first.helper = types.SimpleNamespace(task=first, phase=Phase.WARM, pair=Pair(0, 0), log=[])
    first.log, first.a = first.helper.log, torch.zeros(1)
    first.b = first.a
    trained, new = copy_of(first), copy_of(first)
    trained.flat += 1
    trained.row += 1
    trained.b = trained.b + 1
    trained.order.insert(0, None)
    trained.log.append(3)
    trained.helper.phase, trained.helper.pair = Phase.FULL, Pair(1, 2)
    assert into(new, trained) == []
    new.flat += 1
    new.row += 1
    assert new.half_of.tolist() == [2, 2]
    assert new.net.weight[0].equal(trained.net.weight[0] + 1)
    assert (new.a.item(), new.b.item(), new.order) == (0, 1, [None, new.net])
    assert new.log is new.helper.log
    assert (new.log, new.helper.task, new.helper.phase) == ([3], new, Phase.FULL)
    assert new.helper.pair.y == 2


def test_what_cannot_be_restored_is_named_only_if_it_has_changed():
    def task():
        module = nn.Module()
        module.moving, module.resting, module.later = iter(range(9)), itertools.repeat(1), None
        module.device_, module.adam = torch.device("cpu"), None
        return module

    trained = task()
    next(trained.moving)
    trained.later = [types.SimpleNamespace(x=1)]
    assert into(task(), trained) == ["moving", "later.0"]
    trained.adam = torch.optim.Adam([torch.zeros(1)])
    assert "adam" in into(task(), trained, is_strict=False)
    with pytest.raises(ValueError, match="adam"):
        into(task(), trained)


@pytest.mark.parametrize(
    "value",
    [
        [2**70, 1 - 2j, np.float32(3), {4, 5}, {(1, "a"): 6}],
        collections.deque([1, 2], 5),
        (torch.tensor([1.5]).bfloat16(), torch.eye(2).to_sparse()),
    ],
)
def test_values_come_back_with_their_types(value):
    new, trained = nn.Module(), nn.Module()
    new.value, trained.value = None, value
    assert into(new, trained) == []
    assert text(new.value) == text(value)


@pytest.mark.parametrize(
    ("make", "draw"),
    [
        (random.Random, random.Random.random),
        (np.random.default_rng, lambda rng: rng.random()),
        (np.random.RandomState, lambda rng: rng.rand()),
        (lambda seed: torch.Generator().manual_seed(seed), lambda g: torch.rand((), generator=g)),
    ],
)
def test_a_random_generator_goes_on_where_it_stopped(make, draw):
    new, trained = nn.Module(), nn.Module()
    new.rng, trained.rng = make(1), make(2)
    draw(trained.rng)
    into(new, trained)
    assert draw(new.rng) == draw(trained.rng)


def test_gradients_and_freezing_are_restored_but_skipped_tensors_are_not():
    new, trained = nn.Linear(1, 1), nn.Linear(1, 1)
    trained.weight.grad, before = torch.full((1, 1), 7.0), new.weight.item()
    trained.bias.requires_grad_(False)
    restore_module(new, saved_module(trained, ["weight"]), CPU)
    assert (new.weight.item(), new.weight.grad.item()) == (before, 7)
    assert (new.bias.item(), new.bias.requires_grad) == (trained.bias.item(), False)


@pytest.mark.parametrize("with_optimizers", [False, True])
def test_an_optimizer_gets_its_added_groups_unless_optimizers_are_left_out(with_optimizers):
    new, trained = nn.Linear(1, 1), nn.Linear(1, 1)
    for module in (new, trained):
        module.sgd = torch.optim.SGD([module.weight], 0.1)
    trained.sgd.add_param_group({"params": [trained.bias], "lr": 0.2})
    into(new, trained, with_optimizers=with_optimizers)
    groups = [(group["lr"], group["params"][0] is new.bias) for group in new.sgd.param_groups]
    assert groups == [(0.1, False), (0.2, True)][: 1 + with_optimizers]

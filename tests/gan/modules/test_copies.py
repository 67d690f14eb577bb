"""The copy of a user's task trains as the original would, and leaves that alone."""

from collections import OrderedDict, defaultdict, deque, namedtuple
from dataclasses import dataclass
from functools import partial
from types import SimpleNamespace

import torch
from hypothesis import given
from hypothesis import strategies as st
from torch import nn

from p2pgan.gan.modules.copies import copy_of, in_training


def test_closures_and_default_arguments_refer_to_the_copy():
    task = nn.Linear(1, 1)
    task.closed, task.default = lambda: task, lambda weight=task.weight: weight
    own = copy_of(task)
    assert own.closed() is own
    assert own.default() is own.weight is not task.weight


Pair = namedtuple("Pair", "other held")


@dataclass(slots=True, frozen=True)
class Slotted:
    held: object


HOLDERS = [
    (lambda held: [0, held], lambda holder: holder[1]),
    (lambda held: (0, held), lambda holder: holder[1]),
    (lambda held: Pair([], held), lambda holder: holder.held),
    (lambda held: deque([held]), lambda holder: holder[0]),
    (lambda held: OrderedDict(held=held), lambda holder: holder["held"]),
    (lambda held: SimpleNamespace(held=held), lambda holder: holder.held),
    (Slotted, lambda holder: holder.held),
    (lambda held: partial(print, held), lambda holder: holder.args[0]),
    (lambda held: partial(print, end=held), lambda holder: holder.keywords["end"]),
]

CALLERS = [
    (lambda function: function, lambda holder: holder()),
    (partial, lambda holder: holder()),
    (defaultdict, lambda holder: holder["missing"]),
    (lambda function: {function}, lambda holder: next(iter(holder))()),
]


@given(st.lists(st.sampled_from(HOLDERS), max_size=4), st.sampled_from(CALLERS))
def test_a_closure_refers_to_the_copy_wherever_it_is_held(holders, caller):
    def result_of(module):
        found = module.held
        for _, take in reversed(holders):
            found = take(found)
        return caller[1](found)

    task = nn.Linear(1, 1)
    task.held = caller[0](lambda: task)
    for put, _ in holders:
        task.held = put(task.held)
    own = copy_of(task)
    assert result_of(own) is own
    assert result_of(task) is task


def test_hooks_that_are_closures_refer_to_the_copy():
    task, callers = nn.Linear(1, 1), []
    task.optimizer = torch.optim.SGD(task.parameters(), lr=0.1)
    task.register_forward_hook(lambda *_: callers.append(task))
    task.bias.register_hook(lambda _: callers.append(task))
    task.optimizer.register_step_post_hook(lambda *_: callers.append(task))
    own = copy_of(task)
    own(torch.ones(1)).backward()
    own.optimizer.step()
    assert callers == [own] * 3


def test_a_copy_keeps_its_gradient_hooks():
    task = nn.Linear(1, 1)
    task.bias.register_hook(lambda gradient: 3 * gradient)
    own = copy_of(task)
    own(torch.ones(1)).backward()
    assert (own.bias.grad.item(), task.bias.grad) == (3, None)


def test_training_mode_spares_resting_parts_only_of_a_module_that_was_training():
    module = nn.Sequential(nn.Dropout().eval(), nn.Dropout())
    assert [part.training for part in in_training(module)] == [False, True]
    assert [part.training for part in in_training(module.eval())] == [True, True]

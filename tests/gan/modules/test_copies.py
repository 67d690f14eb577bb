"""The copy of a user's task trains as the original would, and leaves that alone."""

import torch
from torch import nn

from p2pgan.gan.modules.copies import copy_of, in_training


def test_closures_and_default_arguments_refer_to_the_copy():
    task = nn.Linear(1, 1)
    task.closed, task.default = lambda: task, lambda weight=task.weight: weight
    own = copy_of(task)
    assert own.closed() is own
    assert own.default() is own.weight is not task.weight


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

"""What makes two pairs of modules the same."""

import pytest
from torch import nn
from torch.nn import functional

from tests.gan.modules.pairs import PAIRS, Function, around, pair


def digest(part):
    return pair(around(lambda: part if isinstance(part, nn.Module) else Function(part))).digest()


def test_stored_runs_keep_their_digest():
    assert pair(PAIRS["dcgan"]).name == "own-modules-ca47c184"


@pytest.mark.slow
def test_other_code_with_equal_shapes_has_another_digest():
    parts = [
        *(nn.LeakyReLU(0.1), nn.LeakyReLU(0.2), nn.Dropout(0.1), nn.Dropout(0.3)),
        *(functional.relu, functional.gelu, lambda x: x * 2, lambda x: x * 3),
        *(lambda x: functional.elu(x, 0.1), lambda x: functional.elu(x, 0.2)),
        *(lambda x: x * x[:, :1], lambda x: x * x[:, 1:2]),
        *(lambda x: x - x.max(1, True)[0], lambda x: x - x.min(1, True)[0]),
    ]
    assert len({*map(digest, parts)}) == len(parts)


@pytest.mark.slow
def test_weights_and_the_use_of_memory_do_not_count():
    assert pair(PAIRS["dcgan"]()).digest() == pair(PAIRS["channels last"]()).digest()
    assert digest(nn.ReLU()) == digest(nn.ReLU(inplace=True))
    make = around(lambda: Function(lambda x: x / x.max().item()))
    assert pair(make()).digest() == pair(make()).digest()

"""Which modules are trained as built-in layers; `test_layer.py` has what they compute."""

import pytest
from torch import nn

from tests.gan.modules.pairs import PAIRS, Function, pair, tied


@pytest.mark.sampled
@pytest.mark.parametrize("kind", PAIRS)
def test_perceptrons_alone_are_chains(kind):
    for network in pair(PAIRS[kind]).networks.values():
        assert (network.layers[0].chain is not None) == (kind == "perceptron")


class Branch(nn.Module):
    def forward(self, x):
        return x.relu() if len(x) > 100 else x


class Residual(nn.Module):
    def forward(self, x):
        return x + x.relu()


def hooked():
    layer = nn.Linear(12, 12)
    layer.register_forward_hook(lambda *_: None)
    return layer


@pytest.mark.sampled
@pytest.mark.parametrize(
    "make",
    [
        *(Branch, Residual, hooked, tied, nn.Dropout),
        *(lambda: nn.Linear(12, 12, bias=False), lambda: Function(lambda x: x)),
    ],
)
def test_anything_else_within_a_perceptron_is_run_as_it_is(make):
    networks = pair((nn.Sequential(nn.Linear(6, 12), make(), nn.Linear(12, 64)), nn.Linear(64, 1)))
    assert networks.generator.layers[0].chain is None
    assert networks.discriminator.layers[0].chain is not None

"""From a user's file to networks, and what is said if it has none."""

import numpy as np
import pytest
import torch
from torch import nn

from p2pgan.errors import ConfigError
from p2pgan.gan.models import model
from p2pgan.gan.modules.model import Model
from p2pgan.plan.own_code.loading import admit
from tests.gan.modules.pairs import PAIRS, pair

FILE = """\
import threading, torch, torch.utils.checkpoint
from torch import nn
from p2pgan.gan.modules.model import Model
class Net(nn.Linear):
    def forward(self, x):
        return self.step(self, x)
def net(step):
    made = Net(6, 64); made.step = step; return made
def make():
    G, D = nn.Linear(6, 64), nn.Linear(64, 1)
    {}
    return G, D
"""


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("statement", "said", "line"),
    [
        ("1 / 0", "ZeroDivisionError", 11),
        ("raise SystemExit(2)", "SystemExit", 11),
        ("return (", "SyntaxError", 11),
        ("return G", "got `Linear`", 9),
        ("return Net, Net", "got `type`, `type`", 9),
        ("G = nn.Linear(6, 60)", "got shape (60,)", 9),
        ("G = nn.Sequential(G, nn.Unflatten(1, (8, 8, 1)))", "got shape (8, 8, 1)", 9),
        ("G = nn.Linear(6, 49)", "images of shape (49,)", 9),
        ("D = nn.Linear(64, 11)", "classes=", 9),
        ("D = nn.Bilinear(64, 1, 1)", "only images", 9),
        ("D.lock = threading.Lock()", "a module that can be copied", 9),
        ("D.other = G", "share trainable", 9),
        ("G = net(lambda self, x: x.nothing)", "AttributeError", 11),
        ("G = net(lambda self, x: {})", "got `dict`", 5),
        ("G = net(lambda self, x, first=G: first(x))", "not in its `parameters", 9),
        (
            (
                "G = net(lambda self, x: torch.utils.checkpoint.checkpoint("
                "nn.Linear.forward, self, x, use_reentrant=False))"
            ),
            "autograd",
            9,
        ),
        ("return Model(G, D, latent=7)", "latents of shape (7,)", 9),
        ("return Model(G, D, classes=3)", "1 + 3 outputs", 9),
        ("return Model(G, D, latent=-1)", "a positive integer", 11),
        ("return Model(G, D, image_shape=(8, 8))", "(channels, height, width)", 11),
    ],
)
def test_one_error_names_file_and_line(statement, said, line, tmp_path):
    (tmp_path / "nets.py").write_text(FILE.format(statement))
    with pytest.raises(ConfigError) as raised:
        admit("model", f"{tmp_path}/nets.py:make")
    assert said in str(raised.value)
    assert f"nets.py:{line}" in raised.value.at
    assert "\n" not in str(raised.value)


def first(networks, seed):
    return networks.generator.initial_vector(np.random.default_rng(seed), "he")


@pytest.mark.slow
def test_a_function_makes_the_initial_weights_of_the_seed():
    one, other = pair(PAIRS["plain"]), pair(PAIRS["plain"])
    assert torch.equal(first(one, 1), first(other, 1))
    assert not torch.equal(first(one, 1), first(one, 2))


def test_modules_that_a_file_makes_on_import_are_the_same_everywhere(tmp_path):
    vectors = []
    for name in "ab":
        (tmp_path / f"{name}.py").write_text(FILE.format("pass") + "both = make()")
        vectors.append(first(model(admit("model", f"{tmp_path}/{name}.py:both")), 0))
    assert torch.equal(*vectors)


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["odd", "tied", "spectral norm", "channels last"])
def test_modules_begin_as_they_were_given_and_come_back_so(kind):
    g, d = PAIRS[kind]()
    given = {name: tensor.clone() for name, tensor in g.state_dict().items()}
    networks = pair((g, d))
    torch.nn.init.zeros_(g[0].weight)
    back = networks.generator.with_weights(first(networks, 5)).module
    torch.testing.assert_close(dict(back.state_dict()), given, atol=0, rtol=0)


def test_the_declared_settings_become_the_models():
    declared = {"image_shape": (1, 4, 16), "classes": 2, "batch_size": 7, "learning_rate": 0.3}
    found = pair(Model(nn.Linear(6, 64), nn.Linear(64, 3), range=(0, 9), **declared))
    assert {name: getattr(found, name) for name in declared} == declared
    assert (found.latent, found.needs_labels, found.step) == (6, False, "")
    assert "generator: in (0, 9)" in found.outline


def test_a_frozen_generator_is_refused():
    with pytest.raises(ConfigError, match="all frozen"):
        pair((nn.Linear(6, 64).requires_grad_(False), nn.Linear(64, 1)))

"""The lengths of the optimizer's steps."""

from types import SimpleNamespace

import pytest
import torch

from p2pgan.gan.sites._joint.descent import Descent
from p2pgan.gan.sites._shared.lanes import Lanes


@pytest.mark.parametrize(("steps", "haste"), [(32, 3), (64, 2), (128, 1), (1000, 1)])
def test_only_the_prior_hastens_and_only_at_the_start(steps, haste):
    slot = SimpleNamespace(size=6, shape=(2, 3))
    entries = [SimpleNamespace(slot=slot, names=[name]) for name in ("style", "prior_in")]
    descent, tensors = Descent(entries, torch.device("cpu")), [*torch.zeros(2, 2, 3)]
    descent.steps = steps - 1
    descent.step(tensors, [*torch.ones(2, 2, 3)], 0.01, Lanes(1, None))
    means = [float(one.mean()) for one in tensors]
    assert means == pytest.approx([-0.01, -0.01 * haste], rel=0.01)

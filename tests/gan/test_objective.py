"""Losses of a single network against loops in float64."""

import math

import pytest
import torch

from p2pgan.gan.losses import Objective
from p2pgan.gan.models import model


@pytest.mark.parametrize("function", [None, torch.nn.CrossEntropyLoss(reduction="none")])
def test_cross_entropy_and_its_gradient(function):
    logits = torch.randn(2, 3, 4, generator=torch.Generator().manual_seed(0))
    labels = torch.tensor([[0, 3, 1], [2, 2, 0]])
    with torch.inference_mode():
        losses, slopes = Objective(outputs=(4,), function=function).gradient(logits.clone(), labels)
    for node in range(2):
        total = 0.0
        for place, (row, label) in enumerate(zip(logits[node].tolist(), labels[node], strict=True)):
            shares = [math.exp(a) / sum(map(math.exp, row)) for a in row]
            total -= math.log(shares[label]) / 3
            wanted = [(share - (k == int(label))) / 3 for k, share in enumerate(shares)]
            assert slopes[node, place].tolist() == pytest.approx(wanted, abs=1e-6)
        assert float(losses[node]) == pytest.approx(total, abs=1e-6)


def test_classifiers_have_the_parameters_of_the_thesis():
    assert model("classifier-mnist").generator.parameters == 109_386
    assert model("classifier-mnist-cnn").generator.parameters == 211_690

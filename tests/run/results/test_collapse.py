"""The limits below which a generator counts as collapsed."""

import pytest
import torch

from p2pgan.run.results.collapse import failure, variety
from p2pgan.run.scoring import Scoring
from p2pgan.seeds import EVERYONE
from tests.run.experiments import unchecked


def images(spread):
    return torch.tensor([-spread, spread]).view(2, 1, 1, 1).expand(2, 1, 2, 2)


def test_variety_is_the_deviation_between_images_and_not_within_them():
    assert variety(images(0.25)) == 0.25
    assert variety(torch.arange(4.0).view(1, 1, 2, 2).expand(3, 1, 2, 2)) == 0


@pytest.mark.parametrize(
    ("spread", "untrained", "iterations", "real", "verdict"),
    [
        (0.11, 1.0, 500, 2, ""),
        (0.09, 0.1, 500, 2, "collapsed"),
        (0.09, 0.17, 499, 2, ""),
        (0.09, 0.19, 499, 2, "collapsed"),
        (0.0, 1.0, 500, 0, ""),
        (torch.inf, 1.0, 1, 0, "diverged"),
    ],
)
def test_a_collapse_is_a_tenth_of_the_real_variety_and_early_on_half_of_the_untrained(
    monkeypatch, spread, untrained, iterations, real, verdict
):
    plan, spreads = unchecked(), {"0": spread, EVERYONE: untrained}
    monkeypatch.setattr(Scoring, "part_of_all", lambda _, vector, node, n: images(spreads[node]))
    monkeypatch.setattr(Scoring, "real_images", lambda *_: images(1.0)[:real])
    assert failure(plan, plan.first_vectors["G"], "0", iterations) == verdict

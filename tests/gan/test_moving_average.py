"""The moving average of a generator forgets its start quickly, and never averages buffers."""

import pytest
import torch

from p2pgan.gan.players import decay_of, follow_round


@pytest.mark.parametrize(
    ("total", "added", "decay"), [(1, 1, 0.1), (81, 1, 0.9), (81, 2, 0.81), (10**6, 1, 0.99)]
)
def test_the_decay_rises_with_the_iterations_up_to_the_setting(total, added, decay):
    assert decay_of(0.99, total, added) == pytest.approx(decay)


def test_a_round_moves_the_trained_values_as_its_iterations_would_and_copies_the_buffers():
    mean = torch.zeros(3)
    follow_round(mean, torch.tensor([8.0, 16, 5]), trained=2, ema=0.5, added=3, total=100)
    assert mean.tolist() == [7, 14, 5]

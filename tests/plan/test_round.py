"""The start and end of a round, for all rows at once and row by row."""

import pytest
import torch

from p2pgan.config.exchange import ExchangeConfig
from p2pgan.config.training import ReplayConfig, TrainConfig
from p2pgan.plan.merging import Round
from tests.plan.experiments import experiment


def played(run, parts):
    cohort = run.cohort(run.nodes)
    rounds = {rows: Round(run, cohort, rows) for rows in parts}
    for finished in range(3):
        for rows, round_ in rounds.items():
            round_.start(finished, rows if finished else ())
        cohort.train(2)
        for round_ in rounds.values():
            round_.end(2)
        for matrix in cohort.exchanged.values():
            matrix.lerp_(matrix.roll(1, 0), 0.5)
    return cohort.vectors["D"]


@pytest.mark.parametrize(
    "settings",
    [
        {"train": TrainConfig(tracking=True)},
        {"train": TrainConfig(proximal=0.1)},
        {"exchange": ExchangeConfig(moments="reset")},
        {"replay": ReplayConfig(share=0.5)},
    ],
)
def test_each_step_acts_on_its_own_rows_alone(settings):
    run = experiment(**settings)
    together = played(run, [range(3)])
    torch.testing.assert_close(played(run, [range(1), range(1, 3)]), together)
    assert (played(run, [range(1)]) - together).abs().max() > 1e-4

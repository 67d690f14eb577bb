"""Provides a model file and submissions for tests of jobs."""

from pathlib import Path

from p2pgan.comparison.cluster.job import Submission, order_of
from p2pgan.comparison.directory import ComparisonDirectory
from p2pgan.comparison.grid import Grid, plan
from p2pgan.config.run import RunConfig

PAIR = """
from torch import nn

def pair():
    generator = nn.Sequential(nn.Linear(4, 64), nn.Tanh(), nn.Unflatten(1, (1, 8, 8)))
    return generator, nn.Sequential(nn.Flatten(), nn.Linear(64, 1))
"""


def submitted(folder, engine="slurm", runs="ab"):
    order = order_of(plan(RunConfig(), Grid())[0], Path("run"), Path(), is_local=False)
    return Submission.create(ComparisonDirectory(folder), engine, dict.fromkeys(runs, order))

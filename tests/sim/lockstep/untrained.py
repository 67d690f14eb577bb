"""Lockstep engines whose training and scoring are stand-ins, so that a round takes no time."""

import math
from functools import cache
from pathlib import Path

import numpy as np
import torch

from p2pgan.gan.scoring.scores import Scores
from p2pgan.gan.tasks import Losses
from p2pgan.plan.prepare import prepare
from p2pgan.record.rundir import RunDirectory
from p2pgan.request.sources import Sources
from p2pgan.sim.lockstep.gossip import Lockstep
from p2pgan.sim.parallel.ranks import Alone, RankNodes, Ranks
from p2pgan.types import NETS

SMALL = "model=mlp-digits nodes=3 iterations=2 exchange_every=2 device=cpu engine.threads=1"


@cache
def small_plan(settings=""):
    assignments = f"{SMALL} score.final_samples=0 {settings}".split()
    return prepare(Sources({}, assignments=assignments).config(), Path())


def all_nodes(plan):
    return RankNodes(Ranks(Alone()), len(plan.nodes))


def zeros(plan):
    """Returns the exchanged networks of all nodes, with every value 0."""
    return {net: torch.zeros(len(plan.nodes), plan.exchanged_size(net)) for net in NETS}


def shift(matrices, *amounts):
    """Adds an amount to all values of each node."""
    for matrix_NP in matrices.values():
        matrix_NP += torch.tensor(amounts)[:, None]


def levels(matrices):
    """Returns each node's value, which must be the same all over both of its networks."""
    both_NP = torch.cat([matrices[net] for net in NETS], 1)
    assert (both_NP.amax(1) - both_NP.amin(1)).max() < 1e-4
    return both_NP[:, 0].tolist()


class Journal(list):
    """Keeps the node and body of each record in memory."""

    def write(self, body, *, node, clock):
        self.append((node, body))

    def flush(self): ...

    def of(self, kind):
        return [(node, body) for node, body in self if type(body) is kind]


def engine(kind, folder, settings=""):
    plan = small_plan(settings)
    return kind(plan, all_nodes(plan), RunDirectory(folder), Journal(), lambda: 0.0, lambda _: None)


class Drifting(Lockstep):
    """All weights start at 0. A round of training adds `i + 1` to those of node `i`."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        for matrix_NP in (*self.cohort.vectors.values(), self.cohort.scored):
            matrix_NP.zero_()
        self.cohort.train, self.trainings = self._drift, []

    def _drift(self, iterations, nodes):
        self.trainings.append((iterations, [*nodes]))
        amounts = [(node + 1.0) * (node in nodes) for node in self.rank.own]
        shift(self.cohort.vectors, *amounts)
        return Losses(d=np.array(amounts), g=-np.array(amounts))

    def score(self):
        self.scores = [Scores(fid=math.nan, ms=1.0, samples=1) for _ in self.plan.honest]
        self.scored_round = self.round


def drifted(folder, settings=""):
    run = engine(Drifting, folder, settings)
    run.run()
    return run

"""Small trials for tests: a few nodes in perfect health, and what they said."""

from functools import cache

import msgspec
from msgspec.structs import replace

from p2pgan.config.daemon import DaemonConfig
from p2pgan.config.run import RunConfig
from p2pgan.config.training import ScoreConfig
from p2pgan.config.virtual import VirtualConfig
from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from tools.trials import END_S, checked_run, trial

NODES = 3
TRIAL_NODES = 12
"""Enough to find every planted mistake."""


@cache
def clean_trial(seed, *, watched):
    """A trial of the unpatched code, played once for all tests."""
    return trial(seed, TRIAL_NODES, watched=watched)


def config_of(**changes):
    """Three nodes, each with the others as neighbors, for two minutes."""
    virtual = VirtualConfig(
        **{"train": "gradient-free", "iteration_s": 1.0, "duration_s": 120.0, "latency_s": "0.01"}
        | changes.pop("virtual", {})
    )
    run = RunConfig(
        nodes=NODES,
        iterations=10_000,
        exchange_every=10,
        device="cpu",
        score=ScoreConfig(every=0),
        daemon=DaemonConfig(wait_s=10.0, checkpoint_every=2),
        virtual=virtual,
    )
    return msgspec.structs.replace(run, **changes)


class Recorded:
    """A trial that keeps all moments."""

    def __init__(self, folder, **changes):
        self.moments = []
        self.run = checked_run(config_of(**changes), folder)
        self.run.watchers.insert(0, self.moments.append)
        self.world, self.plan, self.trace = self.run.world, self.run.plan, self.run.trace
        assert self.run.checkers is not None
        self.checkers = self.run.checkers

    def play(self):
        """Plays to the end."""
        self.world.run(self.plan.config.virtual.duration_s + END_S)
        self.checkers.finish()

    def until(self, at_s):
        """Plays up to a time."""
        self.world.run(at_s)
        return self

    def find(self, kind, node=""):
        """The latest moment with such a record, and that."""
        for moment in reversed(self.moments):
            for one in moment.instructions:
                if isinstance(one, do.Record) and one.kind == kind and node in ("", moment.node):
                    return moment, one
        raise AssertionError(f"no node has recorded {kind}")


def without(moment, kind):
    """A moment without its instructions of a kind."""
    kept = [one for one in moment.instructions if not isinstance(one, kind)]
    return replace(moment, instructions=kept)


def said(moment, record, **fields):
    """Another record than the machine's, at the end of a moment in which nothing was heard."""
    told = do.Record(kind=record.kind, fields={**record.fields, **fields}, clock=record.clock)
    return replace(moment, event=ev.TimerFired(name="greet"), instructions=[told])

"""Runs all invariants of a cluster: after every event, and in periodic sweeps.

Safety is checked when a state machine handles an event. Liveness is checked by a sweep every few
virtual seconds, which does not change the run. A violation raises `CheckFailed`.

A large run follows only a sample of its nodes. Only those have an event history (`Story`) and
checks of local invariants.
"""

import math
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Final

from p2pgan.gan.cohort import Trainees
from p2pgan.plan.plan import Plan
from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.record.rundir import RunDirectory
from p2pgan.sim.virtual.checks.invariant import (
    Ground,
    Invariant,
    Obey,
    OutageHistory,
    Read,
    See,
    Story,
)
from p2pgan.sim.virtual.checks.nodes import (
    BoundedMemory,
    BoundedWaits,
    LinksHeal,
    LoadableCheckpoints,
    MemberTablesHeal,
    PartialViewsHeal,
    UniqueDiscriminators,
)
from p2pgan.sim.virtual.checks.sums import CommonSums, Masses, Mixtures
from p2pgan.sim.virtual.checks.vectors import DeliveredOnce
from p2pgan.sim.virtual.faults import Outage
from p2pgan.sim.virtual.standin import StandIn
from p2pgan.sim.virtual.world import MachineStep, World

SWEEP_S: Final = 5.0
"""Virtual seconds between two sweeps: a quarter of a trial's round."""

SWEEPS_PER_WHOLE: Final = 12
"""If only a sample of nodes is followed, one sweep in this many covers all nodes."""

STANDARD: Final[tuple[Callable[[Ground], Invariant], ...]] = (
    *(DeliveredOnce, BoundedWaits, LinksHeal, MemberTablesHeal, PartialViewsHeal, BoundedMemory),
)
"""The invariants of every gossip run."""


def invariants_of(
    plan: Plan, cohort: Trainees, directory: RunDirectory
) -> Iterator[Callable[[Ground], Invariant]]:
    """Yields constructors of the invariant checks that apply to this run, besides `STANDARD`."""
    trade, is_honest = plan.algorithm.traits.trade, not plan.attackers
    yield partial(LoadableCheckpoints, directory=directory)
    # Recomputing every mixture is cheap only for stand-ins.
    if is_honest and isinstance(plan, StandIn) and plan.algorithm.mixes_linearly(plan.config):
        yield partial(Mixtures, cohort=cohort)
    if is_honest and trade == "mass":
        yield partial(Masses, cohort=cohort)
    if trade == "swap":
        yield UniqueDiscriminators
    if plan.sums_bytes:
        yield CommonSums


class Handlers:
    """Dispatches a node's events, instructions and log records to the invariant checks."""

    def __init__(self, invariants: Iterable[Invariant] = ()) -> None:
        self._sees: dict[type[ev.Event], list[See]] = {}
        self._reads: dict[str, list[Read]] = {}
        self._orders: dict[type[do.Instruction], list[Obey]] = {}
        for invariant in invariants:
            for kind, see in invariant.events().items():
                self._sees.setdefault(kind, []).append(see)
            for name, read in invariant.records().items():
                self._reads.setdefault(name, []).append(read)
            for order, obey in invariant.orders().items():
                self._orders.setdefault(order, []).append(obey)

    def watch(self, moment: MachineStep) -> None:
        """Checks one step of a node: the event that it handled, then each of its instructions."""
        for see in self._sees.get(type(moment.event), ()):
            see(moment)
        if not (self._orders or self._reads):
            return
        for one in moment.instructions:
            for obey in self._orders.get(type(one), ()):
                obey(moment, one)
            if type(one) is do.Record:
                for read in self._reads.get(one.kind, ()):
                    read(moment, one)


class Checkers:
    """Checks the protocol's invariants while a simulation runs.

    Args:
        replay: the shell command that repeats the run, shown when a check fails.
        calm_s: the time from which links are free of faults.
        invariants: constructors of the checks to run in addition to `STANDARD`.
        followed: the nodes on which per-node invariants are checked; `None` for all.
    """

    def __init__(
        self,
        plan: Plan,
        *,
        replay: str,
        calm_s: float = math.inf,
        invariants: Iterable[Callable[[Ground], Invariant]] = (),
        followed: Iterable[str] | None = None,
    ) -> None:
        self._followed = dict.fromkeys(plan.nodes if followed is None else followed)
        self._plan, self._replay = plan, replay
        self._makers = (*STANDARD, *invariants)
        self._weather = OutageHistory(plan.nodes, calm_s)
        self.story = Story()
        self._ground: Ground | None = None
        self._invariants: list[Invariant] = []
        self._of_followed = self._of_others = Handlers()
        self._sweeps = 0

    def attach(self, world: World) -> None:
        """Sets up the invariant checks for the simulation `world`, which must not have run yet."""
        self._ground = Ground(
            world=world,
            plan=self._plan,
            weather=self._weather,
            story=self.story,
            replay=self._replay,
            followed=self._followed,
        )
        self._invariants = [make(self._ground) for make in self._makers]
        self._of_followed = Handlers(self._invariants)
        self._of_others = Handlers(one for one in self._invariants if not one.IS_LOCAL)
        world.timeline.after(SWEEP_S, self._look)

    def watch(self, moment: MachineStep) -> None:
        """Checks the invariants after a node has handled one event.

        Raises:
            CheckFailed: if an invariant is violated.
        """
        if type(moment.event) is ev.Started or do.Close in map(type, moment.instructions):
            self._weather.shifted(moment.now, moment.node)
        if moment.node in self._followed:
            self.story.add(moment)
            self._of_followed.watch(moment)
        else:
            self._of_others.watch(moment)

    def failed(self, moment: MachineStep, error: Exception) -> None:
        """Reports a state machine's exception with the node's recent events.

        Raises:
            CheckFailed: always.
        """
        assert self._ground is not None
        self.story.add(moment)
        got = f"{type(error).__name__}: {error}"
        self._ground.fail(moment.node, expected="the state machine to handle the event", got=got)

    def injected(self, outage: Outage, what: str) -> None:
        """Records that a simulated fault `begins` or `ends`, or that a late node `joins`."""
        assert self._ground is not None
        self._weather.injected(self._ground.now, outage, what)
        self.story.befell(self._ground.now, outage, what)

    def _look(self) -> None:
        """Runs the periodic invariant checks, and schedules their next run."""
        assert self._ground is not None
        self._sweeps += 1
        follows_all = len(self._followed) == len(self._plan.nodes)
        is_whole = follows_all or not self._sweeps % SWEEPS_PER_WHOLE
        for invariant in self._invariants:
            if is_whole or invariant.IS_LOCAL:
                invariant.sweep()
        self._ground.world.timeline.look(SWEEP_S, self._look)

    def finish(self) -> None:
        """Checks that every node has stopped by the end of the simulation.

        Raises:
            CheckFailed: if one still runs.
        """
        assert self._ground is not None
        left = self._ground.world.living
        if left:
            self._ground.fail(
                left[0], expected="every node to stop", got=f"{len(left)} still running"
            )

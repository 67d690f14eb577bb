"""What every check stands on: the world that it looks at, and how it says what it has found."""

import math
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import NoReturn

from p2pgan.errors import CheckFailed
from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.run.plan import RunPlan
from p2pgan.sim.virtual.checks.story import Story
from p2pgan.sim.virtual.faults import Outage
from p2pgan.sim.virtual.world import MachineStep, Member, World

# --------------------------------------------------------------------------------------------------
# Since when nothing has disturbed a node: from there on the protocol's own times are bounds.


class Weather:
    """Which outages last, and when the last one ended.

    Args:
        nodes: all of the run.
        calm_s: from when on the links lose and change nothing; infinite: never.
    """

    def __init__(self, nodes: Iterable[str], calm_s: float) -> None:
        self._calm_s = calm_s
        self._lasting: Counter[str] = Counter()
        self._since_s = dict.fromkeys(nodes, 0.0)
        self._partitions = 0
        self._healed_s = 0.0

    def injected(self, now: float, outage: Outage, what: str) -> None:
        """An outage begins or ends, or a node joins."""
        for node in outage.nodes:
            self._since_s[node] = now
        change = {"begins": 1, "ends": -1}.get(what, 0)
        if outage.kind == "partition":
            self._partitions += change
            self._healed_s = now
        elif outage.kind != "crash":  # that is over at once: the process is gone
            for node in outage.nodes:
                self._lasting[node] += change

    def shifted(self, now: float, node: str) -> None:
        """A node has begun a life, or ended it."""
        self._since_s[node] = now

    def since_s(self, node: str) -> float:
        """Since when nothing disturbs a node; infinite while something does."""
        return math.inf if self._lasting[node] else self._since_s[node]

    def last_s(self, node: str) -> float:
        """When something last began or ended at a node."""
        return self._since_s[node]

    def whole_since_s(self) -> float:
        """Since when the overlay is in one piece; infinite while it is not."""
        return math.inf if self._partitions else self._healed_s

    def calm_since_s(self) -> float:
        """Since when links lose and change nothing."""
        return self._calm_s


See = Callable[[MachineStep], None]
Read = Callable[[MachineStep, do.Record], None]
Obey = Callable[[MachineStep, do.Instruction], None]


@dataclass(kw_only=True)
class Ground:
    """One world, as checks see it."""

    world: World
    design: RunPlan
    weather: Weather
    story: Story
    replay: str
    """The command that plays the same run again."""

    @property
    def now(self) -> float:
        return self.world.timeline.now

    def member(self, node: str) -> Member:
        """A node, in whatever life."""
        return self.world.members[node]

    def is_awake(self, node: str) -> bool:
        """Whether a process runs there and does not stand still."""
        return self.world.is_up(node) and not self.world.is_suspended(node)

    def quiet_s(self, *nodes: str) -> float:
        """How long nothing has disturbed these nodes; negative while something does."""
        return self.now - max(map(self.weather.since_s, nodes))

    def fail(self, node: str, *, expected: str, got: str) -> NoReturn:
        """Something must not be so.

        Args:
            node: where it shows.
            expected: the rule.
            got: what was found instead.
        """
        seed = self.design.config.seed
        error = CheckFailed(
            expected=expected,
            got=got,
            at=f"`{node}`, {self.now:.6f} virtual seconds, seed {seed}",
            hint=f"play it again with `{self.replay}`",
        )
        error.story = self.story.of(node)
        raise error


class Invariant:
    """Something that holds in every run, whatever happens. It costs no more than what changes.

    Args:
        ground: what it looks at.
    """

    def __init__(self, ground: Ground) -> None:
        self.ground = ground

    def events(self) -> Mapping[type[ev.Event], See]:
        """What looks at which events, before the records that they give rise to are read."""
        return {}

    def orders(self) -> Mapping[type[do.Instruction], Obey]:
        """What looks at which instructions, records apart."""
        return {}

    def records(self) -> Mapping[str, Read]:
        """What reads which records."""
        return {}

    def sweep(self) -> None:
        """Looks at the whole cluster, every few virtual seconds: for what does not happen."""

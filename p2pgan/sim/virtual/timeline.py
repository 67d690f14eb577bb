"""The event queue of virtual time, and timers on it."""

import heapq
import itertools
from collections.abc import Callable, Iterator, MutableMapping
from dataclasses import dataclass, field

import msgspec

Action = Callable[[], None]


class Due(msgspec.Struct):
    """A scheduled action."""

    at_s: float
    action: Action | None
    is_look: bool = False
    """Whether the action only observes."""

    def call_off(self) -> None:
        """Cancels the action."""
        self.action = None

    @property
    def is_off(self) -> bool:
        """Whether the action was canceled or has run."""
        return self.action is None


class Agenda:
    """A heap of scheduled actions. Ties run in scheduling order, and time never goes back."""

    def __init__(self) -> None:
        self.now = 0.0
        self._heap: list[tuple[float, int, Due]] = []
        self._numbers = itertools.count()

    def at(self, at_s: float, action: Action) -> Due:
        """Schedules an action. If `at_s` has already passed, the action is due now."""
        if at_s < self.now:
            at_s = self.now
        due = Due(at_s, action)
        heapq.heappush(self._heap, (at_s, next(self._numbers), due))
        return due

    def after(self, delay_s: float, action: Action) -> Due:
        return self.at(self.now + delay_s, action)

    def look(self, delay_s: float, action: Action) -> None:
        """Schedules an observer, such as periodic scoring, to run after `delay_s` seconds.

        It is not scheduled if only other observers are pending, because observers that reschedule
        themselves would otherwise keep the simulation going forever.
        """
        looks = []
        while self.next_s is not None and self._heap[0][2].is_look:
            looks.append(heapq.heappop(self._heap))
        is_more_left = bool(self._heap)
        for entry in looks:
            heapq.heappush(self._heap, entry)
        if is_more_left:
            self.after(delay_s, action).is_look = True

    def step(self) -> bool:
        """Runs the next action; `False` if none is left."""
        while self._heap:
            at_s, _, due = heapq.heappop(self._heap)
            if due.action is None:
                continue
            assert at_s >= self.now, "time went back"
            self.now = at_s
            action, due.action = due.action, None
            action()
            return True
        return False

    @property
    def next_s(self) -> float | None:
        """The time of the next action, if any."""
        while self._heap and self._heap[0][2].action is None:
            heapq.heappop(self._heap)
        return self._heap[0][0] if self._heap else None


@dataclass
class Timers(MutableMapping[str, float]):
    """A simulated node's timers, as a mapping from name to expiry time. Fired timers are removed.

    No timer fires while `is_held` is set, as when the node's process is suspended. A message
    handled before `release` can still cancel an expired timer, just as a real node that wakes up
    reads its sockets first.
    """

    timeline: Agenda
    fire: Callable[[str], None]
    """Called with the name of a timer that expires."""
    is_held: bool = False
    _set: dict[str, Due] = field(default_factory=dict)
    _over: list[str] = field(default_factory=list)
    """Timers that expired while they were held."""

    def __setitem__(self, name: str, at_s: float) -> None:
        self.pop(name, None)
        self._set[name] = self.timeline.at(at_s, lambda: self._fire(name))

    def __getitem__(self, name: str) -> float:
        return self._set[name].at_s

    def __delitem__(self, name: str) -> None:
        self._set.pop(name).call_off()
        if name in self._over:
            self._over.remove(name)

    def __iter__(self) -> Iterator[str]:
        return iter(self._set)

    def __len__(self) -> int:
        return len(self._set)

    def release(self) -> None:
        """Lets timers fire again after a suspension, and fires those that expired meanwhile."""
        self.is_held = False
        while self._over and not self.is_held:
            self._fire(self._over[0])

    def _fire(self, name: str) -> None:
        if self.is_held:
            self._over.append(name)
            return
        del self[name]
        self.fire(name)

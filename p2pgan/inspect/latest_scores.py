"""The scores of generators that still exist.

A node that dies loses the training since its checkpoint, and the scores of that training.
"""

import math
from collections.abc import Collection
from typing import Final

from p2pgan.record.schema import (
    CheckpointRestored,
    CheckpointSaved,
    FaultInjected,
    NodeStarted,
    NodeStopped,
    Record,
    Scores,
    kind_of,
)

_BODIES: Final = (CheckpointRestored, CheckpointSaved, FaultInjected, NodeStarted, NodeStopped)
KINDS: Final = frozenset(kind_of(body) for body in (*_BODIES, Scores))
"""The record kinds that `LatestScores` needs."""


class LatestScores:
    """Tracks each node's valid scores across crashes and restarts."""

    def __init__(self) -> None:
        self.current: dict[str, Scores] = {}
        """The latest scores of each node, but for those of training that was lost."""
        self._last: dict[str, Scores] = {}
        """As `current`, also of nodes that have crashed."""
        self._saved: dict[str, list[Scores]] = {}
        """The latest scores at each of the two checkpoints that a node keeps, the newest first."""
        self._saved_iterations: dict[str, int] = {}
        self._restored: dict[str, int] = {}
        """Iterations that nodes are about to start from."""
        self._stopped: set[str] = set()

    def add(self, record: Record) -> None:
        if record.kind not in KINDS:
            return
        node, body = record.node, record.body
        match body:
            case Scores():
                self.current[node] = self._last[node] = body
            case CheckpointSaved():
                self._saved_iterations[node] = body.iterations
                if node in self.current:
                    self._saved[node] = [self.current[node], *self._saved.get(node, [])[:1]]
            case CheckpointRestored():
                self._restored[node] = self._saved_iterations[node] = body.iterations
            case NodeStarted():
                self._start(node)
            case NodeStopped():
                self._stopped.add(node)
            case FaultInjected(fault="crash") if node not in self._stopped:
                self.current.pop(node, None)

    def without(self, dead: Collection[str]) -> dict[str, Scores]:
        """`current` with the `dead` nodes set back to their checkpoints.

        A node that died diverged stays so: a mean of the others would flatter the run.
        """
        found = {
            node: self._up_to(node, self._saved_iterations.get(node, -1))
            if node in dead and last.fid is not None
            else last
            for node, last in self.current.items()
        }
        return {node: scores for node, scores in found.items() if scores is not None}

    def of_checkpoint(self, node: str) -> Scores | None:
        """A node's latest scores that are no newer than its checkpoint."""
        return self._up_to(node, self._saved_iterations.get(node, math.inf))

    def _up_to(self, node: str, iterations: float) -> Scores | None:
        known = [self._last.get(node), *self._saved.get(node, [])]
        return next((one for one in known if one and one.iterations <= iterations), None)

    def _start(self, node: str) -> None:
        self._stopped.discard(node)
        kept = self._up_to(node, self._restored.pop(node, -1))
        for known in (self.current, self._last, self._saved):
            known.pop(node, None)
        if kept is not None:
            self.current[node] = self._last[node] = kept
            self._saved[node] = [kept]

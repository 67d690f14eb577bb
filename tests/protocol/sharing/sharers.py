"""Peers that share statistics, for tests of the secure sum."""

import dataclasses
from collections.abc import Mapping, Sequence
from itertools import combinations
from typing import Any

import numpy as np

from p2pgan.mixing.secure_sum import WORD, Masks
from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.common_sum import SharingPeer
from p2pgan.protocol.messages import Summing
from p2pgan.protocol.settings import SumSettings
from tests.protocol.party import Party

WORDS = 5

RING = (("a", "b"), ("b", "c"), ("c", "d"), ("d", "e"), ("a", "e"))
COMPLETE = tuple(combinations("abc", 2))


def common(node: str, seed: int = 0, *, boot: str = "", **choices: Any) -> SumSettings:
    secret = np.random.default_rng([seed, *node.encode()]).bytes(32)
    masks = Masks(node, boot or f"{node}-boot-of-this-test", secret)
    return SumSettings(masks=masks, bytes=8 * WORDS, most=100, **choices)


def words_of(node: str) -> np.ndarray:
    return np.random.default_rng([*node.encode()]).integers(0, 2**63, WORDS).astype(WORD)


def sum_of(nodes: Sequence[str]) -> bytes:
    return bytes(np.sum([words_of(node) for node in nodes], axis=0, dtype=np.uint64).tobytes())


class Sharers(Party):
    """Peers that share statistics. Rounds take 10 seconds."""

    def __init__(
        self,
        edges: Any,
        *,
        alone: Sequence[str] = (),
        scorers: Mapping[str, str] | None = None,
        words: Mapping[str, bytes] | None = None,
        seed: int = 0,
        **choices: Any,
    ) -> None:
        self._scorers, self._words = scorers or {}, words or {}
        nodes = sorted({node for edge in edges for node in edge})
        overrides = {
            node: {"common": common(node, seed, gives=node not in alone)} for node in nodes
        }
        for node, data in self._words.items():
            sized = dataclasses.replace(overrides[node]["common"], bytes=len(data))
            overrides[node]["common"] = sized
        self.totals: dict[str, tuple[do.Total, ...]] = {}
        """That each node was scored with last."""
        self.keys: dict[str, set[bytes]] = {node: set() for node in nodes}
        """That each node has told."""
        super().__init__(edges, seed=seed, overrides=overrides, **{"iterations": 40, **choices})
        self.work_s = {do.Train: 10.0}

    def add(self, node: str, neighbors: Sequence[str], **choices: Any) -> None:
        scorer = self._scorers.get(node, "digits")
        if not scorer:
            del choices["common"]
        super().add(node, neighbors, scorer=scorer, **choices)

    def _finish_work(self, node: str) -> None:
        work = self.members[node].work
        if isinstance(work, do.Score):
            self.totals[node] = work.totals
        super()._finish_work(node)

    def _finish_other(self, node: str, member: Any, work: Any) -> None:
        assert isinstance(work, do.Describe)
        self.tell(node, ev.Described(sums=self._words.get(node) or words_of(node).tobytes()))

    def _obey(self, node: str, member: Any, instruction: do.Instruction) -> None:
        if isinstance(instruction, do.Send) and isinstance(instruction.message, Summing):
            rows = [row for row in instruction.message.rows if row.node == node and row.key]
            self.keys[node] |= {row.key for row in rows}
            assert len(self.keys[node]) <= 1, f"{node} tells two keys"
        super()._obey(node, member, instruction)

    def common(self, node: str) -> Any:
        machine = self.members[node].machine
        assert isinstance(machine, SharingPeer)
        return machine._common

    def check(self, node: str, *rosters: str) -> None:
        """These nodes are in the sums that it was scored with, and no others."""
        expected = {tuple(nodes): sum_of(nodes) for nodes in rosters}
        assert {total.nodes: total.data for total in self.totals[node]} == expected

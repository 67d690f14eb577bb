"""Peers that share statistics, for tests of the secure sum."""

import dataclasses
from itertools import combinations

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


def common(node, seed=0, *, boot="", **choices):
    secret = np.random.default_rng([seed, *node.encode()]).bytes(32)
    masks = Masks(node, boot or f"{node}-boot-of-this-test", secret)
    return SumSettings(masks=masks, bytes=8 * WORDS, most=100, **choices)


def words_of(node):
    return np.random.default_rng([*node.encode()]).integers(0, 2**63, WORDS).astype(WORD)


def sum_of(nodes):
    return bytes(np.sum([words_of(node) for node in nodes], axis=0, dtype=np.uint64).tobytes())


class Sharers(Party):
    """Peers that share statistics. Rounds take 10 seconds."""

    def __init__(
        self, edges, *, alone=(), scorers=None, words=None, seed=0, covers=None, **choices
    ):
        self._scorers, self._words = scorers or {}, words or {}
        nodes = sorted({node for edge in edges for node in edge})
        overrides = {
            node: {
                "common": common(
                    node, seed, gives=node not in alone, cover=(covers or {}).get(node, 1.0)
                )
            }
            for node in nodes
        }
        for node, data in self._words.items():
            sized = dataclasses.replace(overrides[node]["common"], bytes=len(data))
            overrides[node]["common"] = sized
        self.totals = {}
        """That each node was scored with last."""
        self.keys = {node: set() for node in nodes}
        """That each node has told."""
        super().__init__(edges, seed=seed, overrides=overrides, **{"iterations": 40, **choices})
        self.work_s = {do.Train: 10.0}

    def add(self, node, neighbors, **choices):
        scorer = self._scorers.get(node, "digits")
        if not scorer:
            del choices["common"]
        super().add(node, neighbors, scorer=scorer, **choices)

    def _finish_work(self, node):
        work = self.members[node].work
        if isinstance(work, do.Score):
            self.totals[node] = work.totals
        super()._finish_work(node)

    def _finish_other(self, node, member, work):
        assert isinstance(work, do.Describe)
        self.tell(node, ev.Described(sums=self._words.get(node) or words_of(node).tobytes()))

    def _obey(self, node, member, instruction):
        if isinstance(instruction, do.Send) and isinstance(instruction.message, Summing):
            rows = [row for row in instruction.message.rows if row.node == node and row.key]
            self.keys[node] |= {row.key for row in rows}
            assert len(self.keys[node]) <= 1, f"{node} tells two keys"
        super()._obey(node, member, instruction)

    def common(self, node):
        machine = self.members[node].machine
        assert isinstance(machine, SharingPeer)
        return machine._common

    def check(self, node, *rosters):
        """These nodes are in the sums that it was scored with, and no others."""
        expected = {tuple(nodes): sum_of(nodes) for nodes in rosters}
        assert {total.nodes: total.data for total in self.totals[node]} == expected

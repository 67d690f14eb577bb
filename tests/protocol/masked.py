"""A party around a coordinator that learns a sum alone: masks are real, networks are not."""

import numpy as np

from p2pgan.mixing.secure_keys import WORD
from p2pgan.mixing.secure_sum import Masker, SumTerms, Unmasker, least_of, most_bytes
from p2pgan.node.jobs import NodeWork, perform
from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.coordinator.settings import FlGan
from tests.protocol.star import MODEL_BYTES, Star

WORDS = MODEL_BYTES // WORD.itemsize


class MaskedStar(Star):
    """A coordinator with workers that mask what they send: each its own number, in every word.

    Args:
        workers: how many there are, all of whom make a round.
        most: how many make a round, if not all.
        others: as those of `Star`.
    """

    def __init__(self, workers, *, most=None, **others):
        self.most = most or workers
        self.least = least_of(self.most)
        self.works = {}
        self.diverged = set()
        """Workers whose networks are not to be used."""
        self.sums = []
        """Rounds and their sums."""
        super().__init__(workers, "fl", **others)

    def _system(self):
        masks_bytes = most_bytes(self.most)
        return FlGan(model_bytes=MODEL_BYTES, masks_bytes=masks_bytes, least=self.least)

    def _finish_other(self, node, member, work):
        own = self.works.setdefault(node, Masking(self, node))
        match work:
            case do.Pack():
                machine = member.machine
                introduction = own.begin(machine._playing)
                images = 0 if node in self.diverged else 7
                self.tell(node, ev.Packed(data=introduction, number=images))
            case do.Mask() | do.Relay() | do.Unmask():
                done = perform(own, work)
                if isinstance(work, do.Unmask) and isinstance(done.event, ev.AveragingDone):
                    member.mixed += [update.exchange for update in work.updates]
                self.tell(node, done.event)
            case _:
                super()._finish_other(node, member, work)


class Masking(NodeWork):
    """What a node does about masks."""

    def __init__(self, star, node):
        self._star, self._node = star, node
        self._places = {name: place for place, name in enumerate(star.names, 1)}
        self._masker = None
        self._unmasker = Unmasker(self._terms(0))

    def _terms(self, round_):
        return SumTerms(occasion=b"%d" % round_, least=self._star.least, most=self._star.most)

    def begin(self, round_):
        """A worker has trained."""
        self._masker = Masker(self._places[self._node], self._terms(round_), self._star.rng.bytes)
        return self._masker.introduce()

    def mask(self, relayed):
        masker = self._masker
        assert masker is not None
        if relayed.slot == 1:
            return masker.share(relayed.data), 0
        if relayed.slot == 3:
            return masker.reveal(relayed.data), 0
        masker.meet(relayed.data)
        words_P = np.full(WORDS, self._places[self._node], WORD)
        masker.mask(words_P)
        return words_P.tobytes(), 0

    def relay(self, answers):
        said = {self._places[answer.peer]: answer.data for answer in answers}
        if answers[0].slot == 0:
            self._unmasker = Unmasker(self._terms(answers[0].round))
        steps = (self._unmasker.introduce, self._unmasker.relay, self._unmasker.survive)
        told = steps[answers[0].slot](said)
        return {name: told[place] for name, place in self._places.items() if place in told}

    def unmask(self, updates, shares):
        sum_P = np.zeros(WORDS, WORD)
        for update in updates:
            sum_P += np.frombuffer(update.data, WORD)
        self._unmasker.unmask(sum_P, {self._places[s.peer]: s.data for s in shares})
        wanted = sum(self._places[update.peer] for update in updates)
        if sum_P.tolist() != [wanted] * WORDS:
            raise AssertionError(f"a sum of {sum_P} in place of {wanted}")
        self._star.sums.append((updates[0].round, wanted))
        return {update.exchange: 1 / len(updates) for update in updates}

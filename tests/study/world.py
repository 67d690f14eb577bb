"""Sites of a study without sockets or training, in virtual time."""

import hashlib
from functools import cache

import msgspec
import torch

from p2pgan.compression.codec import Codec
from p2pgan.study.members import Member, Members, Terms
from p2pgan.study.replica import Letter, Replica
from p2pgan.study.signing import Signer

VALUES = 8
CODEC = Codec.of("int8", VALUES, VALUES)


@cache
def signer(name):
    return Signer(name.encode())


def member(name, *, is_steward=False):
    return Member(signer(name).key, hashlib.sha256(name.encode()).digest(), is_steward)


def founded(names="abc", *, sites=None, settings="", limit_s=0, classes=(), first_age=None):
    """The member list of a study that the first name has founded."""
    terms = Terms(
        founder=names[0],
        curve=member(names[0]).curve,
        settings=settings,
        sites=sites or max(2, len(names)),
        wait_s=60,
        training_s=1,
        limit_s=limit_s,
        classes=classes,
        first_age=first_age,
    )
    members = Members(signer(names[0]).sign(terms, ""))
    for name in names[1:]:
        members.change(signer(names[0]), name, member(name))
    return members


def copy_of(members):
    return Members(members.founding, members.entries.values())


class Site:
    """A replica with a disk that holds only what it saves."""

    def __init__(self, name, members):
        self.name, self.members, self.said, self._disk = name, copy_of(members), [], None
        self.boot(0)
        if name == members.terms.founder:
            self.replica.contribute(torch.ones(VALUES), 0, is_exact=True)

    def boot(self, now_s):
        replica = Replica(self.members, signer(self.name), CODEC, self._save, self.said.append)
        self.replica = replica
        if self._disk:
            replica.statuses[self.name], parcel, results, proofs = self._disk
            for proof in proofs:
                replica.decisions.take(proof)
            replica.results |= results
            if parcel:
                replica.take_parcel(parcel)
        replica.start(now_s)

    def _save(self):
        replica = self.replica
        own, value = replica.contributions.get(self.name), replica.status.vote.value
        kept = {value: replica.results[value]} if value in replica.results else {}
        self._disk = replica.status, own and own.parcel(), kept, [*replica.decisions.proofs]

    def tick(self, now_s):
        # Each site would propose a generator of its own, as their running means differ.
        self.replica.tick(now_s, lambda: self.replica.networks() + ord(self.name) / 1000)

    @property
    def made(self):
        return self.replica.iterations().get(self.name, 0)


def sent(letter):
    return msgspec.msgpack.decode(msgspec.msgpack.encode(letter), type=Letter)


def call(caller, called, now_s=0, *, times=1, loses=lambda: False):
    """Lets two sites exchange letters, until one of them is lost."""
    for _ in range(times):
        if called.name not in caller.members.current or caller.name not in called.members.admitted:
            return
        letter = sent(caller.replica.letter(called.name, now_s))
        answer = None if loses() else called.replica.answer(caller.name, letter, now_s)
        if answer is None or loses():
            caller.replica.hang_up(called.name)
            return
        caller.replica.read(called.name, sent(answer), now_s)

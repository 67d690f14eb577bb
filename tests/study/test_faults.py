"""Seeded schedules of crashes, partitions, lost letters, joins and removals end with one result."""

import hashlib
import itertools
import random

import pytest
import torch

from p2pgan.study import signing
from tests.study.world import VALUES, Site, call, founded, member, signer

ROUNDS, STEP_S, TROUBLED_STEPS = 6, 8.0, 40


@pytest.fixture(autouse=True)
def quick_signatures(monkeypatch):
    """Ed25519 would take most of the time; `test_members.py` tests it."""

    def sign(self, statement, study):
        body = signing.msgspec.msgpack.encode(statement)
        return signing.Signed(body, self.key, hashlib.sha256(study.encode() + body).digest())

    monkeypatch.setattr(signing.Signer, "sign", sign)
    monkeypatch.setattr(signing, "_is_genuine", lambda signed, study: True)


def play(seed):
    """Returns the sites at the end, and every result that any of them has ever confirmed."""
    rng, names = random.Random(seed), "abcd"[: 3 + seed % 2]
    sites = {name: Site(name, founded(names)) for name in names}
    founder, closed = sites["a"], rng.choice(names[1:])
    pace = {name: rng.choice([1, 1, 0.2]) for name in "abcde"}
    joins_at, removes_at = (rng.randrange(2 * TROUBLED_STEPS) for _ in range(2))
    down, cut, confirmed = {}, set(), set()
    for step in range(400):
        now_s, is_troubled = step * STEP_S, step < TROUBLED_STEPS
        if is_troubled and step == joins_at:
            founder.members.change(signer("a"), "e", member("e"))
            sites["e"] = Site("e", founder.members)
        if is_troubled and step == removes_at:
            founder.members.change(signer("a"), rng.choice(names[1:]), None)
        if is_troubled and rng.random() < 0.15:
            down.setdefault(rng.choice([*sites]), step + rng.randrange(1, 15))
        if step % 10 == 0:
            cut = {name for name in sites if is_troubled and rng.random() < 0.2}
        for name in [name for name, until in down.items() if step >= until]:
            del down[name]
            sites[name].boot(now_s)
        running = [site for name, site in sites.items() if name not in down]
        pairs = [*itertools.permutations(running, 2)]
        for one, other in rng.sample(pairs, len(pairs)):
            if other.name != closed and (one.name in cut) == (other.name in cut):
                call(one, other, now_s, times=2, loses=lambda: is_troubled and rng.random() < 0.1)  # noqa: B023
        for site in running:
            replica = site.replica
            may_train = not (replica.status.vote.confirmed or replica.obstacle(now_s))
            if may_train and site.made < ROUNDS and rng.random() < pace[site.name]:
                replica.contribute(torch.tensor([rng.gauss(0, 1) for _ in range(VALUES)]), 1)
                replica.declare(is_done=site.made == ROUNDS)
            site.tick(now_s)
            confirmed |= {replica.status.vote.confirmed} - {""}
        members = [sites[name] for name in founder.members.current]
        if not is_troubled and all(site.replica.result for site in members):
            break
    return members, confirmed


@pytest.mark.parametrize("seeds", range(0, 200, 20))
def test_all_members_end_with_one_result(seeds):
    for seed in range(seeds, seeds + 20):
        members, confirmed = play(seed)
        assert len(confirmed) == 1, seed
        results = [site.replica.result for site in members]
        assert None not in results, seed
        assert len({result.generator for result in results}) == 1, seed
        assert sum(results[0].iterations.values()) >= ROUNDS, seed

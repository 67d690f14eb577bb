"""In a study, sites with alike images train each other's parts in turns."""

import itertools
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import msgspec
import numpy as np
import pytest
import torch

import p2pgan
from p2pgan.compression.codec import Codec
from p2pgan.config.toml import config_from
from p2pgan.gan.models import model
from p2pgan.gan.sites._parts.layout import Parts
from p2pgan.gan.sites._parts.networks import PartsGenerator
from p2pgan.gan.sites._shared.ages import AGE_UNIT
from p2pgan.library.audit import audit
from p2pgan.node.saving import NodePlace
from p2pgan.run.prepare import prepare
from p2pgan.study._families import codec_under
from p2pgan.study._families.parts import PartsStudy
from p2pgan.study._families.turns import Offer, Turn, is_long_enough, turn_iterations
from p2pgan.study.contributions import WEIGHT_MAX
from p2pgan.study.members import Members
from p2pgan.study.replica import Replica
from p2pgan.study.site import _Site
from p2pgan.study.training import Means, SiteTrainer
from tests.docs.terminal import done
from tests.sites import write_shaded
from tests.study.processes import free_address, parts_of_both
from tests.study.world import copy_of, founded, member, signer

SLOTS, GROUPS, POOL = 6, 6, "acd"
TABLES = (PartsGenerator.ROW + 2) * GROUPS
"""The values of a site's routes, codes and sizes."""
TINY = SimpleNamespace(
    name=model(f"parts-8-gray-x{SLOTS}").name,
    kind=model(f"parts-8-gray-x{SLOTS}").kind,
    sites=(1, SLOTS, GROUPS),
    generator=SimpleNamespace(parameters=SLOTS * SLOTS, size=SLOTS * (SLOTS + 2 + TABLES)),
    discriminator=SimpleNamespace(parameters=2 * SLOTS + 1),
)
"""A model whose part counts how often the site in each slot has trained it."""
VALUES = TINY.generator.size // SLOTS + SLOTS + 1 + 4


def rotating(names):
    terms = msgspec.structs.replace(founded(names).terms, rotates=True)
    members = Members(signer(names[0]).sign(terms, ""))
    for name in names[1:]:
        members.change(signer(names[0]), name, member(name))
    return members


class Player:
    """A site without networks. All but `b` have the same three kinds of images."""

    def __init__(self, name, members):
        codec = Codec.of("float32", VALUES, VALUES)
        self.replica = Replica(copy_of(members), signer(name), codec, lambda: None, print)
        self.means = Means(SimpleNamespace(model=TINY), {})
        self.name, self.slot = name, members.size_table(TINY.sites).slot(name)
        self.part, self.makers = torch.zeros(SLOTS), torch.full((GROUPS,), self.slot)
        self.held = self.slot

    @property
    def turns(self):
        self.means.follow(self.replica)
        return self.means._turns

    def waits(self, present):
        return self.turns.is_on_its_way(self.replica, self.turns.next(self.replica), present)

    def play(self):
        turn = self.turns.next(self.replica)
        if turn.newest is not None:
            self.held, self.part = turn.slot, turn.newest.handed(turn.slot).weights_P.clone()
        self.part[self.slot] += 1
        self.makers[turn.plan_G == self.held] = self.held
        contribution = torch.zeros(VALUES)
        offer = Offer.of(contribution, TINY)
        offer.slot.weights_SP[0], offer.slot.ages_S[0] = self.part, self.part.sum() / AGE_UNIT
        offer.slot.routes_KSJ[0, 0] = (self.makers - self.slot) % SLOTS
        offer.slot.sizes_KSJ.fill_(1)
        kinds = torch.arange(GROUPS) % 3 + 3 * (self.name == "b")
        offer.slot.codes_KSC[0, 0] = 4 * torch.eye(PartsGenerator.ROW)[kinds].flatten()
        offer.weights_P.copy_(self.part * turn.is_shared)
        offer.mark((self.held - self.slot) % SLOTS, turn)
        self.replica.contribute(contribution, 1, is_exact=True)
        return turn

    def hear(self, other):
        if other.name in other.replica.contributions:
            self.replica.take_parcel(other.replica.contributions[other.name].parcel())
            self.means.follow(self.replica)

    def result(self):
        return Parts.of(self.means.generator(self.replica), TINY.sites)


def tell_all(players):
    for one, other in itertools.permutations(players, 2):
        one.hear(other)


def begun(names="abcd"):
    members = rotating(names)
    players = [Player(name, members) for name in names]
    for player in players:
        player.play()
    tell_all(players)
    return players


def play_on(players, rng, turns):
    """Lets the sites play in a random order, each as soon as it need not wait."""
    present, played = [player.name for player in players], []
    while len(played) < turns:
        ready = [player for player in players if not player.waits(present)]
        player = ready[rng.integers(len(ready))]
        played.append((player, player.play()))
        tell_all(players)
    return played


def assert_learned(parts):
    """Checks that every group is made by a part that its site has trained."""
    for slot in parts.sizes_KSJ[0].any(1).nonzero()[:, 0]:
        assert (parts.weights_SP[parts.makers()[0, slot], slot] > 0).all()


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(8))
@pytest.mark.thinned
def test_parts_visit_all_sites_of_their_pool_and_no_two_train_one_part_in_a_turn(seed):
    players = begun()
    played = play_on(players, np.random.default_rng(seed), 60)
    places = [(turn.number, turn.slot) for _, turn in played]
    assert len({*places}) == len(places)
    assert all(turn.is_shared == (player.name in POOL) for player, turn in played)
    first, *others = (player.result() for player in players)
    assert all(all(map(torch.equal, first, other)) for other in others)
    assert_learned(first)
    pool = [player.slot for player in players if player.name in POOL]
    assert (first.weights_SP[pool][:, pool] > 0).all()
    assert first.weights_SP.count_nonzero() == 3 * 3 + 1
    assert (first.makers()[0, pool] == first.makers()[0, pool[0]]).all()


@pytest.mark.slow
def test_no_training_is_lost_while_the_sites_keep_in_step():
    players = begun()
    for _ in range(7):
        for player in players:
            assert not player.waits([*"abcd"])
            player.play()
        tell_all(players)
    assert sorted(players[1].result().iterations()) == [0, 0, 8, 8, 8, 8]


def test_a_site_waits_only_for_an_online_site_that_has_yet_to_pass_on_its_part():
    players = [player for player in begun() if player.name in POOL]
    one, giver, third = sorted(players, key=lambda player: player.slot)
    one.play()
    tell_all(players)
    assert third.turns.latest(third.replica) == 2
    assert one.waits([*POOL])
    assert not one.waits([one.name, third.name])
    one.play()  # it has given up waiting
    giver.hear(one)
    assert giver.play().number == 3


@pytest.mark.slow
@pytest.mark.parametrize("is_removed", [False, True])
def test_all_parts_go_on_after_a_site_has_left(is_removed):
    *others, leaver = players = begun()
    rng = np.random.default_rng(0)
    play_on(players, rng, 30)
    if is_removed:
        for player in others:
            player.replica.members.change(signer("a"), "d", None)
    before = others[0].result()
    play_on(others, rng, 30)
    after = others[0].result()
    assert (after.ages_S > before.ages_S).sum() == 4
    assert bool(after.sizes_KSJ[:, leaver.slot].any()) != is_removed
    assert_learned(after)


@pytest.mark.slow
def test_the_copies_of_the_parts_survive_a_restart():
    players = begun()
    play_on(players, np.random.default_rng(0), 30)
    before, player = players[0].result(), players[0]
    player.means = Means(SimpleNamespace(model=TINY), player.means.saved())
    assert all(map(torch.equal, before, player.result()))


@pytest.mark.slow
def test_a_site_that_has_never_seen_a_part_leaves_no_group_with_it():
    a, b, c, d = players = begun()
    for _ in range(4):
        for player in players:
            player.play()
        tell_all(players)
    for _ in range(3):  # until two sites' latest contributions hold the same part
        if a.held not in (c.held, d.held):
            a.play()
    newcomer = Player("b", a.replica.members)
    for player in players:
        newcomer.hear(player)
    assert_learned(newcomer.result())
    assert b.result().makers().ne(newcomer.result().makers()).any()


def test_a_site_cannot_replace_a_part_outside_its_pool():
    a, b, *_ = begun()
    b.held, b.part = a.slot, torch.full((SLOTS,), 9.0)
    b.play()
    a.hear(b)
    assert a.result().weights_SP[a.slot].sum() == 1


def test_pools_form_without_a_site_that_stays_away_and_it_trains_apart_later():
    members = rotating("acd")
    a, c, late = players = [Player(name, members) for name in "acd"]
    shared = []
    for _ in range(8):
        shared.append([player.play().is_shared for player in (a, c)])
        tell_all(players)
    assert shared == [[False, False]] * 6 + [[True, True]] * 2
    for _ in range(3):
        assert [player.play().is_shared for player in players] == [True, True, False]
        tell_all(players)
    assert late.turns.partners(late.replica) == []


@pytest.mark.slow
@pytest.mark.parametrize("delay", [1, 3, 9])
@pytest.mark.thinned
def test_the_training_of_a_site_behind_a_slow_link_is_kept(delay):
    players = begun("ac")
    mail = []
    for tick in range(40 * delay):
        for player, other in (players, players[::-1]):
            if not player.waits("ac") and (player.name == "a" or tick % 2):
                player.play()
                mail.append((tick + delay, other, player.replica.contributions[player.name]))
        for _, receiver, contribution in (one for one in mail if one[0] == tick):
            receiver.replica.take_parcel(contribution.parcel())
    tell_all(players)
    for player in players:
        kept = players[0].result().weights_SP[:, player.slot].sum()
        assert kept >= 0.9 * player.replica.iterations()[player.name]


@pytest.mark.slow
def test_the_others_notice_that_a_site_which_was_away_has_an_old_copy():
    away, *others = begun("acd")
    play_on(others, np.random.default_rng(0), 40)
    tell_all([away, *others])
    assert others[0].turns.lost_iterations(others[1].result()) == 0
    assert others[0].turns.lost_iterations(away.result()) > 5


def test_a_false_age_or_turn_stays_far_below_the_limit_of_values():
    offer = Offer.of(torch.full((VALUES,), WEIGHT_MAX - 1), TINY)
    assert max(offer.age, offer.turn) < WEIGHT_MAX * AGE_UNIT / 10


@pytest.mark.parametrize(
    ("iterations", "sites", "period", "rotates"),
    [(500, 3, 64, False), (576, 3, 64, True), (9000, 3, 128, True), (9000, 6, 192, True)],
)
def test_turns_are_as_long_as_a_study_allows(iterations, sites, period, rotates):
    assert turn_iterations(iterations, sites) == period
    assert is_long_enough(iterations, sites, period) == rotates


def test_a_site_that_is_done_goes_on_only_for_an_online_site_of_its_pool():
    a, b, c, d = begun()
    site = object.__new__(_Site)
    site._replica, site._means = a.replica, a.means
    d.replica.declare(is_done=True)
    for other in (b, d):
        a.replica.take_status(other.replica.signed[other.name], 0)
    assert not site._has_busy_partner(0)
    a.replica.take_status(c.replica.signed["c"], 0)
    assert (site._has_busy_partner(0), site._has_busy_partner(1000)) == (True, False)


@pytest.mark.slow
@pytest.mark.usefixtures("pretrained")
def test_a_turn_goes_on_from_the_offered_part_and_heads_until_another_site_ends_it(tmp_path):
    write_shaded(tmp_path / "images", "dark", 40, side=8)
    settings = {"data": str(tmp_path / "images"), "model": "parts-8-gray-x2", "nodes": 1}
    settings |= {"algorithm": "gossip-sites", "batch_size": 2, "exchange_every": 32}
    plan = prepare(config_from(settings, at="test"), tmp_path)
    place = NodePlace(node="0", run="run", checkpoint=tmp_path / "saved", boot="", resumption=None)
    trainer, own = SiteTrainer(plan, place), plan.size_table.slot("0")
    shared = torch.zeros(codec_under(rotating("ab").terms, plan).values)

    alone = Turn(1, own, None, torch.full((32,), own), is_shared=False, is_late=False)
    change, _, made = PartsStudy(plan).take_turn(trainer.work, shared, alone, 2, lambda: False)
    first = Offer.of(change, plan.model)
    assert (made, first.age, first.offset, first.turn) == (2, 2, 0, 1)
    assert not any([first.heads_D.any(), first.weights_P.any(), first.is_shared])

    offered = Offer.of(change.clone(), plan.model)
    turn = alone._replace(number=2, slot=1 - own, plan_G=1 - alone.plan_G, is_shared=True)
    offered.mark(0, turn)
    offered.slot.ages_S.fill_(40 / AGE_UNIT)
    offered.weights_P.fill_(0.5)
    offered.heads_D.fill_(0.25)
    more, _, made = PartsStudy(plan).take_turn(
        trainer.work, change, turn._replace(newest=offered), 30, lambda: True
    )
    second = Offer.of(change + more, plan.model)
    assert (made, second.age, second.offset, second.turn) == (8, 48, 1, 2)
    assert second.slot.routes_KSJ.eq(1).all()
    assert second.heads_D.eq(0.25).all()  # the warm-up leaves them as they are
    assert 0 < (second.weights_P - 0.5).abs().mean() < 0.05


@pytest.mark.slow
@pytest.mark.usefixtures("pretrained")
@pytest.mark.parametrize("is_alike", [True, False])
def test_a_study_of_parts_rotates_and_sends_discriminators_only_among_alike_sites(
    tmp_path, monkeypatch, is_alike
):
    monkeypatch.chdir(tmp_path)
    for number, (site, shade) in enumerate([("a", "dark"), ("b", "light")]):
        for own in ("dark", "light") if is_alike else (shade,):
            write_shaded(Path("images", site), own, 20 + number, side=17)
    small = "-i 48 --set exchange_every=8 --set score.scorer=random --set score.samples=32"
    founding = f"study new a --data images/a --name a --address {free_address()} {small}"
    founding += " --model parts-17-gray-x8"
    terms = done(f"{founding} --set score.times=1 --set classes=dark,light --set batch_size=2")
    assert "rotation: sites with alike images that" in terms
    ticket = done("study invite a b").strip()
    parts = parts_of_both("run a", f"join b {ticket} --data images/b --address none --yes")
    assert bool(parts.routes_KSJ.any()) == is_alike
    run = p2pgan.open("b")
    assert run.sample(20, label="dark").mean((1, 2, 3)).max() < -0.3
    assert run.sample(20, label="light").mean((1, 2, 3)).min() > 0.3
    document = audit(run._evaluation(64, None, None, everybody=False), tmp_path / "audit.html")
    assert bool(document["discriminator"]) == is_alike
    assert any("discriminator" in row["what"] for row in document["left"]) == is_alike
    assert "a" in done("logs summary b")


@pytest.mark.always
@pytest.mark.parametrize(("start", "wanted"), [(0.0, 2 + 3), (10.0, 3)])
def test_a_site_trains_on_from_its_contribution_or_else_from_its_initial_part(start, wanted):
    generator_1V = torch.full((1, TINY.generator.size), 2.0)
    parts, table = Parts.of(generator_1V[0], TINY.sites), Mock(shape=TINY.sites, slot="abc".index)
    work = Mock(train=lambda steps: parts.weights_SP[1].add_(steps))
    work.row.cohort.vectors = {"G": generator_1V}
    start_P = torch.full_like(parts.one(1), start)
    change_P, _ = PartsStudy(SimpleNamespace(size_table=table)).train(work, "b", start_P, 3, 4)
    assert change_P[:SLOTS].tolist() == [wanted] * SLOTS
    assert (parts.one(0) == 2).all()


@pytest.mark.always
@pytest.mark.parametrize(("start_from", "wanted"), [("", 7), ("an earlier run", 8)])
def test_a_first_contribution_is_the_own_part_after_a_checkpoint_is_taken_over(start_from, wanted):
    generator_1V = torch.zeros(1, TINY.generator.size)
    Parts.of(generator_1V[0], TINY.sites).weights_SP[2] = 7
    plan = SimpleNamespace(
        cohort=lambda nodes: Mock(vectors={"G": generator_1V}, train=generator_1V.add_),
        size_table=Mock(shape=TINY.sites, slot="abc".index),
        config=Mock(start_from=start_from),
    )
    assert PartsStudy(plan).first_contribution("c")[0] == wanted

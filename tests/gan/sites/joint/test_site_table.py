"""The site table of a `joint-` generator tells the truth about its sites, whatever happens to them.

The seeded lives run the real slots, site table, merging of rows and warnings. A table stands in for
the networks: it says how well each site's classes have been learned from each set of images. So
they show that the reports match what was trained, but not how fast the real networks learn.
"""

from copy import deepcopy
from types import SimpleNamespace

import numpy as np
import pytest
import torch

from p2pgan.config._model_kind import model_kind
from p2pgan.config.run import RunConfig
from p2pgan.gan.sites._joint.family import JointFamily
from p2pgan.gan.sites._joint.networks import JointGenerator
from p2pgan.gan.sites._joint.replay import Attendance
from p2pgan.gan.sites._joint.site_table import SiteTable, Tenure, keeping_newest_rows
from p2pgan.gan.sites._shared.ages import AGE_UNIT
from p2pgan.overlay.files import from_node_link
from p2pgan.run._merging import RowKeeper
from p2pgan.run.plan import size_table_of
from p2pgan.run.results._gaps import gaps_of

CLASSES, SETS, PERIOD = "wxyz", 4, 40
SHAPE = (len(CLASSES), 6, 1)  # few slots, so that the sites' ids collide
MODEL = SimpleNamespace(sites=SHAPE, classes=len(CLASSES), kind=model_kind("joint-8"))
LEARNED = SHAPE[0] * SHAPE[1] * SETS
MODEL.generator = SimpleNamespace(size=LEARNED + 1 + 3 * SHAPE[1] + SHAPE[0] * SHAPE[1])
MODEL.family = JointFamily(MODEL)
CONFIG = RunConfig()


def table_of(nodes):
    tables = {"nodes": [{"id": str(node)} for node in nodes], "edges": []}
    return size_table_of(CONFIG, MODEL, from_node_link(tables, "test"))


class Peer:
    """A site whose overlay file lists the nodes in an order of its own."""

    def __init__(self, name, nodes, rng):
        self.name, self.table, self.images = name, table_of(rng.permutation(nodes)), -1
        self.slot, self.is_running = self.table.slot(name), True
        self.plan = SimpleNamespace(config=CONFIG, model=MODEL, size_table=self.table)
        self.change_images(rng)
        self.start_afresh()

    def change_images(self, rng):
        self.labels = np.sort(rng.choice(len(CLASSES), rng.integers(1, 3), replace=False))
        self.images += 1

    def start_afresh(self):
        self.vector = torch.zeros(MODEL.generator.size)
        self.site_table, self.tenure, self.steps = SiteTable.of(self.vector, SHAPE), Tenure(), 0
        self.learned = self.vector[:LEARNED].view(*SHAPE[:2], SETS)
        self.trained_on, self.rows_kept = None, RowKeeper(self.plan, self.name, self.vector)

    def checkpoint(self):
        return self.vector.clone(), deepcopy(self.tenure), self.steps

    def resume(self, checkpoint):
        vector, self.tenure, self.steps = deepcopy(checkpoint)
        self.vector.copy_(vector)
        self.rows_kept = RowKeeper(self.plan, self.name, self.vector)

    def train(self):
        labels, sizes = torch.from_numpy(self.labels), torch.zeros(len(CLASSES), 1)
        sizes[labels] = 100
        class_means = {label: [5.0 * self.images] for label in labels.tolist()}
        self.site_table.restore()
        self.table.write(self.site_table.sizes_KS1, self.name, sizes)
        self.tenure.note(self.site_table, self.slot, class_means, self.steps)
        self.learned[:, self.slot] *= 0.1
        self.learned[labels, self.slot, self.images] += 0.9
        self.steps, self.trained_on = self.steps + PERIOD, (self.images, self.labels)
        self.site_table.age.add_((PERIOD - 1) / AGE_UNIT)
        self.site_table.sign(self.slot, self.steps, self.tenure.began)

    def receive(self, other, share=0.5):
        with self.rows_kept("G", self.vector, [other.vector], [2 * share]):
            self.vector.lerp_(other.vector, share)


def exchange(peers, rng):
    for one, other in zip(peers, np.roll(peers, rng.integers(1, len(peers))), strict=True):
        one.receive(other)


def lived(rng):
    """Returns the peers after a run in which they stop, restart and change their images."""
    nodes = [f"site{number}" for number in rng.choice(99, rng.integers(2, 5), replace=False)]
    peers = [Peer(name, nodes, rng) for name in nodes]
    peers[-1].is_running = rng.random() < 0.7
    for is_training in [True] * int(rng.integers(6, 18)) + [False]:
        if rng.random() < 0.3:
            peer, event = peers[rng.integers(1, len(peers))], rng.integers(5)
            peer.is_running = event > 0
            if event in (2, 3) and peer.images < SETS - 1 and (is_training or event == 3):
                peer.change_images(rng)
            if event >= 3:
                peer.start_afresh()
                peer.receive(peers[0], share=1)
        running = [peer for peer in peers if peer.is_running]
        for peer in running * is_training:
            peer.train()
        if running[1:]:
            exchange(running, rng)
        for peer in running[1:]:  # whoever stops has passed on its work
            peers[0].receive(peer, share=1e-3)
    return peers


@pytest.mark.slow
@pytest.mark.parametrize("first", range(0, 200, 20))
def test_every_offered_class_is_made_or_reported(first):
    for seed in range(first, first + 20):
        peers = lived(np.random.default_rng(seed))
        result, slots = peers[0], {peer.name: peer.slot for peer in peers}
        assert slots == result.table.slots, seed
        gaps = gaps_of(CONFIG, MODEL, result.vector, slots, CLASSES)
        said, offered = " ".join(gaps.warnings), result.site_table.sizes_KS1[..., 0] > 0
        is_made = torch.zeros(len(CLASSES), dtype=torch.bool)
        for peer in peers:
            images, labels = peer.trained_on or (0, np.zeros(0, int))
            assert offered[:, peer.slot].nonzero().flatten().tolist() == labels.tolist(), seed
            shares = result.learned[labels, peer.slot]
            is_learned = len(labels) and (shares[:, images] > shares.sum(1) / 2).all()
            assert is_learned or f"`{peer.name}`" in said or "too short" in said, seed
            assert len(labels) or gaps.lacks_site, seed
            is_made[labels] |= bool(is_learned)
        for label in (~is_made).nonzero().flatten():
            is_excused = offered[label].any() and "too short" in said
            assert f"`{CLASSES[label]}`" in said or is_excused, seed


@pytest.fixture
def pair():
    rng = np.random.default_rng(0)
    peers = [Peer(name, ["a", "b"], rng) for name in "ab"]
    peers[0].labels, peers[1].labels = np.array([0, 1]), np.array([2, 3])
    play(peers, 20)
    return peers


def play(peers, rounds):
    for _ in range(rounds):
        for peer in peers:
            peer.train()
        exchange(peers, np.random.default_rng(0))


def gaps_at(peer):
    return gaps_of(CONFIG, MODEL, peer.vector, peer.table.slots, CLASSES)


def test_an_undisturbed_run_has_no_warning(pair):
    assert gaps_at(pair[0]) == ([], False)


@pytest.mark.parametrize("is_afresh", [True, False])
def test_a_site_on_other_images_is_reported_until_it_has_trained_on_them(pair, is_afresh):
    pair[1].images += 1
    if is_afresh:
        pair[1].start_afresh()
        pair[1].receive(pair[0], share=1)
    play(pair, 2)
    (line,), lacks_site = gaps_at(pair[0])
    assert lacks_site
    assert all(words in line for words in ("`b`", "80 iterations", "`y` and `z`", "restart"))
    play(pair, 12)
    assert gaps_at(pair[0]) == ([], False)


@pytest.mark.parametrize("seed", range(8))
def test_a_site_whose_networks_hardly_count_is_reported_however_long_it_trains(seed):
    rng = np.random.default_rng(seed)
    near, far = (Peer(name, ["a", "b"], rng) for name in "ab")
    near.labels, far.labels = np.array([0, 1]), np.array([2, 3])
    for _ in range(rng.integers(10, 30)):
        near.train()
        far.train()
        near.receive(far, share=rng.uniform(0.001, 0.02))
    (line,), lacks_site = gaps_at(near)
    assert not lacks_site
    assert all(words in line for words in ("`b`", "1 iteration", "`y` and `z`"))


def test_a_site_that_starts_afresh_and_never_trains_is_missing(pair):
    pair[1].start_afresh()
    pair[1].receive(pair[0], share=1)
    pair[0].receive(pair[1])
    (site, classes), lacks_site = gaps_at(pair[0])
    assert lacks_site
    assert "nothing has arrived from `b`" in site
    assert "no images of `y` and `z`" in classes


def test_a_damaged_site_table_leaves_the_rows_usable_and_the_own_one_whole(pair):
    (own, other), rng = pair, np.random.default_rng(0)
    start, attendance = own.vector.clone(), Attendance(1)
    values = [np.nan, np.inf, -np.inf, -1, -1 / AGE_UNIT, 0, 1e-40, 2e-6, 1, 3e38]
    for now in range(100):
        own.vector.copy_(start)
        forged = torch.tensor(rng.choice(values, len(start) - LEARNED), dtype=torch.float32)
        other.vector[LEARNED:] = forged
        own.receive(other)
        gaps_at(own)
        own.site_table.restore()
        attendance.note(own.site_table.clocks(), now)
        assert all(one.isfinite().all() and one.min() >= 0 for one in own.site_table[1:-1])
        sizes = own.site_table.sizes_KS1
        assert (sizes.isfinite() & (sizes >= JointGenerator.SHARE)).all()
        sizes = SiteTable.of(start, SHAPE).sizes_KS1
        assert own.site_table.sizes_KS1[:, own.slot].equal(sizes[:, own.slot])


def test_a_merge_magnifies_no_row_and_an_owner_outdoes_any_edition(pair):
    own, other = pair
    free, start = min({*range(SHAPE[1])} - {own.slot, other.slot}), other.vector.clone()
    other.site_table.sizes_KS1[0, free], other.site_table.presence_S[free] = 0.01, 2e-6
    other.site_table.clocks_S[free], other.site_table.editions_S[:] = 0.01, 900
    own.receive(other)
    assert own.site_table.clocks().keys() == {own.slot, other.slot}
    other.vector.copy_(start)
    play(pair, 3)
    assert own.site_table.clocks() == other.site_table.clocks() == {own.slot: 920, other.slot: 920}


def test_a_worker_takes_the_shrunk_rows_of_a_coordinators_mean(pair):
    own, other = pair
    own.start_afresh()
    with own.rows_kept("G", own.vector, [other.vector / 64], is_adopted=True):
        own.vector.copy_(other.vector / 64)
    assert own.site_table.clocks() == {other.slot: 800}


@pytest.mark.parametrize("seed", range(20))
def test_resuming_from_an_older_checkpoint_is_reported_only_with_other_images(pair, seed):
    rng, (own, other) = np.random.default_rng(seed), pair
    saved, has_changed = own.checkpoint(), bool(seed % 2)
    play(pair, int(rng.integers(2, 30)))
    clock = other.site_table.clocks()[own.slot]
    own.resume(saved)
    own.images += has_changed
    if rng.random() < 0.5:
        own.receive(other)
    play(pair, 3)
    for peer in pair:
        assert gaps_at(peer).lacks_site == bool(peer.site_table.editions_S.any()) == has_changed
    assert has_changed or other.site_table.clocks()[own.slot] > clock  # so it does not seem silent


def test_a_site_that_starts_afresh_and_resumes_before_it_meets_a_peer_is_reported(pair):
    own, other = pair
    own.images += 1
    own.start_afresh()
    own.train()
    own.resume(own.checkpoint())
    play(pair, 2)
    assert gaps_at(other).lacks_site


def test_simulated_nodes_get_the_newest_rows_of_only_the_sites_that_they_are_averaged_with():
    rng = np.random.default_rng(0)
    peers = a, b, c = [Peer(name, [*"abc"], rng) for name in "abc"]
    for _ in range(3):
        for peer in peers:
            peer.train()
        a.vector.lerp_(b.vector, 0.25)
    with keeping_newest_rows([peer.site_table for peer in peers], []):
        b.vector.copy_(a.vector.lerp_(b.vector, 0.5))
    assert a.site_table.clocks() == b.site_table.clocks() == {a.slot: 120, b.slot: 120}
    assert c.site_table.clocks() == {c.slot: 120}

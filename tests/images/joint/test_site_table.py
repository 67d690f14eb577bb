"""The site table of a `joint-` generator tells the truth about its sites, whatever happens to them.

The seeded lives run the real slots, site table, merging of rows and warnings. A table stands in for
the networks: it says how well each site's classes have been learned from each set of images. So
they show that the reports match what was trained, but not how fast the real networks learn.
"""

from copy import deepcopy
from types import SimpleNamespace
from typing import NamedTuple

import numpy as np
import pytest
import torch

from p2pgan.config.model_kind import model_kind
from p2pgan.config.run import RunConfig
from p2pgan.gan.size_table import AGE_UNIT, Merger
from p2pgan.images.joint.family import JointFamily
from p2pgan.images.joint.networks import JointGenerator
from p2pgan.images.joint.replay import TrainingSites
from p2pgan.images.joint.site_table import SiteTable, Tenure, are_alike, keeping_newest_rows
from p2pgan.overlay.files import from_node_link
from p2pgan.plan.merging import RowKeeper
from p2pgan.plan.slots import size_table_of
from p2pgan.record.problems import status_of, warnings_of
from p2pgan.results import gaps as _gaps

CLASSES, SETS, PERIOD = "wxyz", 4, 40
SHAPE = (len(CLASSES), 6, 1)  # few slots, so that the sites' ids collide
MODEL = SimpleNamespace(sites=SHAPE, classes=len(CLASSES), kind=model_kind("joint-8"))
LEARNED = SHAPE[0] * SHAPE[1] * SETS
MODEL.generator = SimpleNamespace(size=LEARNED + 1 + 3 * SHAPE[1] + SHAPE[0] * SHAPE[1])
MODEL.family = JointFamily(MODEL)
MODEL.family.odd_sites = lambda *_: None  # that needs a prior
CONFIG = RunConfig()


class Gaps(NamedTuple):
    warnings: list
    lacks_site: bool


def gaps_of(*arguments):
    problems = _gaps.gaps_of(*arguments)
    return Gaps(warnings_of(problems), status_of(problems, has_own_images=True) == 3)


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
@pytest.mark.parametrize("first", range(0, 80, 20))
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
    start, attendance = own.vector.clone(), TrainingSites(1)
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


def generator_with(clocks, editions=(), size=0.01):
    """Returns weights and their table, in which the site in slot n has the class n."""
    vector = torch.zeros(MODEL.generator.size)
    table = SiteTable.of(vector, SHAPE)
    for slot, clock in enumerate(clocks):
        table.sizes_KS1[slot, slot] = size
        table.sign(slot, clock)
    table.editions_S[: len(editions)] = torch.tensor(editions) / AGE_UNIT
    return vector, table


@pytest.mark.parametrize(
    ("clocks", "editions", "is_young", "behind"),
    [
        ([300, 150, 149], [], False, [2]),
        ([120, 20, 19], [], True, [2]),
        ([1200, 200, 199], [], False, [2]),
        ([1200, 400, 399, 399], [0, 1, 1, 0], False, [2]),
        ([60_000, 2000, 1999], [], False, [2]),
    ],
    ids=["at least 150", "young", "a sixth", "a third after a restart", "2000 always do"],
)
def test_a_site_is_behind_until_it_has_its_share_of_the_longest_clock(
    clocks, editions, is_young, behind
):
    assert generator_with(clocks, editions)[1].behind(is_young=is_young) == behind


def test_a_shrunk_row_is_restored_but_a_class_ends_below_half_an_image():
    _, table = generator_with([40, 80, 120])
    table.sizes_KS1[1, 1], table.sizes_KS1[2, 2], table.sizes_KS1[3, 0] = 0.6e-4, 0.4e-4, -0.05
    for tensor in table[1:]:
        tensor.div_(8)
    assert table.clocks() == {0: 40, 1: 80, 2: 120}
    table.restore()
    assert table.sizes_KS1.sum((1, 2)).tolist() == pytest.approx([0.01, 0.6e-4, 0, -0.05])
    assert table.presence_S[:3].tolist() == [1, 1, 0]
    assert (table.clocks_S[:3] * AGE_UNIT).tolist() == [40, 80, 0]


def test_the_age_rises_with_every_step_and_is_never_behind_a_sites_own_count():
    _, table = generator_with([500])
    table.sign(0, 30, began=10)
    assert (table.iterations(), table.clocks()) == (501, {0: 20})
    table.sign(0, 900)
    assert table.iterations() == 900


def test_a_later_edition_wins_over_a_longer_clock():
    _, own = generator_with([50, 50, 50, 50], [0, 0, 1, 0])
    own.take_newer(generator_with([60, 10, 90, 50], [0, 1, 0, 0], size=0.5)[1])
    assert own.clocks() == {0: 60, 1: 10, 2: 50, 3: 50}
    assert own.sizes_KS1.sum((0, 2))[:4].tolist() == pytest.approx([0.5, 0.5, 0.01, 0.01])


@pytest.mark.parametrize(
    ("is_resumed", "edition", "wanted"),
    [(False, 0, (1, 50)), (True, 2, (3, 50)), (True, 0, (0, 90))],
)
def test_a_site_outdoes_a_newer_copy_of_its_row_unless_it_has_only_resumed(
    is_resumed, edition, wanted
):
    _, own = generator_with([50])
    own.take_newer(generator_with([90], [edition])[1], 0, is_resumed=is_resumed)
    assert (float(own.editions_S[0]) * AGE_UNIT, own.clocks()[0]) == wanted


def test_a_row_of_a_site_that_cannot_train_yet_spreads():
    (_, own), (_, waiting) = generator_with([]), generator_with([])
    waiting.sizes_KS1[0, 0] = JointGenerator.SHARE / 2
    waiting.enter(0)
    own.take_newer(waiting.restored())
    assert own.sizes_KS1.equal(waiting.sizes_KS1)
    assert [*map(round, own.clocks().values())] == [0]


def test_a_peer_advances_an_edition_by_64_at_most():
    _, told = generator_with([5, 5], [500, 7])
    editions = told.credible(generator_with([5, 5], [3, 3])[1]).editions_S * AGE_UNIT
    assert editions[:2].tolist() == [67, 7]


@pytest.mark.parametrize(
    ("other", "is_alike"),
    [({0: [1.25, 1.5], 1: [0, 0]}, True), ({0: [0, 0], 1: [0, 2]}, False), ({0: [0, 0]}, False)],
)
def test_images_are_others_once_a_class_has_moved_or_is_missing(other, is_alike):
    assert are_alike(other, {0: [0, 0], 1: [0, 0]}) == is_alike


def test_a_faint_generator_tells_of_its_sites_but_not_of_their_training():
    (own, table), (other, _) = generator_with([50]), generator_with([0, 70])
    with MODEL.family.keeping_rows([own], [other], Merger(0, faint=[0])):
        own.lerp_(other, 0.01)
    assert table.clocks() == {0: 50, 1: 1}


def test_an_erased_site_leaves_nothing_in_the_table_and_the_others_stay():
    vector, table = generator_with([50, 70], [1, 2])
    MODEL.family.erase_site(vector, 1)
    assert all(map(torch.equal, table[1:], generator_with([50], [1])[1][1:], strict=True))


def test_a_run_that_starts_from_a_generator_keeps_its_age_and_none_of_its_sites():
    vector, _ = generator_with([50, 70], [1, 2])
    vector = MODEL.family.carried_over(vector, MODEL, (), ())
    assert vector.count_nonzero() == 1
    assert MODEL.family.youngest(vector) == ("the generator", 70)


def test_an_export_tells_neither_how_long_a_site_has_trained_nor_its_share_of_a_pool():
    vector, table = generator_with([50, 70], [1, 2])
    table.sizes_KS1[3, :2] = 0.6 * JointGenerator.SHARE
    MODEL.family.anonymize(vector, str)
    assert vector[vector != 0].tolist() == pytest.approx([0.01, 0.01, 1.2 * JointGenerator.SHARE])
    assert not table.sizes_KS1[3, :2].any()


def test_the_generator_for_one_site_makes_its_own_classes_and_the_whole_of_its_pools():
    slots = table_of("ab")
    a, b, vector = slots.slot("a"), slots.slot("b"), torch.zeros(MODEL.generator.size)
    sizes = slots.view(vector)[..., 0]
    sizes[:, a], sizes[:, b] = torch.tensor([[1, -0.05, 0, 0], [2, -0.05, 3, -0.1]])
    own = slots.view(MODEL.family.for_site(vector, slots, "a"))[..., 0]
    assert own[:, a].equal(sizes[:, a])
    assert own[:, b].tolist() == pytest.approx([0, -0.05, 0, 0])


def test_a_lagging_site_is_named_with_only_the_classes_that_no_other_site_has():
    vector, table = generator_with([900, 12, 30])
    table.sizes_KS1[1, 0] = 0.01
    text, is_renewed = MODEL.family.lagging(vector, {"a": 0, "b": 1, "c": 2}, CLASSES, False)
    assert "`b` and `c` have had at most 30 iterations" in text
    assert text.endswith("no other site has `y`")
    assert "restart" not in text
    assert not is_renewed
    assert "of 2 sites" in MODEL.family.lagging(vector, {"b": 1}, CLASSES, False)[0]

"""In the rotation, alike sites pass their parts round, and every part keeps exactly one holder."""

import runpy
from dataclasses import replace

import numpy as np
import pytest
import torch

import p2pgan
from p2pgan.errors import ConfigError
from p2pgan.gan.sites._parts import site as parts_site
from p2pgan.gan.sites._parts import step as parts_step
from p2pgan.gan.sites._parts.layout import Parts
from p2pgan.gan.sites._parts.networks import SKETCH, PartsGenerator
from p2pgan.gan.sites._parts.rotation import Carried, Handed, Rotation
from p2pgan.gan.sites._shared.ages import AGE_UNIT
from p2pgan.library.audit import audit
from p2pgan.run.prepare import prepare_all
from p2pgan.run.results import sheets
from p2pgan.run.results.saved import Run
from tests.docs.terminal import done
from tests.sites import write_shaded

pytestmark = pytest.mark.slow

SLOTS, GROUPS = 5, 6
ALIKE = (0, 2, 3)
SMALL = {
    "revision": 5,
    "size": 8,
    "batch_size": 2,
    "progress": False,
    "engine": {"threads": 1},
    "score": {"scorer": "random", "samples": 32, "times": 1},
}


class Holder:
    """A site without networks. Its heads hold its slot, and a part's weights the part's slot."""

    def __init__(self, slot):
        kinds = torch.arange(GROUPS) % 3 + (0 if slot in ALIKE else 3 * slot)
        self.rotation = Rotation(slot, SLOTS, 4 * torch.eye(SKETCH)[kinds])
        self.part = Handed(slot, torch.full((2,), float(slot)), torch.full((2,), float(slot)), 0)
        sizes = [1, 4, 1, 3 * SLOTS, SLOTS * GROUPS * SKETCH]
        self.vector = torch.zeros(sum(sizes))
        self.carried = Carried.of(self.vector.split(sizes))
        self.vector[0] = slot


def play(holders, parts, swaps, copies=()):
    """Plays a round. In a pair of `copies`, only the first holder gets the other's vector."""
    for holder in holders:
        holder.part = holder.part._replace(iterations=holder.part.iterations + 1)
        parts.ages_S[holder.part.slot] = holder.part.iterations / AGE_UNIT
        holder.rotation.pack(holder.carried, holder.part)
    sent = [holder.vector.clone() for holder in holders]
    for receiver, sender in [*swaps, *(pair[::-1] for pair in swaps), *copies]:
        holders[receiver].vector.copy_(sent[sender])
    for holder in holders:
        if part := holder.rotation.unpack(holder.carried, holder.part, parts):
            holder.part = part._replace(
                weights_P=part.weights_P.clone(), mean_P=part.mean_P.clone()
            )


def new_parts():
    tables = SLOTS * GROUPS * (PartsGenerator.ROW + 2)
    parts = Parts.of(torch.zeros(4 * SLOTS + tables), (1, SLOTS, GROUPS))
    parts.weights_SP.copy_(torch.arange(SLOTS)[:, None])
    return parts


def random_pairs(rng):
    return rng.permutation(SLOTS)[: 2 * rng.integers(3)].reshape(-1, 2).tolist()


@pytest.fixture
def acquainted():
    holders, parts = [*map(Holder, range(SLOTS))], new_parts()
    for pair in [(0, 1), (1, 2), (2, 3), (3, 4), (3, 2), (2, 1), (1, 0)]:
        play(holders, parts, [pair])
    assert all(holder.rotation.plan() is not None for holder in holders)
    return holders, parts


@pytest.mark.parametrize("seed", range(10))
@pytest.mark.thinned
def test_parts_visit_all_sites_of_their_pool_and_no_other(seed):
    rng, holders, parts = np.random.default_rng(seed), [*map(Holder, range(SLOTS))], new_parts()
    visits = set()
    for round_ in range(1, 201):
        play(holders, parts, random_pairs(rng))
        assert sorted(holder.part.slot for holder in holders) == [*range(SLOTS)]
        for slot, holder in enumerate(holders):
            visits.add((slot, holder.part.slot))
            assert holder.vector[0] == holder.part.weights_P[0] == holder.part.slot
            assert holder.part.iterations == round_
    assert visits == {(1, 1), (4, 4), *((site, part) for site in ALIKE for part in ALIKE)}


@pytest.mark.parametrize("seed", range(10))
@pytest.mark.thinned
def test_a_part_that_a_broken_swap_has_lost_finds_a_holder_again(acquainted, seed):
    rng, (holders, parts) = np.random.default_rng(seed), acquainted
    play(holders, parts, [], copies=[rng.permutation(ALIKE)[:2].tolist()])
    assert len({holder.part.slot for holder in holders}) == SLOTS - 1
    for _ in range(100):
        play(holders, parts, random_pairs(rng))
    assert sorted(holder.part.slot for holder in holders) == [*range(SLOTS)]
    assert all(holder.part.weights_P[0] == holder.part.slot for holder in holders)


@pytest.mark.parametrize("older", [0, 2])
def test_of_two_copies_of_a_part_the_older_goes_on(acquainted, older):
    holders, parts = acquainted
    part = holders[0].part
    for slot in 0, 2:
        holders[slot].part = part._replace(iterations=5000 if slot == older else 10)
    play(holders, parts, [(0, 2)])
    assert (holders[older].part.slot, holders[older].part.iterations) == (part.slot, 5001)
    assert holders[2 - older].part.slot != part.slot


@pytest.mark.always
def test_a_site_takes_its_part_back_when_a_swap_is_undone(acquainted):
    holders, parts = acquainted
    holder, own = holders[0], holders[0].part.slot
    holder.rotation.pack(holder.carried, holder.part)
    sent = holder.vector.clone()
    play(holders, parts, [(0, 2)])
    holder.rotation.pack(holder.carried, holder.part)
    holder.vector.copy_(sent)
    assert holder.rotation.unpack(holder.carried, holder.part, parts).slot == own


@pytest.mark.parametrize("seed", range(20))
@pytest.mark.thinned
def test_a_forged_parcel_changes_neither_a_known_plan_nor_the_pool(acquainted, seed):
    (holder, *_), parts = acquainted
    plan, rng = holder.rotation.plan().clone(), torch.Generator().manual_seed(seed)
    holder.rotation.pack(holder.carried, holder.part)
    holder.vector.normal_(0, 10.0 ** (seed - 5), generator=rng)
    if seed % 2:
        holder.carried.pool_S.copy_(holder.rotation.pool())
    part = holder.rotation.unpack(holder.carried, holder.part, parts)
    assert part is None or (part.slot in ALIKE and part.iterations >= 0)
    assert torch.equal(holder.rotation.plan(), plan)


@pytest.fixture(scope="module")
def alike(tmp_path_factory, pretrained):
    root = tmp_path_factory.mktemp("alike")
    for site, count in ("a", 24), ("b", 25):
        for shade in "dark", "light":
            write_shaded(root / site, shade, count, side=8)
    return root


@pytest.fixture(scope="module")
def rotated(alike):
    with pytest.warns(UserWarning, match="too short"):
        return p2pgan.train(alike / "a", alike / "b", iterations=40, exchange_every=4, **SMALL)


def parts_of(run):
    saved = Run.open(run.path)
    return [Parts.of(saved.checkpoint(n).generator, saved.model.sites) for n in saved.saved_nodes]


def makers_by_class(parts):
    pairs = zip(parts.makers(), parts.sizes_KSJ, strict=True)
    return sorted(makers[sizes > 0].unique().tolist() for makers, sizes in pairs)


def test_train_gives_each_part_one_kind_of_alike_sites(rotated):
    assert rotated.settings["algorithm"] == "gossip-swap"
    for parts in parts_of(rotated):
        assert makers_by_class(parts) == [[0], [1]]
        assert parts.iterations() == [40, 40]
    assert rotated.sample(20, label="dark").mean((1, 2, 3)).max() < -0.3
    assert rotated.sample(20, label="light").mean((1, 2, 3)).min() > 0.3


@pytest.mark.filterwarnings("ignore:the training was too short")
def test_the_preview_shows_every_site_before_any_generator_has_traveled(alike, monkeypatch):
    shown = []
    monkeypatch.setattr(sheets, "image_rows", lambda rows, path: shown.append([*rows]))
    p2pgan.train(alike / "a", alike / "b", iterations=8, exchange_every=4, **SMALL)
    assert shown[:2] == [["a: dark", "a: light", "b: dark", "b: light"]] * 2


@pytest.mark.parametrize(
    ("most", "names"),
    [(4, ["a: dark", "a: light", "b: dark", "b: light"]), (3, ["dark", "light"]), (1, ["dark"])],
)
def test_each_row_of_the_preview_shows_the_class_that_it_names(rotated, monkeypatch, most, names):
    shown, saved = {}, Run.open(rotated.path)
    monkeypatch.setattr(sheets, "image_rows", lambda rows, path: shown.update(rows))
    monkeypatch.setattr(sheets, "_ROWS_MAX", most)
    plan = prepare_all(saved.config, rotated.path)
    sheets.draw_preview(plan, saved.directory, saved.checkpoint("0").generator)
    assert [*shown] == names
    for name, row in shown.items():
        assert ((row.mean((1, 2, 3)) > 0) == name.endswith("light")).all()


@pytest.mark.filterwarnings("ignore:the training was too short")
def test_no_discriminator_leaves_unlike_sites_or_a_chosen_algorithm(alike, tmp_path):
    unlike = [write_shaded(tmp_path / shade, shade, 48, side=8) for shade in ("dark", "light")]
    for sites, given in (unlike, {}), ([*alike.iterdir()], {"algorithm": "gossip-sites"}):
        run = p2pgan.train(*sites, iterations=1, **SMALL, **given)
        assert run.settings["algorithm"] == "gossip-sites"


def test_an_export_keeps_each_group_with_its_part(rotated, tmp_path):
    path = tmp_path / "generator.safetensors"
    rotated.export(path)
    latents, labels = torch.linspace(-9, 9, 40 * 68).sin().view(40, 68), torch.arange(40) % 2
    made = runpy.run_path(path.with_suffix(".py"))["generator"](latents, labels)
    assert ((made.mean((1, 2, 3)) > 0) == labels.bool()).all()


def test_the_audit_says_what_a_rotation_has_sent(rotated, tmp_path):
    document = audit(rotated._evaluation(64, None, None, everybody=False), tmp_path / "audit.html")
    assert any("the part in training" in row["what"] for row in document["left"])
    assert document["outcome"] != "no leak found"


def test_personalising_a_rotation_tunes_every_part_that_makes_the_images_of_a_site(
    rotated, tmp_path
):
    run = rotated.save(tmp_path / "run")
    run.personalise(iterations=9)
    saved = replace(Run.open(run.path), kept="personal")
    tuned = Parts.of(saved.checkpoint("0").generator, saved.model.sites)
    assert tuned.iterations() == [45, 44]
    assert (tuned.weights_SP != parts_of(rotated)[0].weights_SP).any(1).all()


def test_a_rotation_with_a_spare_part_is_refused(alike):
    with pytest.raises(ConfigError, match="parts-8-gray-x2"):
        rotation(alike, algorithm="gossip-swap", model="parts-8-gray-x3")


def test_a_comparison_of_both_algorithms_runs(alike, tmp_path):
    options = f"--dataset sites:{alike} --nodes 2 -i 2 --set size=8 --set score.scorer=random"
    options += " --set score.samples=32 --set score.final_samples=0"
    printed = done(f"compare --algorithms gossip-sites,gossip-swap {options} --out {tmp_path}/both")
    assert "gossip-swap" in printed


def rotation(sites, **settings):
    return p2pgan.simulate(dataset=f"sites:{sites}", **SMALL, **settings)


def test_a_resumed_rotation_equals_an_uninterrupted_one(alike, tmp_path, monkeypatch):
    monkeypatch.setattr(parts_site, "WARM_UP", 5)
    whole = rotation(alike, iterations=10, exchange_every=2)
    rotation(alike, iterations=6, exchange_every=2, out=tmp_path / "run")
    resumed = p2pgan.simulate(resume=tmp_path / "run", iterations=10, progress=False)
    for one, other in zip(parts_of(whole), parts_of(resumed), strict=True):
        assert all(map(torch.equal, one, other))


def test_a_rotation_goes_on_from_a_checkpoint(alike, rotated):
    checkpoint = str(Run.open(rotated.path).directory.checkpoint("0"))
    parts, _ = parts_of(rotation(alike, iterations=1, start_from=checkpoint))
    assert parts.iterations() == [41, 41]
    assert makers_by_class(parts) == [[0], [1]]


def test_sites_of_unequal_speed_on_a_ring_end_with_one_generator(tmp_path, pretrained):
    for site in range(4):
        for shade in "dark", "light":
            write_shaded(tmp_path / f"site{site}", shade, 20 + site, side=8)
    timing = {"clock": "virtual", "virtual": {"speeds": "lognormal:0.5"}}
    first, *others = parts_of(
        rotation(tmp_path, overlay="ring", iterations=24, exchange_every=2, **timing)
    )
    assert sum(first.iterations()) == 4 * 24
    assert first.routes_KSJ.any()
    for parts in others:
        assert parts.iterations() == first.iterations()
        assert torch.equal(parts.routes_KSJ, first.routes_KSJ)
        torch.testing.assert_close(parts.weights_SP, first.weights_SP, atol=0.06, rtol=0)


def test_a_part_trains_only_on_the_groups_that_it_makes(alike, monkeypatch):
    made, seen = parts_step.PartsTask._made, []

    def watched(task, site, drawn):
        makers_KJ = site.makers_G.view(site.groups.sizes_KJ.shape)  # a class is one group here
        seen.append((site.slot, site.held, {*makers_KJ[drawn.labels_B, 0].tolist()}))
        return made(task, site, drawn)

    monkeypatch.setattr(parts_step.PartsTask, "_made", watched)
    monkeypatch.setattr(parts_site, "WARM_UP", 7)
    monkeypatch.setattr(parts_site, "PAIRED_MAX", 7)  # twins must be of those groups too
    rotation(alike, iterations=10, exchange_every=2)
    assert all(makers == {held} for _, held, makers in seen)
    assert len({(slot, held) for slot, held, _ in seen}) == 4

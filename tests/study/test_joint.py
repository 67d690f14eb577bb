"""A study of the `joint-` model: contributions, the length of rounds, and the classes."""

import json
from collections import Counter
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import numpy as np
import pytest
import torch

import p2pgan
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import config_from
from p2pgan.data.images.sources import Survey
from p2pgan.errors import DataError
from p2pgan.gan.models import model
from p2pgan.gan.sites._joint.site_table import SiteTable
from p2pgan.gan.sites._joint.step import JointTask
from p2pgan.gan.sites._shared.ages import AGE_UNIT
from p2pgan.node.saving import NodePlace
from p2pgan.overlay import files as overlay_files
from p2pgan.run.defaults import with_settings
from p2pgan.run.images import own_images
from p2pgan.run.prepare import prepare
from p2pgan.run.results._gaps import shortness
from p2pgan.run.results.saved import Run
from p2pgan.study import _classes, _pace
from p2pgan.study._families import first_contribution, study_family
from p2pgan.study._families.joint import JointStudy, Portion, as_contribution
from p2pgan.study.replica import Letter, Replica, Status
from p2pgan.study.training import Means, SiteTrainer, codec_of
from tests.daemon.forked import Forked
from tests.docs import terminal
from tests.docs.terminal import done
from tests.gan.sites.plans import plan_of
from tests.sites import write_shaded
from tests.study.processes import free_address, run_both, status
from tests.study.world import CODEC, VALUES, Site, call, founded, member, sent, signer


@pytest.mark.slow
@pytest.mark.usefixtures("pretrained")
def test_a_site_adds_its_share_of_the_weights_and_only_its_own_row(tmp_path):
    members, replicas, trainers = founded("abc", first_age=0), {}, {}
    for name, count in zip("abc", (16, 32, 64), strict=True):
        slot = members.size_table((1, 256, 1)).slot(name)
        tables = {"graph": {"name": "study"}, "nodes": [{"id": name, "slot": slot}], "edges": []}
        overlay_files.write(overlay_files.from_node_link(tables, ""), tmp_path / "overlay.json")
        settings = {
            "data": str(write_shaded(tmp_path / name, "dark", count, side=8)),
            "overlay": str(tmp_path / "overlay.json"),
            "model": "joint-8-gray",
            "exchange_every": 2,
            "site": {"min_patients": 10},
        }
        plan = prepare(config_from(settings, at="test"), tmp_path)
        replicas[name] = Replica(members, signer(name), codec_of(plan), lambda: None, print)
        replicas[name].contributions = replicas["a"].contributions
        place = NodePlace(node=name, run="run", checkpoint=tmp_path / "saved", boot="")
        trainers[name] = SiteTrainer(plan, place)
    a, table, means = replicas["a"], members.size_table(plan.model.sites), Means(plan, {})
    a.contribute(first_contribution(members.terms, plan, "a"), 0, is_exact=True)
    size, trained = plan.model.generator.size, plan.model.generator.parameters

    def round_of(names):
        start, teachers = means._start(a, {"a"})
        assert not teachers
        ends = []
        for name in names:
            change, _ = trainers[name].train(start, 3, [], len(names), 1)
            replicas[name].contribute(change, 3)
            ends.append(trainers[name].work.row.cohort.vectors["G"][0].detach().clone())
        means.follow(a)
        shared = means._start(a, {"a"})[0][:size]
        assert torch.allclose(shared[:trained], torch.stack(ends).mean(0)[:trained], atol=1e-5)
        return SiteTable.of(shared, plan.model.sites), ends

    for _ in range(2):
        site_table, ends = round_of("abc")
    assert (site_table.iterations(), site_table.clocks()) == (
        6,
        {table.slot(name): 6 for name in "abc"},
    )
    for name, end in zip("abc", ends, strict=True):
        own = table.view(end)[:, table.slot(name)]
        assert torch.equal(site_table.sizes_KS1[:, table.slot(name)], own)

    assert not site_table.editions_S.any()
    restarted = trainers["c"]  # it has lost its checkpoint, so its images may be others
    trainers["c"] = SiteTrainer(restarted._plan, place)
    for clock in (3, 6):
        site_table, _ = round_of("abc")
        assert site_table.clocks()[table.slot("c")] == clock
        assert site_table.editions_S.nonzero().flatten().tolist() == [table.slot("c")]

    for name in "abc":  # rounds that do not overlap count once, too
        round_of(name)
        assert "only 15 iterations" in shortness(plan.model, means.generator(a))

    members.change(signer("a"), "b", None)
    _, ends = round_of("ac")
    for generator in (*ends, means.generator(a)):
        assert SiteTable.of(generator, plan.model.sites).clocks().keys() == {*map(table.slot, "ac")}


@pytest.mark.parametrize("sites", [2, 3, 5, 16, 64])
@pytest.mark.parametrize("iteration_s", [0.02, 0.1])
def test_a_site_receives_about_8_mbit_a_second_with_any_number_of_sites(sites, iteration_s):
    iterations = _pace.iterations_in(_pace.usual_round_s(sites, 830_000), iteration_s, 8)
    assert 5e6 < 8 * 830_000 * (sites - 1) / (iterations * iteration_s) <= 8e6


@pytest.mark.slow
def test_all_sites_lengthen_their_rounds_while_the_link_of_one_is_slow():
    members = founded("abc")
    a, b, c = sites = [Site(name, members) for name in "abc"]
    paces, now_s = [_pace.Pace(site.replica) for site in sites], 0.0

    def round_s(delay_s):
        """Lets `b` fetch the others' changes through `a`, each of which takes `delay_s`."""
        nonlocal now_s
        for site in (a, c):
            site.replica.contribute(torch.ones(VALUES), 1)
        call(c, a, now_s, times=4)
        for _ in range(4):
            answer = a.replica.answer("b", sent(b.replica.letter("a", now_s)), now_s)
            now_s += delay_s if answer.parcel else 0
            b.replica.read("a", sent(answer), now_s)
        for site in sites:
            site.replica.declare()
        for _ in range(2):
            for site in (c, b, c):
                call(site, a, now_s, times=2)
            length_s = paces[1].round_s(now_s)
        assert {pace.round_s(now_s) for pace in paces} == {length_s}
        return length_s

    usual_s = _pace.usual_round_s(3, CODEC.bytes)
    assert round_s(0) == usual_s
    assert 2 * 3 < [round_s(3) for _ in range(6)][-1] < 2 * 3 * 1.3
    assert [round_s(1000) for _ in range(2)] == [60, 60]
    assert [round_s(0) for _ in range(30)][-1] == usual_s


def test_rounds_double_while_another_site_has_not_fetched_their_changes():
    members = founded("ab")
    a, b = Site("a", members), Site("b", members)
    pace, now_s, lengths_s = _pace.Pace(a.replica), 0.0, []
    call(b, a, times=4)
    for _ in range(6):
        lengths_s.append(max(1, pace.round_s(now_s)))
        now_s += lengths_s[-1]
        a.replica.contribute(torch.ones(VALUES), 1)
    assert lengths_s == [1, 1, 1, 2, 4, 8]
    call(b, a, now_s, times=4)
    assert pace.round_s(now_s) < 1


@pytest.mark.parametrize("seed", range(20))
def test_the_classes_are_those_of_all_first_sites_and_never_change_once_listed(seed):
    rng, members = np.random.default_rng(seed), founded("a", classes=("k0",))
    offers = [{"k0"}]
    for name in "bcd":
        offers.append({f"k{one}" for one in rng.integers(5, size=rng.integers(6))})
        members.change(
            signer("a"), name, member(name, is_steward=True)._replace(classes=(*offers[-1],))
        )
    names = sorted(set().union(*offers))
    expected = (*names,) if all(offers) and names[1:] else ()
    assert _classes.classes_of(members) == expected
    members.order(signer("b"), "classes", classes=("forged", "list"))
    assert members._gathers_classes
    members.order(signer("a"), "classes", classes=expected)
    members.change(signer("a"), "e", member("e")._replace(classes=("late",)))
    members.change(signer("a"), "c", None)
    assert (_classes.classes_of(members), members._gathers_classes) == (expected, False)


def test_no_site_trains_before_the_founder_has_listed_the_classes():
    members = founded("ab", classes=("x",))
    a, b = Site("a", members), Site("b", members)
    call(b, a, times=3)
    assert "to list the classes" in b.replica.obstacle(0)
    a.members.order(signer("a"), "classes", classes=("x", "y"))
    call(b, a)
    assert "classes" not in b.replica.obstacle(0)


def test_labels_that_are_no_classes_stay_at_the_site_and_spellings_must_agree():
    def offered(labels):
        return _classes.offered_classes([Survey((1, 8, 8), Counter(labels))])

    assert offered({"b": 39, "a": 1}) == ("a", "b")
    assert (
        offered({"smith": 3, "jones": 5}) == offered(dict.fromkeys(map(str, range(51)), 99)) == ()
    )
    assert not any(_classes.are_classes([name]) for name in ("", "a\nb", "x" * 256, "\ud800"))
    members = founded("a", classes=("normal",))
    with pytest.raises(DataError, match="`Normal` is `normal` in the study"):
        _classes.check_classes(members, ["Normal", "covid"])
    _classes.check_classes(members, ["covid"])
    members.order(signer("a"), "classes", classes=("normal", "other"))
    with pytest.raises(DataError, match="has begun without this site's classes `covid`"):
        _classes.check_classes(members, ["covid", "normal"])


@pytest.mark.slow
@pytest.mark.usefixtures("pretrained")
def test_a_founder_whose_classes_are_all_too_small_must_ask_for_a_study_without_classes(tmp_path):
    for shade in ("dark", "light"):
        write_shaded(tmp_path / "images", shade, 24, side=17)
    founding = f"study new {tmp_path / 'a'} --data {tmp_path / 'images'} --address none -i 8"
    founding += " --set site.min_patients=30 --set score.scorer=random"
    assert "every class has fewer" in str(terminal.p2pgan(founding).exception)
    assert "classes: none" in done(f"{founding} --set train.conditional=false")


@pytest.mark.slow
@pytest.mark.usefixtures("pretrained")
def test_the_name_of_a_class_that_a_site_leaves_out_stays_at_the_site(tmp_path):
    images, folder = tmp_path / "images", tmp_path / "a"
    for shade in ("dark", "light"):
        write_shaded(images, shade, 30, side=17)
    write_shaded(tmp_path / "other", "dark", 3, side=18)
    (tmp_path / "other" / "dark").rename(images / "finding")
    done(f"study new {folder} --data {images} --address none -i 8 --set score.scorer=random")
    stored = b"".join(path.read_bytes() for path in folder.rglob("*") if path.is_file())
    assert b"finding" not in stored

    def read(classes):
        values = {"data": str(images), "model": "joint-17-gray"}
        config = with_settings(_classes.with_classes(RunConfig(), classes), values)
        return own_images(config, (1, 17, 17), lines.append).dataset

    lines = []
    data = read(["dark", "light"])
    assert (data.classes, len(data.labels) + len(data.test_labels)) == (2, 60)
    assert any("left out" in line and "`finding`" in line for line in lines)
    with pytest.raises(DataError, match="light"):
        read(["dark", "finding"])


@pytest.mark.slow
@pytest.mark.usefixtures("pretrained")
def test_a_default_study_makes_all_sites_classes_until_a_site_is_removed(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_shaded(Path("images/a"), "dark", 30, side=17)
    write_shaded(Path("images/b"), "light", 30, side=17)
    small = "-i 16 --set score.scorer=random --set score.samples=16 --set score.times=1"
    terms = done(f"study new a --data images/a --name a --address {free_address()} {small}")
    for words in ("joint-17-gray", "and discriminator", "quarter octave", "at least 16 patients"):
        assert words in terms
    assert "room" not in terms
    ticket = done("study invite a b").strip()
    generator, model = run_both("run a", f"join b {ticket} --data images/b --address none --yes")
    assert [*SiteTable.of(generator, model.sites).clocks().values()] == [16, 16]
    assert SiteTable.of(generator, model.sites).iterations() <= 16
    assert p2pgan.open("a").classes == p2pgan.open("b").classes == ("dark", "light")

    assert "cannot erase" in done("study remove a b")
    done("export a --out generator.safetensors")
    exported = json.loads(Path("generator.json").read_text())
    assert exported["missing_classes"] == ["light"]
    assert sorted(one["is_removed"] for one in exported["study"]["members"]) == [False, True]
    assert status("a")["unaware"] == []
    assert Run.open(Path("a")).checkpoint("a").state  # so that the study can be extended


def found_study(*settings):
    """Founds the study `a` on `images/a`, and returns its terms and the command that joins `b`."""
    small = "score.scorer=random", "score.samples=8", "score.times=1", "batch_size=2", *settings
    founding = f"study new a --data images/a --name a --address {free_address()}"
    terms = done(f"{founding} --set {' --set '.join(small)}")
    ticket = done("study invite a b").strip()
    return terms, f"join b {ticket} --data images/b --address none --yes"


@pytest.mark.slow
@pytest.mark.usefixtures("pretrained")
def test_a_small_site_joins_only_by_its_own_choice_to_pool(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_shaded(Path("images/a"), "dark", 30, side=17)
    write_shaded(Path("images/a"), "light", 9, side=17)
    write_shaded(Path("images/b"), "light", 10, side=17)
    terms, joining = found_study("iterations=32", "site.small_groups=pool")
    assert "who was in it" in terms
    with Forked("-m", "p2pgan", "study", "run", "a") as founder:
        terminal.wait_until(lambda: "listens at" in founder.output, founder)
        assert "at least 16" in str(terminal.p2pgan(f"study {joining}").exception)
    generator, model = run_both("run a", f"{joining} --set site.small_groups=pool")
    assert model.family.class_sizes(generator)[:, -1].gt(0).tolist() == [False, True]


@pytest.mark.slow
@pytest.mark.usefixtures("pretrained")
def test_a_class_that_comes_too_late_for_a_part_is_reported(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for site, count in (("a", 24), ("b", 25)):
        write_shaded(Path("images", site), "dark", count, side=17)
    _, joining = found_study("iterations=2", "model=parts-17-gray-x2", "classes=dark,light")
    run_both("run a", joining)
    write_shaded(Path("images/a"), "light", 24, side=17)
    with Forked("-m", "p2pgan", "study", "extend", "a", "-i", "2") as founder:
        terminal.wait_until(lambda: "listens at" in founder.output, founder)
        with Forked("-m", "p2pgan", "study", "run", "b") as other:
            founder.wait()
            other.wait()
    assert "began without" in founder.output
    sampled = terminal.p2pgan("sample b --count 1 --out samples")
    for output in (founder.output, other.output, sampled.output):
        assert "no images of `light`" in output


@pytest.mark.usefixtures("pretrained")
@pytest.mark.parametrize(("revision", "age"), [(6, None), (7, 0)])
def test_a_study_that_earlier_releases_can_join_counts_its_age_as_they_do(tmp_path, revision, age):
    write_shaded(tmp_path / "a", "dark", side=17)
    assert study_family(plan_of(f"sites:{tmp_path}", revision=revision)).first_age() == age


def test_a_round_follows_the_slowest_link_of_the_training_sites_for_at_most_a_minute():
    a = Site("a", founded("ab")).replica
    a.present, lengths_s = lambda now_s: ["a", "b"], []
    for asked_s, is_done in ((7, False), (1000, False), (7, True)):
        a.statuses["b"] = Status(round_s=asked_s, is_done=is_done)
        lengths_s.append(_pace.Pace(a).round_s(0))
    assert lengths_s == [7, 60, 0]


def test_a_site_asks_for_rounds_that_fit_all_changes_that_come_through_one_link():
    a, b, c = (Site(name, founded()).replica for name in "abc")
    a.present = lambda now_s: [*"abc"]
    a.statuses |= dict.fromkeys("bc", Status())
    for other, asked_s in ((b, 0), (c, 4)):
        other.contribute(torch.ones(VALUES), 1)
        held = other.contributions[other.name]
        a.answer("b", Letter(rounds={other.name: 0}), asked_s)
        a.read("b", Letter(parcel=held.parcel()), asked_s + 4)
    each_s = 4 / max(1, 4 * VALUES / CODEC.bytes)
    assert _pace.Pace(a).round_s(8) == a.status.round_s == pytest.approx(1.25 * 2 * each_s)


@pytest.fixture
def tiny():
    """The plan of a study with two trained values in the generator and one in the discriminator."""
    real = model("joint-8-gray")
    generator = SimpleNamespace(
        parameters=2, size=2 + real.generator.size - real.generator.parameters
    )
    return SimpleNamespace(
        model=SimpleNamespace(
            generator=generator, discriminator=Mock(size=1), sites=real.sites, classes=real.classes
        ),
        algorithm=SimpleNamespace(mixed=("G", "D")),
        size_table=SimpleNamespace(slot="abc".index),
        exchange_every=4,
    )


@pytest.mark.parametrize(("first_age", "age"), [(None, 60), (5, 35)])
def test_the_table_has_a_row_for_each_current_site_and_no_more_age_than_the_longest(
    tiny, first_age, age
):
    contributions = {}
    for site, clock in zip("abc", (1, -2, 3), strict=True):
        total = as_contribution(
            {"G": torch.zeros(tiny.model.generator.size), "D": torch.zeros(1)}, tiny, site
        )
        own = Portion.of(total, tiny)
        own.age[0], own.clock[0], own.sizes_K[0] = 20 / AGE_UNIT, clock, 10 * abs(clock)
        contributions[site] = SimpleNamespace(sum_P=total)
    members = Mock(
        current="ab", terms=Mock(first_age=first_age), size_table=lambda _: tiny.size_table
    )
    replica = Mock(
        members=members, contributions=contributions, iterations=lambda: {"a": 9, "b": 30}
    )
    generator_V = JointStudy(tiny).assemble(torch.tensor([7.0, 8.0]), replica)
    table = SiteTable.of(generator_V, tiny.model.sites)
    assert (generator_V[:2].tolist(), table.iterations()) == ([7, 8], age)
    assert table.sizes_KS1[0, :3, 0].tolist() == [10, 20, 0]
    assert (table.clocks_S[:3].tolist(), table.presence_S[:3].tolist()) == ([1, 2, 0], [1, 1, 0])
    assert table.editions_S[:3].bool().tolist() == [False, True, False]


def test_a_site_contributes_its_share_of_the_changed_weights_but_its_whole_row(tiny):
    vectors = {"G": torch.zeros(1, tiny.model.generator.size), "D": torch.zeros(1, 1)}

    def train(steps):
        vectors["G"][0, :2] += steps
        vectors["D"] += 2 * steps
        SiteTable.of(vectors["G"][0], tiny.model.sites).sizes_KS1[0, :2, 0] += torch.tensor([5, 6])
        return 1.0, 2.0

    work = Mock(
        train=train, _played=0, row=Mock(cohort=Mock(vectors=vectors, task=Mock(JointTask)))
    )
    change, losses = JointStudy(tiny).train(
        work, "b", torch.ones(tiny.model.generator.size + 1), 4, 2
    )
    own = Portion.of(change, tiny)
    assert (own.generator_P.tolist(), own.judge_D.item(), own.sizes_K[0].item()) == ([2, 2], 4, 6)
    assert losses == (1, 2)
    work.row.cohort.task.begin_round.assert_called_once_with(4)

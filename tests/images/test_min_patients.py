"""Nothing that a site trains on unasked has fewer patients than `site.min_patients`."""

import dataclasses
from dataclasses import replace

import numpy as np
import pytest
from PIL import Image

from p2pgan.api.new_settings import settings_of_new_run
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import with_settings
from p2pgan.data.datasets import Dataset
from p2pgan.errors import ConfigError, DataError, P2PGanError
from p2pgan.images.checking import checked, report_lines
from p2pgan.images.min_patients import protected, trained_classes
from p2pgan.plan.prepare import prepare
from p2pgan.plan.reading import NoLargeClassError
from p2pgan.request.planning import Daemon, Request, choose_settings
from p2pgan.request.sources import Sources
from tests.docs import terminal
from tests.sites import write_shaded


def labeled(labels, patients=None):
    images = np.zeros((len(labels), 1, 1, 1), np.uint8)
    data = Dataset("own", images, np.array(labels), images[:0], np.zeros(0, int), classes=5)
    return replace(data, patients=None if patients is None else np.array(patients))


def configured(model, least, *, conditional=True):
    values = {"model": model, "site.min_patients": least, "train.conditional": conditional}
    return with_settings(RunConfig(), values)


@pytest.mark.parametrize("seed", range(40))
def test_exactly_the_classes_with_too_few_patients_are_left_out_and_named(seed):
    rng = np.random.default_rng(seed)
    labels, patients = (
        rng.geometric(0.5, 90).clip(1, 5) - 1,
        rng.integers(rng.integers(2, 60), size=90),
    )
    shards = dict(zip("ab", np.split(rng.permutation(90), [rng.integers(10, 80)]), strict=True))
    least, said = int(rng.integers(1, 9)), []
    wanted = {
        site: [i for i in own if len({patients[j] for j in own if labels[j] == labels[i]}) >= least]
        for site, own in shards.items()
    }
    arguments = configured("joint-24", least), labeled(labels, patients), shards, "vwxyz"
    if not all(wanted.values()):
        with pytest.raises(DataError, match=r"site\.min_patients"):
            protected(*arguments, said.append)
        return
    kept = protected(*arguments, said.append)
    assert {site: own.tolist() for site, own in kept.items()} == wanted
    lost = {
        "vwxyz"[labels[i]] for site, own in shards.items() for i in own if i not in wanted[site]
    }
    assert {name for name in "vwxyz" if f"`{name}`" in "".join(said)} == lost


def test_a_site_with_too_few_patients_in_all_is_refused_even_without_classes():
    config, data = configured("joint-24", 4, conditional=False), labeled([0] * 30, [0, 1, 2] * 10)
    with pytest.raises(DataError, match=r"at least 4 patients.* at `a` has 3"):
        protected(config, data, {"a": np.arange(30)}, (), print)


@pytest.fixture
def site(tmp_path):
    def written(name, counts):
        labels = np.repeat([*counts], [*counts.values()])
        images = np.random.default_rng(len(labels)).integers(256, size=(len(labels), 24, 24))
        np.savez(tmp_path / name, x=images.astype("u1"), y=labels)
        return tmp_path / f"{name}.npz"

    return written


def sources(*assignments):
    return Sources({}, None, ("score.scorer=random", "site.min_patients=10", *assignments), {})


def started(given, tmp_path):
    said = []
    config = choose_settings(Request.of(given, "lockstep"), said.append).config
    return prepare(config, tmp_path, said.append), said


@pytest.mark.slow
def test_a_run_data_check_and_config_name_the_class_that_a_site_leaves_out(site, tmp_path):
    paths = [site("a", {0: 30, 7: 4}), site("b", {0: 20, 7: 20})]
    plan, of_run = started(sources().with_sites(paths), tmp_path)
    assert [{*plan.dataset.labels[own]} for own in plan.shards.values()] == [{0}, {0, 1}]
    of_check, of_config = [], []
    checked(sources(), paths, tmp_path / "sheet.png", of_check.append)
    settings_of_new_run(sources(), "train", paths, of_config.append)
    for said in (of_run, of_check, of_config):
        assert sum(line.startswith("warning") and "`7` at `a" in line for line in said) == 1
    for said in (of_run, of_check):
        assert any(line.startswith("  classes:") and "`7` at `a" in line for line in said)


def test_a_split_data_set_leaves_out_the_small_classes_of_each_shard(site, tmp_path):
    given = sources(f"dataset=folder:{site('all', {0: 90, 7: 16})}", "nodes=3")
    plan, said = started(given, tmp_path)
    assert all({*plan.dataset.labels[own]} == {0} for own in plan.shards.values())
    assert any("left out of its training" in line and "`7`" in line for line in said)


@pytest.mark.slow
def test_without_two_large_classes_a_run_trains_without_classes_unless_it_was_told(site, tmp_path):
    paths = [site("a", {0: 9, 1: 9, 2: 9}), site("b", {0: 90, 1: 9})]
    plan, said = started(sources().with_sites(paths), tmp_path)
    assert not plan.config.train.conditional
    assert sum(map(len, plan.shards.values())) == len(plan.dataset.labels)
    assert any("trains without classes" in line and "at `a" in line for line in said)
    with pytest.raises(NoLargeClassError, match="every class at `a"):
        started(sources("train.conditional=true").with_sites(paths), tmp_path)


def test_a_small_site_stops_the_run_or_pools_and_never_costs_the_others_their_classes(
    site, tmp_path
):
    paths = [site("a", dict.fromkeys(range(7), 3)), site("b", {0: 30, 1: 30})]
    with pytest.raises(DataError, match=r"every class at `a.*small_groups=pool"):
        started(sources().with_sites(paths), tmp_path)
    plan, _ = started(sources("site.small_groups=pool").with_sites(paths), tmp_path)
    assert [{*plan.dataset.labels[own]} for own in plan.shards.values()] == [{0, 1}] * 2


@pytest.mark.parametrize(
    ("way", "fate", "lacking"), [("omit", "left out", "12"), ("pool", "pooled", "2")]
)
def test_the_table_of_data_check_is_what_a_run_trains_on(site, tmp_path, way, fate, lacking):
    paths = [site("a", {0: 60, 1: 5, 2: 4}), site("b", {0: 61, 1: 5, 2: 4})]
    given = sources(f"site.small_groups={way}")
    report = checked(given, paths, tmp_path / "sheet.png", print)
    plan, said = started(given.with_sites(paths), tmp_path)
    trained = np.bincount(plan.dataset.labels[np.concatenate([*plan.shards.values()])], minlength=3)
    assert [one["training"] for one in report["classes"].values()] == trained.tolist()
    assert report["missing_classes"] == [*lacking]
    assert report["table"][2].count(fate) == 2
    assert {*report["table"]} <= {*said} & {*report_lines(report)}


LAYOUTS = {
    "{kind}/{id}/{n}.png": ["site.together=folder"],
    "all/{kind}/{id}+{n}.png": ["site.together=name:+"],
    "{id}/{n}.png": ["site.together=folder"],
    "study/{id}/{n}.png": ["site.together=folder"],
    "{n}.png": [],  # with a table
}
IDS = ("s{}", "patient{}", "AB_{}_x", "10{}0", "Zoë{}")
CHOICES = ("seed=1", "model=mlp-digits", "algorithm=fl-gan")


@pytest.mark.usefixtures("pretrained")
@pytest.mark.parametrize("seed", range(30))
def test_no_layout_model_or_way_trains_on_a_small_group(tmp_path, seed):
    """Each image's gray level tells its patient, whatever the reader makes of the names."""
    rng, root = np.random.default_rng(seed), tmp_path / "site"
    layout, name = [*LAYOUTS][seed % 5], rng.choice(IDS)
    choice, way = CHOICES[seed % 3], ("all nodes", "daemon")[seed // 15]
    counts = rng.integers([10, 10, 1], [13, 13, 10]) if seed % 4 else [rng.choice([1, 9]), 0, 0]
    kinds, rows = np.repeat(["cyst", "mass", "rare"], counts), ["file_name,label,patient_id"]
    for n, patient in enumerate(np.repeat(range(len(kinds)), 3 if seed % 4 else 14)):
        code = name.format(patient) if patient else "odd"
        path = root / layout.format(kind=kinds[patient], id=code, n=n)
        path.parent.mkdir(parents=True, exist_ok=True)
        pixels = rng.integers(256, size=(17, 17), dtype="u1")
        pixels[:9, :9] = patient
        Image.fromarray(pixels).save(path)
        rows.append(f"{path.name},{kinds[patient]},{code}")
    if not LAYOUTS[layout]:
        (root / "metadata.csv").write_text("\n".join(rows))
    words = [*LAYOUTS[layout], choice, "batch_size=2"]
    words += ["train.conditional=true"] * bool(
        seed % 2 and ("{kind}" in layout or not LAYOUTS[layout])
    )
    given = sources(*words, f"data={root}", "nodes=1")
    if way == "all nodes":
        given = sources(*words).with_sites([root])
    request = Request.of(given, "daemons")
    config = choose_settings(
        dataclasses.replace(request, daemon=Daemon("0") if way == "daemon" else None), print
    ).config
    if len(kinds) < 10:
        with pytest.raises(DataError, match=r"min_patients|one patient"):
            prepare(config, tmp_path)
        return
    plan = prepare(config, tmp_path)
    (shard,) = plan.shards.values()
    labels = plan.dataset.labels[shard] * plan.config.train.conditional
    patients = plan.dataset.images[shard, 0, 0, 0]
    assert min(len({*patients[labels == label]}) for label in {*labels}) >= 10
    assert len({*labels}) == 1 + plan.config.train.conditional


@pytest.mark.sampled
@pytest.mark.parametrize(
    "words",
    [
        "site.small_groups=pool privacy.epsilon=5",
        "site.small_groups=pool model=mlp-digits",
        "site.small_groups=pool algorithm=md-gan",
        "withdrawn_slots=-1",
        "withdrawn_slots=999",
        "withdrawn_slots=1 model=mlp-digits",
        "site.small_groups=pool robust.generator=median",
    ],
)
def test_a_run_that_cannot_protect_as_it_was_told_stops(site, tmp_path, words):
    given = Sources({}, None, ("score.scorer=random", *words.split()), {})
    with pytest.raises(ConfigError, match=words.partition("=")[0]):
        started(given.with_sites([site("a", {0: 40}), site("b", {0: 41})]), tmp_path)


@pytest.mark.slow
@pytest.mark.parametrize("name", IDS)
def test_folders_that_may_be_patients_stop_a_run_until_the_user_says_what_they_are(tmp_path, name):
    rng = np.random.default_rng(0)
    for folder in ("odd", *map(name.format, range(5))):
        (place := tmp_path / "site" / "study" / folder).mkdir(parents=True)
        for n in range(4):
            Image.fromarray(rng.integers(256, size=(17, 17), dtype="u1")).save(place / f"{n}.png")

    def plan(*words):
        given = Sources({}, None, ("score.scorer=random", "site.min_patients=1", *words), {})
        return started(given.with_sites([tmp_path / "site"]), tmp_path)[0]

    with pytest.raises(DataError, match=r"site\.together=folder.*train\.conditional=true"):
        plan()
    assert len(plan("train.conditional=true").config.classes) == 6
    data = plan("site.together=folder").dataset
    assert (data.classes, len({*data.patients, *data.test_patients})) == (1, 6)


@pytest.mark.parametrize("seed", range(12))
def test_single_images_that_just_reach_the_limit_are_all_accepted(site, tmp_path, seed):
    counts = dict(enumerate(np.random.default_rng(seed).integers(10, 12, 1 + seed % 3)))
    paths = [site("a", counts)]
    given = sources("model=mlp-mnist", f"train.conditional={str(len(counts) > 1).lower()}")
    plan, said = started(given.with_sites(paths), tmp_path)
    assert (np.bincount(plan.dataset.labels[plan.shards["0"]], minlength=len(counts)) >= 10).all()
    spare = sum(counts.values()) - 10 * len(counts)
    assert any("scores use training images" in line for line in said) == (spare < 2)
    assert plan.scoring.can_score
    report = checked(given, paths, tmp_path / "sheet.png", print)
    assert report["all"]["training"] == len(plan.shards["0"])
    assert report["all"]["training"] + report["all"]["tests"] == sum(counts.values())


def test_the_test_split_takes_no_patient_from_a_pool(site, tmp_path):
    given = sources("site.small_groups=pool").with_sites([site("a", {0: 4}), site("b", {0: 6})])
    assert [*map(len, started(given, tmp_path)[0].shards.values())] == [4, 6]


@pytest.mark.slow
def test_a_small_site_has_no_say_in_size_color_and_classes(site, tmp_path):
    images = np.random.default_rng(0).integers(256, size=(90, 32, 32, 3), dtype="u1")
    paths = [site("a", {0: 30, 1: 30}), tmp_path / "few.npz"]
    np.savez(paths[1], x=images, y=np.arange(90) % 2, patients=np.arange(90) % 4)
    config = started(sources("site.small_groups=pool").with_sites(paths), tmp_path)[0].config
    assert (config.model, config.train.conditional) == ("joint-24-gray", True)
    np.savez(paths[1], x=images[:6])
    with pytest.raises(P2PGanError, match="few"):
        started(sources("site.small_groups=pool").with_sites(paths), tmp_path)
    with pytest.raises(ConfigError, match=r"few.* have no classes"):
        checked(sources("site.small_groups=pool"), paths, tmp_path / "sheet.png", print)


@pytest.mark.slow
def test_a_small_site_has_no_say_in_the_gray_window(tmp_path):
    rng, paths = np.random.default_rng(0), [tmp_path / "a.npy", tmp_path / "few.npy"]
    np.save(paths[0], rng.integers(4096, size=(40, 24, 24), dtype="u2"))
    np.save(paths[1], rng.integers(16384, size=(8, 24, 24), dtype="u2"))
    given = sources("site.small_groups=pool")
    alone, both = (started(given.with_sites(some), tmp_path)[0] for some in (paths[:1], paths))
    report = checked(given, paths, tmp_path / "sheet.png", print)
    assert both.config.site.plan == alone.config.site.plan == report["settings"]["site.plan"]


def test_the_rare_classes_of_a_small_site_do_not_cost_the_others_theirs(site, tmp_path):
    paths = [site("a", {0: 15, 1: 15}), site("b", {0: 15, 1: 16})]
    paths.append(site("few", dict.fromkeys(range(6), 1)))
    plan, _ = started(sources("site.small_groups=pool").with_sites(paths), tmp_path)
    assert plan.config.train.conditional


def test_classes_that_a_run_does_not_use_cost_it_no_test_images(site, tmp_path):
    given = sources("train.conditional=false").with_sites([site("a", {0: 10, 1: 10})])
    assert not any("scores use training images" in line for line in started(given, tmp_path)[1])


def test_pooling_is_advised_if_only_the_test_images_are_missing_from_a_pool(site, tmp_path):
    paths = [site("a", {0: 60, 1: 5}), site("b", {0: 61, 1: 5})]
    plan, said = started(sources("site.test_share=0.4").with_sites(paths), tmp_path)
    assert 1 in plan.dataset.test_labels
    assert any("small_groups=pool" in line for line in said)


def test_a_site_that_keeps_a_small_class_to_itself_sees_the_table_and_the_option(site, tmp_path):
    values = {"data": str(site("a", {0: 30, 1: 30, 2: 5})), "classes": ["0", "1"], "nodes": 1}
    config, said = with_settings(sources("model=mlp-mnist").config(), values), []
    prepare(with_settings(config, {"train.conditional": True}), tmp_path, said.append)
    assert any(line.startswith("2 ") and "left out" in line for line in said)
    assert any("small_groups=pool" in line for line in said)


def test_a_large_class_that_the_run_lacks_is_never_dropped_as_a_small_one(site, tmp_path):
    values = {"data": str(site("a", {0: 30, 1: 30, 2: 30})), "classes": ["0", "1"], "nodes": 1}
    config = with_settings(sources("model=mlp-mnist").config(), values)
    with pytest.raises(P2PGanError, match="`2`"):
        prepare(with_settings(config, {"train.conditional": True}), tmp_path, print)


@pytest.mark.slow
def test_an_audit_does_not_clear_a_site_that_could_spare_no_test_image(tmp_path):
    images, run = write_shaded(tmp_path / "north", "dark", 16, side=8), tmp_path / "run"
    scores = "--set score.scorer=random --set score.samples=8 --set score.times=1"
    terminal.done(f"train {images} --out {run} --model mlp-digits -i 2 {scores}")
    audit = f"audit {run} --out {tmp_path / 'audit.html'} --fail-on inconclusive"
    assert terminal.p2pgan(audit).exit_code == 3


def test_images_keep_their_labels_and_patients_when_unlisted_classes_are_dropped():
    numbers = np.arange(6, dtype=np.uint8).reshape(6, 1, 1, 1)
    data = Dataset("own", numbers[:3], np.array([2, 0, 1]), numbers[3:], np.array([1, 2, 0]), 3)
    data = replace(data, patients=np.array([7, 8, 8]), test_patients=np.array([4, 5, 6]))
    kept = data.subset(data.labels < 2, data.test_labels < 2)
    training = kept.images.ravel(), kept.labels, kept.patients
    tests = kept.test_images.ravel(), kept.test_labels, kept.test_patients
    assert np.array(training).tolist() == [[1, 2], [0, 1], [8, 8]]
    assert np.array(tests).tolist() == [[3, 5], [1, 0], [4, 6]]


@pytest.mark.parametrize(("small", "names"), [("omit", ("v",)), ("pool", ("v", "w"))])
def test_a_site_trains_on_a_small_class_only_if_it_pools(small, names):
    config = with_settings(configured("joint-24", 3), {"site.small_groups": small, "data": "scans"})
    assert trained_classes(config, labeled([0, 0, 0, 1, 1]), "vwxyz") == names


def of_sites(counts, **settings):
    """Returns what a run says of sites with so many images in each class, at a limit of four."""
    labels = [np.repeat(range(len(own)), own) for own in counts]
    places = np.split(np.arange(sum(map(sum, counts))), np.cumsum([*map(sum, counts)])[:-1])
    config, said = with_settings(configured("joint-24", 4), settings), []
    shards = dict(zip("ab", places, strict=True))
    protected(config, labeled(np.concatenate(labels)), shards, (), said.append)
    return "\n".join(said)


POOLS = {"site.small_groups": "pool"}


@pytest.mark.parametrize(
    ("others", "settings", "said"),
    [
        (0, {}, {"lacking"}),
        (1, {}, {"lacking", "advice"}),
        (4, {}, {"advice"}),
        (0, {"dataset": "own"}, {"advice"}),
        (1, POOLS, {"lacking"}),
        (2, POOLS, {"pooled"}),
    ],
)
def test_a_warning_says_what_is_lost_and_advises_pooling_where_it_can_help(others, settings, said):
    text = of_sites([(4, 2), (4, others)], **settings)
    words = {"lacking": "will lack `1`", "advice": "small_groups=pool", "pooled": "once all sites"}
    assert {name for name in words if words[name] in text} == said
    assert text.startswith("training images")
    assert all(part in text for part in ("fewer than 4 training images", "`1` at `a`"))


@pytest.mark.parametrize(
    ("counts", "settings", "kind", "words"),
    [
        ([(3,), (1,)], {}, DataError, r"4 training images.*`b` has 1.*=1`.*=pool"),
        ([(0, 2), (4,)], POOLS, DataError, r"`a` has 2.*=2` if they are not private; or else add"),
        ([(2, 2), (4, 4)], {}, DataError, r"every class at `a` has fewer than 4"),
        ([(2, 2), (4, 0)], {}, NoLargeClassError, r"every class at `a`.*conditional=false"),
    ],
)
def test_the_smallest_site_without_images_is_named_with_a_remedy(counts, settings, kind, words):
    with pytest.raises(DataError, match=words) as caught:
        of_sites(counts, **settings)
    assert (caught.type, caught.value.at) == (kind, "site.min_patients")


def test_images_keep_their_masks_when_unlisted_classes_are_dropped():
    data, masks = labeled([1, 0, 1]), np.arange(3, dtype=np.uint8).reshape(3, 1, 1)
    tests = {"test_images": data.images, "test_labels": np.array([0, 1, 0]), "test_masks": masks}
    kept = replace(data, masks=masks, **tests).subset(data.labels < 1, tests["test_labels"] < 1)
    assert (kept.masks.ravel().tolist(), kept.test_masks.ravel().tolist()) == ([1], [0, 2])

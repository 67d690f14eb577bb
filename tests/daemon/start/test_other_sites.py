"""What a daemon tells the others of its images, and what it says when it must follow them."""

from collections import Counter

import numpy as np
import pytest
from msgspec.structs import replace

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import with_settings
from p2pgan.daemon.start.other_sites import (
    _introduction,
    _learned,
    _losses,
    _surveys,
    check_classes,
)
from p2pgan.data.surveys import Survey
from p2pgan.errors import ConfigError
from p2pgan.images.surveying import surveys_of
from p2pgan.plan.prepare import prepare
from p2pgan.plan.reading import NoLargeClassError
from p2pgan.protocol.links.meeting import Meeting
from p2pgan.protocol.messages import SiteImages

LEAST = 4


def written(path, classes, rng):
    """Writes a site whose classes have these numbers of patients, and of images for each."""
    rows = [
        (name, f"{name}-{patient}")
        for name, (patients, each) in classes.items()
        for patient in np.repeat(range(patients), each)
    ]
    labels, patients = np.array(rows).T
    images = rng.integers(256, size=(len(rows), 17, 17)).astype("u1")
    np.savez(path, x=images, y=labels, patients=patients)
    return {"data": str(path), "site.min_patients": LEAST, "score.scorer": "random", "nodes": 1}


def introduced(given, *, is_hub=False):
    config, said = with_settings(RunConfig(), given), []
    own = surveys_of(config, None)
    return *_introduction(config, given, own, said.append, is_hub=is_hub), " ".join(said)


def in_run(given, classes):
    run = {"model": "joint-17-gray", "train.conditional": True, "classes": sorted(classes)}
    return with_settings(RunConfig(), given | run | {"batch_size": 2})


@pytest.mark.usefixtures("pretrained")
@pytest.mark.parametrize("seed", range(8))
def test_a_node_tells_exactly_the_classes_that_it_trains_on(tmp_path, seed):
    rng = np.random.default_rng(seed)
    sizes = {name: (rng.integers(3, 7), rng.integers(1, 9)) for name in "bcd"}
    given = written(tmp_path / "site.npz", sizes | {"e": (30, 2), "rare": (1, 40)}, rng)
    images, told, said = introduced(given)
    assert images.has_classes
    assert "rare" not in told
    assert "`rare`" in said.partition("stay at this node")[0]
    config = in_run(given, {*told, "a", "bcd"[seed % 3]})  # other sites have these too
    check_classes(config, given)
    plan = prepare(config, tmp_path, lambda line: None)
    (shard,) = plan.shards.values()
    assert {config.classes[label] for label in plan.dataset.labels[shard]} == {*told}
    assert "rare" not in repr(plan.config)


@pytest.mark.usefixtures("pretrained")
def test_a_node_without_a_large_class_tells_none_and_cannot_train_with_classes(tmp_path):
    sizes = dict.fromkeys("abcd", (LEAST - 1, 20))
    given = written(tmp_path / "site.npz", sizes, np.random.default_rng(0))
    images, told, _ = introduced(given)
    assert (images.has_classes, told) == (True, ())  # so the others keep their classes
    assert introduced(given, is_hub=True)[0].has_classes  # a coordinator does not train on them
    with pytest.raises(NoLargeClassError):
        check_classes(in_run(given, "xy"), given)


@pytest.mark.usefixtures("pretrained")
def test_small_classes_are_named_only_if_the_model_trains_on_them(tmp_path):
    given = written(tmp_path / "site.npz", {"b": (30, 1), "rare": (1, 9)}, np.random.default_rng(0))
    with pytest.raises(ConfigError, match="lacks its classes `b`") as caught:
        check_classes(in_run(given, "xy"), given)
    assert "rare" not in str(caught.value)
    assert {*introduced(given | {"model": "res-28-gray"})[1]} == {"b"}
    images, told, said = introduced(given | {"site.small_groups": "pool"})
    assert ({*told}, images.count) == ({"b", "rare"}, 45)
    assert "rounded number" in said


@pytest.mark.parametrize(
    ("given", "words"),
    [
        ({}, ["32 pixels", "color", "`cat`"]),
        ({"size": 32}, ["color", "`cat`"]),
        ({"model": "joint-32-gray", "train.conditional": False}, []),
    ],
)
def test_a_late_node_is_told_what_its_images_lose_unasked(given, words):
    own, running = Survey((3, 64, 80), Counter(cat=50)), Survey((1, 32, 32), Counter())
    config = with_settings(RunConfig(), given)
    lost = _losses(config, given, own, running)
    assert [word for word in ("32 pixels", "color", "`cat`") if word in lost] == words
    assert not _losses(config, given, running, running)


@pytest.mark.usefixtures("pretrained")
@pytest.mark.parametrize("way", ["auto", "pool"])
@pytest.mark.parametrize("patients", [LEAST - 1, LEAST])
def test_only_a_site_that_reaches_the_limit_changes_what_the_others_get(tmp_path, patients, way):
    images = np.random.default_rng(0).integers(256, size=(90, 20, 20, 3), dtype="u1")
    np.savez(tmp_path / "site.npz", x=images, patients=np.arange(90) % patients)
    given = {"data": str(tmp_path / "site.npz"), "site.min_patients": LEAST, "nodes": 1}
    given |= {"site.small_groups": way, "score.scorer": "random"}
    other = SiteImages(64, 17, has_color=False, has_classes=True)
    findings = Meeting("a", "ab", other, "xy").findings
    _, own = _surveys(replace(findings, sites=(other, introduced(given)[0])), ())
    follows = patients < LEAST
    assert (own.shape, bool(own.labels)) == ((1, 17, 17) if follows else (3, 20, 20), follows)


@pytest.mark.usefixtures("pretrained")
def test_a_node_trains_although_its_test_images_are_of_a_class_that_it_leaves_out(tmp_path):
    sizes = {"a": (LEAST, 1), "b": (LEAST, 1), "rare": (3, 1)}
    given = written(tmp_path / "site.npz", sizes, np.random.default_rng(0))
    assert len(prepare(in_run(given, "ab"), tmp_path).shards["0"]) == 2 * LEAST


@pytest.mark.parametrize("is_lacking", [False, True])
def test_all_sites_do_without_the_default_scorer_if_one_lacks_it(tmp_path, monkeypatch, is_lacking):
    def fetched(file, name):
        if is_lacking and name == "efficientnet":
            raise ConfigError(message="no such file", at=name)

    monkeypatch.setattr("p2pgan.gan.scoring.hub.fetched", fetched)
    given = written(tmp_path / "site.npz", {"b": (30, 1)}, np.random.default_rng(0))
    del given["score.scorer"]
    images, _, said = introduced(given)
    assert ("no such file" in said) == is_lacking
    meeting = Meeting("a", "ab", SiteImages(64, 17, has_color=False, has_classes=False), ())
    meeting.findings = replace(meeting.findings, sites=(meeting.findings.sites[0], images))
    form = _learned(RunConfig(), (), [], meeting, None, print).form
    assert form.get("score.scorer") == ("random" if is_lacking else None)
    chosen = _learned(RunConfig(), ["score.scorer"], [], meeting, None, print).form
    assert "score.scorer" not in chosen

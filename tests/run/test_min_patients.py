"""Nothing that a site trains a `joint-` model on has fewer patients than `site.min_patients`."""

from dataclasses import replace

import numpy as np
import pytest

from p2pgan.config.run import RunConfig
from p2pgan.data.datasets import Dataset
from p2pgan.errors import DataError
from p2pgan.library._checking import checked
from p2pgan.library._new_settings import settings_of_new_run
from p2pgan.library.sources import Sources
from p2pgan.library.starting import new_config
from p2pgan.run._min_patients import NoLargeClassError, protected
from p2pgan.run.defaults import with_settings
from p2pgan.run.prepare import prepare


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


@pytest.mark.parametrize(
    ("labels", "patients", "words"),
    [
        ([0] * 40 + [1], None, "the classes `y`"),
        ([0] * 40, [0] * 20 + [*range(20)], "some groups"),
        ([0] * 40, None, ""),
    ],
)
def test_parts_keep_all_images_and_warn_of_narrow_groups(labels, patients, words):
    said, shards = [], {"": np.arange(len(labels))}
    config, data = configured("parts-24-x1", 5), labeled(labels, patients)
    assert len(protected(config, data, shards, "xy", said.append)[""]) == len(labels)
    assert [words in line for line in said] == [True] * bool(words)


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
    config = new_config(given.config(), given, "lockstep", said.append)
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
def test_without_a_large_class_a_run_trains_without_classes_unless_it_was_told(site, tmp_path):
    paths = [site("a", {0: 9, 1: 9, 2: 9}), site("b", {0: 40, 1: 40})]
    plan, said = started(sources().with_sites(paths), tmp_path)
    assert not plan.config.train.conditional
    assert sum(map(len, plan.shards.values())) == len(plan.dataset.labels)
    assert any("trains without classes" in line and "at `a" in line for line in said)
    with pytest.raises(NoLargeClassError, match="every class at `a"):
        started(sources("train.conditional=true").with_sites(paths), tmp_path)

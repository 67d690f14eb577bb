"""Which verdicts clear a finding, and which pictures may be passed on."""

import itertools
import math

import pytest

from p2pgan.config.sites import is_of_users
from p2pgan.data.datasets import DATASETS, OWN
from p2pgan.errors import RecordError
from p2pgan.record import release
from p2pgan.record.release import Verdict, by_site, open_findings, shown_until, store
from p2pgan.record.rundir import RunDirectory

CHECKS = ("search", "copies", "attacks", "audit")


def verdict(outcome="no leak found", **fields):
    usual = {"check": "attacks", "generator": "new", "sites": ("a",), "images": ("ours",)}
    return Verdict(outcome=outcome, **usual | {"time_s": 2.0} | fields)


def finding(**fields):
    return verdict("leak", **{"generator": "old", "time_s": 1.0} | fields)


@pytest.mark.parametrize(("found_by", "checked_by"), [*itertools.product(CHECKS, repeat=2)])
def test_only_a_check_that_is_as_thorough_clears_a_finding(found_by, checked_by):
    left = open_findings([finding(check=found_by), verdict(check=checked_by)], "new")
    assert bool(left) == (CHECKS.index(checked_by) < CHECKS.index(found_by))


@pytest.mark.parametrize(
    ("found", "checks", "is_cleared"),
    [
        ({}, [], False),
        ({}, [{"generator": "another"}], False),
        ({}, [{"images": ("theirs",)}], False),
        ({}, [{"images": ("ours", "theirs")}], True),
        ({"images": ("ours", "theirs")}, [{}], False),
        ({"images": ("ours", "theirs")}, [{}, {"images": ("theirs",)}], True),
        ({"generator": "new", "time_s": 3.0}, [{}], False),
        ({"generator": "new"}, [{}], True),
        ({"images": (), "sites": ("b",)}, [{}], False),
        ({"images": (), "sites": ("b",)}, [{"images": (), "sites": ("b",)}], True),
        ({"images": (), "sites": ("a",), "time_s": 3.0}, [{"images": ()}], False),
        ({"images": (), "sites": ()}, [{}], False),
        ({}, [{"outcome": "inconclusive"}], True),
        ({"check": "audit"}, [{"check": "audit", "outcome": "inconclusive"}], False),
    ],
    ids=str,
)
def test_a_finding_holds_until_these_weights_pass_against_the_same_images(
    found, checks, is_cleared
):
    verdicts = [finding(**found), *(verdict(**one) for one in checks)]
    assert open_findings(verdicts, "new") == ([] if is_cleared else verdicts[:1])


def test_a_site_has_its_finding_or_else_its_most_thorough_check():
    audit, leak = verdict(check="audit", time_s=1.5), finding(sites=("b",), images=())
    others = [
        verdict(),
        verdict(check="copies", sites=("c",)),
        verdict(generator="x", sites=("d",)),
    ]
    assert by_site([audit, leak, *others], "new") == {"a": audit, "b": leak}


@pytest.fixture
def run(tmp_path):
    (tmp_path / "run.toml").write_text('dataset = "own"')
    return RunDirectory(tmp_path)


def test_pictures_of_private_images_are_shown_as_far_as_a_search_has_passed(run):
    assert shown_until(run) < 0
    store(run, verdict(check="search", iterations=300))
    store(run, finding(is_personal=True))
    assert shown_until(run) == 300
    run.pictures.mkdir()
    (run.pictures / "samples.pdf").touch()
    store(run, finding())
    assert shown_until(run) < 0
    assert not [*run.pictures.iterdir()]


@pytest.mark.parametrize("settings", ['dataset = "digits"', 'dataset = "own"\nprivacy.epsilon = 3'])
def test_other_pictures_are_shown_unless_the_run_has_inherited_a_finding(run, settings):
    run.run_toml.write_text(settings)
    assert shown_until(run) == math.inf
    store(run, finding(generator=""))
    assert shown_until(run) < 0


def test_only_the_built_in_data_sets_are_not_of_users():
    assert not any(map(is_of_users, DATASETS))
    assert all(map(is_of_users, [OWN, "folder:scans", "sites:a", "memory:00"]))


def test_a_verdict_that_cannot_be_stored_or_read_is_an_error(run):
    store(run, finding())
    (path,) = (run.path / release.FOLDER).iterdir()
    path.write_text("{")
    with pytest.raises(RecordError, match=path.name):
        release.stored(run)
    path.unlink()
    path.parent.rmdir()
    path.parent.touch()
    with pytest.raises(RecordError, match="cannot store the verdict"):
        store(run, finding())

"""Studies whose files `bf7adb4f` wrote go on under the present rules.

In `begun`, the sites `a`, `b` and `c` have trained one round. In `finished`, `a` and `b` have then
agreed on a result without `c`.
"""

import tarfile
from pathlib import Path

import pytest

from p2pgan.gan.sites.groups import SizeTable
from p2pgan.study.folder import StudyFolder
from tests.study.world import Site, call, founded, signer


@pytest.fixture
def stored(tmp_path):
    with tarfile.open(Path(__file__).with_name("bf7adb4f.tar.xz")) as archive:
        archive.extractall(tmp_path, filter="data")

    def load(kind, name):
        folder = StudyFolder(tmp_path / kind / name)
        site = Site(name, folder.members())
        site.replica.contributions.clear()
        folder.restore(site.replica, site.said.append)
        site.replica.start(0)
        return site

    return load


def live(*sites, start_s=0):
    for now_s in range(start_s, start_s + 120, 10):
        for site in sites:
            site.tick(now_s)
        for site in sites[1:]:
            call(site, sites[0], now_s, times=2)


def test_a_begun_study_finishes_without_its_founder(stored):
    b, c = stored("begun", "b"), stored("begun", "c")
    for site in (b, c):
        site.replica.declare(is_done=True)
    live(b, c)
    assert b.replica.result == c.replica.result
    assert b.replica.result.iterations == {"a": 1, "b": 1, "c": 1}


def test_a_finished_study_gives_its_result_to_a_late_site_and_can_be_extended(stored):
    a, c = stored("finished", "a"), stored("finished", "c")
    result = a.replica.result
    live(a, c)
    assert result is not None
    assert c.replica.result == a.replica.result == result
    a.members.order(signer("a"), "extend", 1, iterations=2)
    live(a, c, start_s=120)
    assert (c.replica.result, c.replica.obstacle(230)) == (None, "")


def test_slots_follow_names_only_in_stored_studies(stored):
    shape = (1, 256, 1)
    by_name = SizeTable.of(shape, "abc", is_trusting=True).slots
    assert stored("begun", "a").members.size_table(shape).slots == by_name
    assert founded("abc").size_table(shape).slots != by_name

"""Settings that replace or exclude each other across their sources."""

import pytest
from msgspec.structs import replace

from p2pgan.config.run import RunConfig
from p2pgan.errors import ConfigError, DataError
from p2pgan.request.sources import Sources


def test_a_later_length_replaces_the_other_kind():
    config = Sources({"iterations": 7}, environment={"P2PGAN_MINUTES": "5"}).config()
    assert (config.iterations, config.minutes) == (7, None)
    assert Sources({"minutes": 5}, environment={"P2PGAN_ITERATIONS": "7"}).given() == {"minutes": 5}


def test_one_path_is_split_and_several_are_sites_that_replace_stored_data(tmp_path):
    sources, stored = Sources({}), ({"data": "old"}, "a file")
    assert sources.with_data([]).config() == RunConfig()
    assert sources.with_data([tmp_path]).config().dataset == f"folder:{tmp_path}"
    config = sources.with_data([tmp_path, tmp_path.parent]).config(stored)
    assert (config.dataset, config.data) == (f"sites:{tmp_path}|{tmp_path.parent}|", None)


@pytest.mark.parametrize(
    ("options", "name", "kind", "told"),
    [
        ({}, "missing", DataError, "no such file"),
        ({}, "a|b", ConfigError, "a path without"),
        ({"dataset": "mnist"}, ".", ConfigError, "cannot both be given"),
    ],
)
def test_unusable_paths_of_sites_are_refused(tmp_path, options, name, kind, told):
    with pytest.raises(kind, match=told):
        Sources(options).with_sites([tmp_path / name])


def test_a_comparison_reports_only_settings_that_no_run_reads():
    sources = Sources({}, assignments=["fl.fraction=0.5", "md.moves=false"])
    line = sources.unread_by_all(
        [replace(sources.config(), algorithm=name) for name in ("gossip", "fl-gan")], "lockstep"
    )
    assert line == "without effect in every run: `md.moves`"

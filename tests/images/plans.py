"""Prepares small runs of site models with their default settings."""

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import with_settings
from p2pgan.plan.prepare import prepare
from tools.defaults import best_settings

SMALL = {
    "batch_size": 2,
    "progress": False,
    "engine": {"threads": 1},
    "site": {"min_patients": 10},
    "score": {"scorer": "random", "samples": 32, "times": 1},
}


def defaults_of(sites, shell="all nodes", **given):
    given = {"dataset": sites, **{key.replace("__", "."): value for key, value in given.items()}}
    given = {"site.min_patients": 10} | given
    config = with_settings(RunConfig(), given)
    return with_settings(config, best_settings(config, given, shell, None))


def plan_of(sites, **given):
    given = {"batch_size": 3, "score__scorer": "random"} | given
    return prepare(defaults_of(sites, **given), None)

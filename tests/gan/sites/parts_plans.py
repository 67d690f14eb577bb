"""Prepares small runs of revision 5, whose default is a `parts-` model."""

from tests.gan.sites import plans

SMALL = plans.SMALL | {"revision": 5}


def defaults_of(sites, shell="all nodes", **given):
    return plans.defaults_of(sites, shell, **{"revision": 5} | given)


def plan_of(sites, **given):
    return plans.plan_of(sites, **{"revision": 5} | given)

"""Stores which images a run holds out, so that a later score or audit uses the same ones.

A simulation writes `split.json` at the top of its folder, and a daemon in its node's folder:

    {"format": 1, "sites": [{"node": "0", "tests": ["9f2c…", …], "training": "41d7…"}]}

The digests are those of `p2pgan.data.datasets`. Only the owner can read the file.
"""

from collections.abc import Sequence
from pathlib import Path
from typing import Final

import msgspec

from p2pgan.data.datasets import Split
from p2pgan.errors import RecordError
from p2pgan.files import is_file, made_whole, private
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.record.rundir import RunDirectory
from p2pgan.text.reading import read_json

NAME: Final = "split.json"
FORMAT: Final = 1


class _SiteSplit(msgspec.Struct):
    node: str
    """Empty if all nodes share one data set."""
    tests: list[str]
    training: str


class _File(msgspec.Struct):
    format: int
    sites: list[_SiteSplit]


class _Format(msgspec.Struct):
    format: int


def record_split(plan: LoadedPlan, node: str | None, directory: RunDirectory) -> None:
    """Records the test images of the daemon `node`, or with `None` those of a new simulation.

    A daemon may find other images at a later start. It then keeps only the test images that all of
    its starts have held out, and none if it has trained without a record.

    Raises:
        RecordError: if the record cannot be read or written.
    """
    if not (splits := plan.dataset.splits):
        return
    folder = directory.path if node is None else directory.checkpoint(node).parent
    earlier = _sites(folder / NAME)
    has_trained = node is not None and is_file(directory.checkpoint(node))
    if has_trained and not earlier:
        return
    sites = []
    for owner, (tests, training) in zip(_owners(plan), splits, strict=True):
        if has_trained:
            tests = tests.intersection(one for site in earlier for one in site.tests)
        # With this digest, whoever knows all training images but one could find that one.
        sites.append(
            _SiteSplit(owner, sorted(tests), "" if plan.config.privacy.is_on else training)
        )
    _write(folder / NAME, sites)


def _owners(plan: LoadedPlan) -> list[str]:
    """Returns the node of each of the data set's splits, or "" where it has no single one."""
    count = len(plan.dataset.splits)
    if count == 1 or count != len(plan.tests):
        return [""] * count
    return sorted(plan.tests, key=lambda node: plan.tests[node][0])


def stored_splits(directory: RunDirectory) -> list[Split]:
    """Returns the splits of the sites that have trained in a run's folder.

    Raises:
        RecordError: if a record cannot be read.
    """
    paths = sorted(directory.path.glob(f"nodes/*/{NAME}")) or [directory.path / NAME]
    return [Split(frozenset(site.tests), site.training) for path in paths for site in _sites(path)]


def training_digests(directory: RunDirectory, node: str) -> set[str]:
    """Returns the digest of a site's training images, if the run has recorded one."""
    own = _sites(directory.checkpoint(node).parent / NAME)
    shared = (site for site in _sites(directory.path / NAME) if site.node == node)
    return {site.training for site in (*own, *shared)}


def forget_split(directory: RunDirectory, node: str) -> None:
    """Erases the digests of a site's images from a run's folder.

    Raises:
        RecordError: if a record cannot be read or written.
    """
    (directory.checkpoint(node).parent / NAME).unlink(missing_ok=True)
    sites = _sites(directory.path / NAME)
    if any(site.node == node for site in sites):
        _write(directory.path / NAME, [site for site in sites if site.node != node])


def _sites(path: Path) -> list[_SiteSplit]:
    try:
        version = read_json(path, _Format, RecordError)
        if version is None or version.format <= FORMAT:
            return (read_json(path, _File, RecordError) or _File(FORMAT, [])).sites
    except RecordError as error:
        hint = "restore the file from a backup, or delete it to go on with an unknown test split"
        raise error.changed(hint=hint) from None
    message = "a newer version of p2pgan wrote this record of the test images"
    raise RecordError(message=message, at=str(path), hint="upgrade p2pgan")


def _write(path: Path, sites: Sequence[_SiteSplit]) -> None:
    with made_whole(path, RecordError) as part, private(part) as file:
        file.write(msgspec.json.encode(_File(FORMAT, [*sites])))

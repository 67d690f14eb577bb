"""Judges the test split of a run from 0.7.0 or earlier, which did not store it.

Today's reader may hold out other images than that version did. Only a lockstep simulation has left
proof: its saved state has a digest of the training images.
"""

import hashlib
import json
from collections.abc import Iterable
from contextlib import suppress
from zipfile import BadZipFile, ZipFile

import numpy as np
from msgspec.structs import replace

from p2pgan.config.model_kind import model_kind
from p2pgan.config.run import RunConfig, asks_for_limit
from p2pgan.config.toml import read_tables
from p2pgan.data.datasets import Dataset, has_own, is_public
from p2pgan.overlay.graph import Overlay
from p2pgan.pixels import Indices
from p2pgan.record.rundir import RunDirectory
from p2pgan.stored.settings import FORMAT, revision_of


def as_trained(config: RunConfig, directory: RunDirectory) -> RunConfig:
    """Returns a run's settings without `site.min_patients`, if its version did not apply that.

    Its generator has learned the small classes too, so scores and checks for copies need them.
    """
    revision, kind = revision_of(read_tables(directory.run_toml)), model_kind(config.model)
    if revision == FORMAT or is_public(config):
        return config
    was_usual = kind.is_joint or (revision >= 7 and (has_own(config) or kind.is_site_model))
    if not config.privacy.is_on and (was_usual or asks_for_limit(config)):
        return config
    return replace(config, site=replace(config.site, min_patients=1))


def has_proof(directory: RunDirectory) -> bool:
    """Returns whether `trains_on_the_same` can succeed, and so whether to read all images."""
    return directory.state.is_file()


def trains_on_the_same(
    directory: RunDirectory,
    config: RunConfig,
    overlay: Overlay,
    data: Dataset,
    shards: Iterable[Indices],
) -> bool:
    """Returns whether the `shards` of `data` are shown to be the stored run's training images."""
    if resumes_with_any_split(directory, config):  # the digest may be that of a later start
        return False
    digest = hashlib.sha256(repr(overlay.neighbor_indices()).encode())
    for array in (*shards, data.images, data.labels):
        digest.update(np.ascontiguousarray(array).data)
    with suppress(OSError, BadZipFile, KeyError, ValueError), ZipFile(directory.state) as archive:
        return bool(json.loads(archive.read("head"))["data"] == digest.hexdigest())
    return False


def resumes_with_any_split(directory: RunDirectory, config: RunConfig) -> bool:
    """Returns whether a simulation goes on although today's reader splits its images differently.

    That is so for a private mixture of revision 4 or less. Its state holds the statistics that it
    has released, and it never releases others, so the images serve only for scores.
    """
    path, is_mixture = directory.run_toml, model_kind(config.model).traits.is_private
    return is_mixture and path.is_file() and revision_of(read_tables(path)) <= 4


def other_cause(directory: RunDirectory) -> str:
    """Returns a further reason why a run's images may differ from those that it resumes with."""
    if revision_of(read_tables(directory.run_toml)) == FORMAT:
        return ""
    return ", or the earlier version that began the run held out or grouped its images differently"

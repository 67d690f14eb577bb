"""Tells whether a run's images have changed since its training. Only lockstep runs record them."""

from contextlib import suppress
from dataclasses import replace
from typing import Final
from zipfile import BadZipFile, ZipFile

import msgspec

from p2pgan.data.types import Say
from p2pgan.errors import P2PGanError
from p2pgan.library.paths import data_dir
from p2pgan.run.defaults import is_built_in
from p2pgan.run.experiment import Experiment
from p2pgan.run.images import unheard
from p2pgan.run.results.saved import Run
from p2pgan.sim.lockstep import snapshot

CHANGED: Final = "the images have changed since the training, so a copy of a removed one is missed"


def have_changed(run: Run, plan: Experiment) -> bool:
    """Returns whether `plan`, which has the images as they are now, differs from the record."""
    with suppress(OSError, BadZipFile, KeyError, msgspec.DecodeError):
        with ZipFile(run.directory.state) as archive:
            head = msgspec.json.decode(archive.read("head"), type=snapshot.Head)
        return head.data != snapshot.data_digest(plan)
    return False


def warn_if_changed(run: Run, node: str, say: Say) -> None:
    """Warns that a count of copies misses those of images that the run's folders have lost."""
    if is_built_in(run.config) or not run.directory.state.is_file():
        return
    with suppress(P2PGanError):  # the images may no longer suffice for the run
        plan = replace(run, say=unheard).prepared(data_dir(), run.config.score, None)(node)
        if not have_changed(run, plan):
            return
    say(f"warning: {CHANGED}")

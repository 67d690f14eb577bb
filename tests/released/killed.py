"""Converts a site's folder for the next edition in `group.json`, and is killed on the way."""

import itertools
import os
from contextlib import ExitStack, suppress
from pathlib import Path
from unittest import mock

from p2pgan.daemon.start.arrival import EditionAtSite
from p2pgan.overlay import files


class Killed(BaseException):
    """The end of a process, which no handler of errors sees."""


def make_room(site, steps, folder="run"):
    """Converts a site's folder, and returns whether that took fewer than `steps` changes."""
    left = itertools.count(steps, -1)

    def or_killed(function):
        def step(*arguments, **named):
            if next(left) <= 0:  # a killed process does not clean up either
                raise Killed
            return function(*arguments, **named)

        return step

    edition = EditionAtSite(files.read("group.json"), site, Path(folder))
    with suppress(Killed), ExitStack() as patches:
        patches.enter_context(mock.patch.object(os, "fsync"))
        for name in ("link", "replace", "rename", "unlink", "rmdir"):
            patches.enter_context(mock.patch.object(os, name, or_killed(getattr(os, name))))
        edition.make_room()
        return True
    return False

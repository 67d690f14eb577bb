"""Spares pytest's processes and their forks work that no test's result depends on.

Importing this module changes the process for good. Tests that start a new interpreter run the
product without these savings.
"""

import os
from functools import cache

import typer.main
import typer.testing

from p2pgan.gan.scoring import hub
from p2pgan.request import briefing

_sha256 = hub._sha256


@cache
def _sha256_of_version(path, changed_at):
    return _sha256(path)


def hash_weights_once(path):
    """The pretrained weights have 156 MB, and are hashed again only if their file has changed."""
    status = path.stat()
    return _sha256_of_version(path, status.st_ctime_ns) if status.st_size > 2**20 else _sha256(path)


def skip_sync(descriptor):
    """No test cuts the power, so none waits for the disk. A closed file is still an error."""
    os.fstat(descriptor)


hub._sha256 = hash_weights_once
os.fsync = skip_sync
briefing._TRIAL_S = 0.02  # a command times its training for a moment only

# `CliRunner` builds all commands for every call, which takes longer than most of them run.
typer.testing._get_command = cache(typer.main.get_command)

"""Spares pytest's processes and their forks work that no test's result depends on.

Importing this module changes the process for good. Tests that start a new interpreter run the
product without these savings.
"""

import os
from functools import cache

import typer.main
import typer.testing

from p2pgan.gan.scoring import dino, efficientnet, resnet
from p2pgan.request import briefing
from p2pgan.views.report import page

_check_weights = resnet._check
_PINNED = {resnet.WEIGHTS.sha256, dino.WEIGHTS.sha256, efficientnet.WEIGHTS.sha256}


@cache
def _check_version(path, sha256, changed_at):
    _check_weights(path, sha256)


def check_weights_once(path, sha256):
    """The pretrained weights have 156 MB, and are hashed again only if their file has changed."""
    if sha256 in _PINNED and path.is_file():
        return _check_version(path, sha256, path.stat().st_ctime_ns)
    return _check_weights(path, sha256)


def skip_sync(descriptor):
    """No test cuts the power, so none waits for the disk. A closed file is still an error."""
    os.fstat(descriptor)


resnet._check = check_weights_once
os.fsync = skip_sync
page._template = cache(page._template)
briefing._TRIAL_S = 0.02  # a command times its training for a moment only

# `CliRunner` builds all commands for every call, which takes longer than most of them run.
typer.testing._get_command = cache(typer.main.get_command)

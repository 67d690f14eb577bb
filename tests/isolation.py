"""A pytest plugin that keeps a test's result independent of the test files that ran before it.

Every file finds the process as collection has left it, and every test starts from the same seeds.
Tests within one file may share state, as they do through fixtures of the module's scope.
"""

import os
import random
import signal
import sys
from contextlib import ExitStack, contextmanager
from types import SimpleNamespace

import numpy as np
import pytest
import torch

from p2pgan.data import memory
from p2pgan.gan.losses import OWN_LOSSES
from p2pgan.gan.model import OWN_MODELS
from p2pgan.images.reading import tree
from p2pgan.mixing.algorithms import OWN_ALGORITHMS
from p2pgan.mixing.robust import OWN_RULES
from p2pgan.plan.own_code import loading
from tests.ports import RESERVED

TABLES = (
    os.environ,
    loading._sources,
    memory._held,
    tree._KNOWN_MASKS,
    OWN_ALGORITHMS._values,
    OWN_LOSSES._values,
    OWN_MODELS._values,
    OWN_RULES._values,
)
"""The mappings that belong to the whole process."""

CACHES = {
    "p2pgan.cli.terminal": "_console",
    "p2pgan.dashboard.cards.samples": "real_sheet",
    "p2pgan.data.datasets": "_read_csv",
    "p2pgan.images.reading.tiff": "is_installed",
    "p2pgan.images.reading.dicom": "is_installed",
    "p2pgan.gan.hardware": "has_bfloat16",
    "p2pgan.gan.privacy": "_opacus",
    "p2pgan.results.saved": "_made",
    "p2pgan.plan.start": "commit",
    "p2pgan.text.notes": "note",
}
"""The cached functions, by module, that depend on more than their arguments."""

SETTINGS = (
    (os.getcwd, os.chdir),
    (torch.get_num_threads, torch.set_num_threads),
    (torch.get_default_dtype, torch.set_default_dtype),
    (torch.is_grad_enabled, torch.set_grad_enabled),
)
"""How to read and how to write each setting of the process."""

SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)

SECRETS = random.Random()
"""Stands in for the system's generator wherever a secret influences a result. Keys stay random."""
os.register_at_fork(after_in_child=SECRETS.seed)  # forks must not share their noise


def seed_globals():
    SECRETS.seed(0)
    random.seed(0)
    np.random.seed(0)  # noqa: NPY002 - the generator that a user's code draws from
    torch.default_generator.manual_seed(0)


def pytest_collectstart():
    """Seeds what a test file draws when it is imported."""
    seed_globals()


def pytest_runtest_setup():
    """Seeds a test and its fixtures."""
    seed_globals()


@pytest.fixture(autouse=True, scope="session")
def repeatable_secrets():
    """Two private runs in one test get different noise, which repeats with the test."""
    secrets = SimpleNamespace(
        randbits=SECRETS.getrandbits, token_hex=lambda size: SECRETS.randbytes(size).hex()
    )
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("p2pgan.seeds.os", SimpleNamespace(urandom=SECRETS.randbytes))
        for module in ("plan.settling", "daemon.process"):
            patch.setattr(f"p2pgan.{module}.secrets", secrets)
        yield


@pytest.fixture(autouse=True, scope="module")
def process_restored(request, tmp_path_factory):
    """Undoes what a test file has done to the process. pytest itself restores warning filters."""
    folders = tmp_path_factory.getbasetemp(), request.config.rootpath / "examples"
    for module, function in CACHES.items():
        if module in sys.modules:
            getattr(sys.modules[module], function).cache_clear()
    with ExitStack() as stack:
        stack.enter_context(imports_undone(folders))
        stack.callback(RESERVED.close)
        for table in TABLES:
            stack.callback(refill, table, dict(table))
        for read, write in SETTINGS:
            stack.callback(write, read())
        for number in SIGNALS:
            stack.callback(signal.signal, number, signal.getsignal(number))
        yield


def refill(table, entries):
    for key in set(table) - set(entries):
        table.pop(key, None)
    table.update(entries)


@contextmanager
def imports_undone(folders):
    """Restores `sys.path`, and forgets the modules of users and those from below `folders`."""
    path, known = list(sys.path), set(sys.modules)
    yield
    sys.path[:] = path
    prefixes = tuple(f"{folder}{os.sep}" for folder in folders)
    for name in set(sys.modules) - known:
        file = getattr(sys.modules[name], "__dict__", {}).get("__file__") or ""
        if name.startswith("_p2pgan_user_") or file.startswith(prefixes):
            del sys.modules[name]

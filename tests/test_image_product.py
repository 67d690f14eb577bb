"""The core runs without `images/`, and reaches it through one interface."""

import ast
import inspect
import os
import subprocess
import sys
from pathlib import Path

import pytest

from p2pgan import image_product

WATCHER = """
import os, sys

class Watcher:
    def find_spec(name, path=None, target=None):
        with open(os.environ["IMPORTED"], "a") as file:
            print(name, file=file)

sys.meta_path.insert(0, Watcher)
"""
"""A `sitecustomize` that lists what each process imports, also the daemons of `up`."""


def test_type_checkers_see_the_names_that_the_interface_has():
    declared = {
        alias.name: node.module
        for node in ast.walk(ast.parse(inspect.getsource(image_product)))
        if isinstance(node, ast.ImportFrom) and node.module.startswith("p2pgan.")
        for alias in node.names
    }
    homes = image_product._HOMES
    assert declared == {name: f"p2pgan.images.{home}" for name, home in homes.items()}
    assert all(hasattr(image_product, name) for name in homes)
    assert not hasattr(image_product, "read_own")


@pytest.fixture
def imported_by(tmp_path):
    """Runs a command, and returns the modules that its processes have imported."""
    (tmp_path / "sitecustomize.py").write_text(WATCHER)
    listing = tmp_path / "imported"
    path = os.pathsep.join([str(tmp_path), str(Path(image_product.__file__).parents[1])])
    variables = {**os.environ, "PYTHONPATH": path, "IMPORTED": str(listing)}

    def run(*words):
        listing.write_text("")
        command = [sys.executable, "-m", "p2pgan", *words]
        done = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True)
        assert done.returncode == 0, done.stderr
        return set(listing.read_text().split())

    return run


def of_images(modules):
    return sorted(name for name in modules if name.startswith("p2pgan.images"))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "engine"),
    [
        ("up", "p2pgan.daemon.loop"),
        ("simulate --clock lockstep", "p2pgan.sim.lockstep.gossip"),
        ("simulate --clock virtual", "p2pgan.sim.virtual.world"),
    ],
)
def test_a_run_on_the_digits_and_its_report_import_nothing_of_images(imported_by, command, engine):
    run = imported_by(*command.split(), "--nodes=2", "--iterations=4", "--device=cpu", "--out=run")
    report = imported_by("logs", "report", "run")
    assert engine in run
    assert "p2pgan.views.report.page" in report
    assert of_images(run | report) == []

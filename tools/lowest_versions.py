"""Tries the lower bounds of `pyproject.toml`: installs exactly these versions, and runs tests.

    python tools/lowest_versions.py                  # the tests that lean on each library
    python tools/lowest_versions.py -- tests/data    # what follows `--` goes to pytest

The environment is one of its own, and is kept for the next call. Take the oldest Python that the
project admits: old releases have no wheels for later ones.
"""

import argparse
import re
import subprocess
import sys
import tomllib
import venv
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[1]

TEST_TOOLS = ("pytest", "pytest-timeout", "pytest-xdist", "hypothesis", "httpx", "pyyaml")
"""What the tests need of the extra `dev`."""

TESTS = (
    "tests/cli/test_app.py",
    "tests/cli/test_results.py",
    "tests/comparison/cluster",
    "tests/config",
    "tests/daemon/network/test_auth.py",
    "tests/daemon/test_http.py",
    "tests/dashboard/test_server.py",
    "tests/data",
    "tests/gan/test_checkpoint.py",
    "tests/gan/test_exports.py",
    "tests/gan/test_privacy.py",
    "tests/gan/scoring/test_hub.py",
    "tests/gan/scoring/test_resnet.py",
    "tests/golden",
    "tests/views/exports",
    "tests/views/report/test_page.py",
    "tests/views/test_pictures.py",
    "tests/mixing/test_peer_selection.py",
    "tests/mixing/test_secure_keys.py",
    "tests/overlay",
    "tests/protocol/test_frames.py",
)
"""Each library is at work in at least one of these."""


def lowest(requirements: Iterable[str]) -> dict[str, str]:
    """The lowest version that each requirement admits, by the package's name.

    Raises:
        ValueError: for one without a lower bound.
    """
    versions = {}
    for requirement in requirements:
        found = re.fullmatch(r"([\w.-]+)>=([\w.]+)(,.+)?", requirement)
        if found is None:
            raise ValueError(f"expected `NAME>=VERSION`, got `{requirement}` - at pyproject.toml")
        versions[found[1]] = found[2]
    return versions


def pins(project: Mapping[str, Any]) -> list[str]:
    """What is installed: the dependencies, the extras that `dev` names, and the test tools."""
    extras = project["optional-dependencies"]
    itself, *tools = extras["dev"]
    versions = lowest(project["dependencies"])
    for extra in itself.partition("[")[2].rstrip("]").split(","):
        versions |= lowest(extras[extra])
    versions |= {name: version for name, version in lowest(tools).items() if name in TEST_TOOLS}
    return [f"{name}=={version}" for name, version in versions.items()]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--venv", type=Path, default=ROOT / ".venv-lowest", help="where to install")
    parser.add_argument("pytest", nargs="*", help="arguments of pytest, after `--`")
    options = parser.parse_args()
    python = options.venv.absolute() / "bin" / "python"
    if not python.exists():
        venv.create(options.venv, with_pip=True, symlinks=True)
    wanted = pins(tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"])
    print(*wanted, flush=True)
    install = ["pip", "install", "--quiet", "--no-compile", "--editable", ".", *wanted]
    # Old libraries call what their own, newer dependencies have deprecated since.
    test = ["pytest", "-q", "-W", "ignore::DeprecationWarning", *(options.pytest or TESTS)]
    for command in (install, test):
        if status := subprocess.run([python, "-m", *command], cwd=ROOT, check=False).returncode:
            return status
    return 0


if __name__ == "__main__":
    sys.exit(main())

"""Plants small faults in a part of the core with mutmut, and shows those that its tests miss.

    python -m tools.mutants PART [MUTANT ...]

It needs `pip install mutmut`, and works on a copy in `dist/mutants/PART`. A MUTANT is a pattern
such as `*census_of*`, to try only some. Mend a survivor by testing the rule that it breaks.
"""

import argparse
import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Final

import tomli_w

ROOT: Final = Path(__file__).resolve().parents[1]

PARTS: Final = {
    "step": (
        "gan/sites/_joint/step.py gan/sites/_joint/momentum.py gan/sites/_joint/rates.py",
        "gan/sites/joint",
    ),
    "patients": (
        "run/_min_patients.py data/_small_classes.py",
        "run/test_min_patients.py data/test_small_classes.py",
    ),
    "checkpoints": (
        "gan/checkpoint.py protocol/checkpoints.py",
        "gan/test_checkpoint.py protocol/test_checkpoints.py",
    ),
    "pairs": ("protocol/gossip/_*.py", "protocol/gossip sim/virtual/test_pair_rules.py"),
    "handshake": ("protocol/links/*.py", "protocol/links"),
    "mixing": ("mixing/*.py", "mixing"),
    "coordinators": ("protocol/coordinator/*.py", "protocol/coordinator"),
}
"""The modules of each part, below `p2pgan/`, and their tests, below `tests/`."""

_BESIDE: Final = ("tools", "topologies", "docs", "examples")
"""The further folders that tests read."""


def copy_for(part: str) -> Path:
    """Copies the project, with mutmut's settings for a part, and returns the copy's folder."""
    folder, (modules, tests) = ROOT / "dist" / "mutants" / part, PARTS[part]
    for name in ("p2pgan", "tests", *_BESIDE):
        shutil.rmtree(folder / name, ignore_errors=True)
        shutil.copytree(ROOT / name, folder / name, ignore=shutil.ignore_patterns("__pycache__"))
    settings = {
        "source_paths": ["p2pgan"],
        "only_mutate": [f"p2pgan/{one}" for one in modules.split()],
        "also_copy": [*_BESIDE],
        "pytest_add_cli_args": ["--quick"],
        "pytest_add_cli_args_test_selection": [f"tests/{one}" for one in tests.split()],
    }
    project = (ROOT / "pyproject.toml").read_text("utf-8")
    (folder / "pyproject.toml").write_text(
        f"{project}\n{tomli_w.dumps({'tool': {'mutmut': settings}})}", "utf-8"
    )
    return folder


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("part", choices=PARTS)
    parser.add_argument("mutants", nargs="*")
    parser.add_argument("--jobs", default="1")
    given = parser.parse_args()
    folder = copy_for(given.part)
    # Threads do not survive mutmut's forks, and the tests must import the copy.
    variables = os.environ | {"OMP_NUM_THREADS": "1", "PYTHONPATH": ""}
    for words in (["run", "--max-children", given.jobs, *given.mutants], ["results"]):
        command = [sys.executable, "-m", "mutmut", *words]
        if status := subprocess.run(command, cwd=folder, env=variables, check=False).returncode:
            return status
    print(f"`mutmut show MUTANT` in {folder} shows what one of them has changed")
    return 0


if __name__ == "__main__":
    sys.exit(main())

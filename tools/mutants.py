"""Plants small faults in the core with mutmut, and shows those that the quick tests miss.

    python -m tools.mutants --draw 300 --seed 1
    python -m tools.mutants checkpoints

It needs `pip install 'mutmut==3.10.*'`, and works on a copy of each part in `dist/mutants/`.
Mutants that only reword a message are left out. Mend a survivor by testing the rule that it breaks.
"""

import argparse
import contextlib
import json
import multiprocessing
import os
import random
import shutil
import sys
from collections.abc import Collection, Iterator
from pathlib import Path
from typing import Any, Final, NamedTuple

import libcst
import tomli_w
from mutmut.configuration import reset_config
from mutmut.mutation import file_mutation
from mutmut.mutation.diff_apply import get_diff_for_mutant
from mutmut.stats import status_by_exit_code

ROOT: Final = Path(__file__).resolve().parents[1]

_IN_PAIRS: Final = (
    "protocol/gossip sim/virtual/test_pair_rules.py sim/virtual/test_fresh_pairs.py "
    "sim/virtual/test_endings.py sim/virtual/test_guard.py sim/virtual/test_last_words.py"
)

PARTS: Final = {
    "pairs": (
        "protocol/gossip/fresh_pairs.py protocol/gossip/pace.py protocol/gossip/shared_work.py",
        _IN_PAIRS,
    ),
    "last-mean": (
        "protocol/gossip/last_mean.py protocol/gossip/confirmation.py protocol/gossip/ending.py",
        _IN_PAIRS,
    ),
    "guard": (
        "mixing/guard.py protocol/suspicions.py",
        (
            "mixing/test_guard.py mixing/test_norms.py protocol/test_suspicions.py "
            "sim/virtual/test_guard.py sim/test_push_guard.py"
        ),
    ),
    "outcome": (
        "record/outcome.py record/problems.py",
        "record/test_outcome.py record/test_problems.py sim/virtual/test_endings.py",
    ),
    "handshake": (
        "protocol/links/handshake.py",
        "protocol/links protocol/test_identities.py protocol/test_taken_ids.py",
    ),
    "mixing": (
        "mixing/averaging.py mixing/robust.py mixing/pairing.py",
        "mixing",
    ),
    "coordinators": (
        "protocol/coordinator/coordinator.py protocol/coordinator/??_gan.py mixing/coordinator.py",
        (
            "protocol/coordinator mixing/test_fl_gan.py mixing/test_md_gan.py "
            "mixing/test_parameter_server.py sim/test_slow_workers.py"
        ),
    ),
    "patients": (
        "images/min_patients.py images/small_classes.py",
        "images/test_min_patients.py images/test_mask_settings.py images/test_small_classes.py",
    ),
    "checkpoints": (
        "gan/checkpoint.py protocol/checkpoints.py",
        "gan/test_checkpoint.py protocol/test_checkpoints.py",
    ),
    "step": (
        "images/joint/step.py images/joint/momentum.py images/joint/rates.py",
        "images/joint images/test_training.py",
    ),
}
"""The modules of each part, below `p2pgan/`, and their tests, below `tests/`."""

_BESIDE: Final = ("tools", "topologies", "docs", "examples")
"""The further folders that tests read."""


class Mutant(NamedTuple):
    part: str
    file: str
    place: int
    """Its place among all mutations of the file."""


def folder_of(part: str) -> Path:
    return ROOT / "dist" / "mutants" / part


def files_of(part: str) -> list[str]:
    paths = (path for one in PARTS[part][0].split() for path in ROOT.glob(f"p2pgan/{one}"))
    return sorted(path.relative_to(ROOT).as_posix() for path in paths)


def copy_for(part: str) -> None:
    """Copies the project, with mutmut's settings for a part."""
    folder = folder_of(part)
    shutil.rmtree(folder, ignore_errors=True)
    for name in ("p2pgan", "tests", *_BESIDE):
        shutil.copytree(ROOT / name, folder / name, ignore=shutil.ignore_patterns("__pycache__"))
    settings = {
        "source_paths": ["p2pgan"],
        "only_mutate": files_of(part),
        "also_copy": [*_BESIDE],
        "pytest_add_cli_args": ["--quick", "-k", "not cores"],  # threads hang in a fork
        "pytest_add_cli_args_test_selection": [f"tests/{one}" for one in PARTS[part][1].split()],
        "timeout_constant": 20.0,
        "timeout_multiplier": 4.0,
        "track_dependencies": False,
    }
    project = (ROOT / "pyproject.toml").read_text("utf-8")
    (folder / "pyproject.toml").write_text(
        f"{project}\n{tomli_w.dumps({'tool': {'mutmut': settings}})}", "utf-8"
    )


def _is_prose(node: libcst.CSTNode) -> bool:
    return isinstance(node, libcst.BaseString) and " " in libcst.Module([]).code_for_node(node)


def _rewords(mutation: file_mutation.Mutation) -> bool:
    """Returns whether a mutation changes a string with spaces, or takes one out of a call."""
    old, new = mutation.original_node, mutation.mutated_node
    if isinstance(old, libcst.Call) and isinstance(new, libcst.Call):
        before, after = (sum(_is_prose(one.value) for one in call.args) for call in (old, new))
        return after < before
    return _is_prose(old)


def mutants_of(part: str) -> Iterator[Mutant]:
    """Yields the mutants of a part that has been copied."""
    for file in files_of(part):
        with contextlib.chdir(folder_of(part)):
            mutations = file_mutation.create_mutations(file, Path(file).read_text("utf-8"))[1]
        for place, one in enumerate(mutations):
            function = one.contained_by_top_level_function
            if isinstance(function, libcst.FunctionDef) and not _rewords(one):
                yield Mutant(part, file, place)


def run(part: str, mutants: Collection[Mutant], jobs: int) -> None:
    """Tries some mutants of a part. It imports the copy, and so needs a process of its own."""
    create = file_mutation.create_mutations

    def only_these(file: str, *more: Any) -> tuple[Any, ...]:
        module, mutations, *ignored = create(file, *more)
        chosen = [one for place, one in enumerate(mutations) if (part, file, place) in mutants]
        return module, chosen, *ignored

    # mutmut has no setting for a sample, and would write and import many thousands of mutants.
    file_mutation.create_mutations = only_these
    os.chdir(folder_of(part))
    reset_config()
    del sys.modules["tools"]
    with Path("mutmut.log").open("w") as log:
        os.dup2(log.fileno(), sys.stdout.fileno())
    from mutmut.__main__ import cli  # it reads the settings of the current folder

    cli(["run", "--max-children", str(jobs)])


def report(part: str) -> tuple[int, int]:
    """Prints what no test has failed on, and returns how many mutants were caught and tried."""
    caught = tried = 0
    with contextlib.chdir(folder_of(part)):
        for file in files_of(part):
            results = json.loads(Path("mutants", f"{file}.meta").read_text("utf-8"))
            for name, code in results["exit_code_by_key"].items():
                status = status_by_exit_code[code]
                caught, tried = caught + (status == "killed"), tried + 1
                if status != "killed":
                    print(f"# {name}: {status}\n{get_diff_for_mutant(name, path=file)}\n")
    print(f"{part}: the tests catch {caught} of {tried}", flush=True)
    return caught, tried


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("parts", nargs="*", help=f"by default all: {', '.join(PARTS)}")
    parser.add_argument("--draw", type=int, help="try only so many random mutants of these parts")
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--jobs", type=int, default=1)
    given = parser.parse_args()
    parts = given.parts or [*PARTS]
    if unknown := {*parts} - PARTS.keys():
        parser.error(f"there is no part `{min(unknown)}`; choose from {', '.join(PARTS)}")
    os.environ["OMP_NUM_THREADS"] = "1"  # threads do not survive mutmut's forks
    for part in parts:
        copy_for(part)
    mutants = [one for part in parts for one in mutants_of(part)]
    count = min(given.draw or len(mutants), len(mutants))
    drawn = {*random.Random(given.seed).sample(mutants, count)}
    print(f"trying {count} of {len(mutants)} mutants", flush=True)
    counts = []
    for part in sorted({one.part for one in drawn}, key=parts.index):
        process = multiprocessing.Process(target=run, args=(part, drawn, given.jobs))
        process.start()
        process.join()
        if process.exitcode:
            print(f"mutmut has failed; see {folder_of(part) / 'mutmut.log'}", file=sys.stderr)
            return 1
        counts.append(report(part))
    caught, tried = map(sum, zip(*counts, strict=True))
    print(f"in all, the tests catch {caught} of {tried} ({caught / tried:.0%})")
    return 0


if __name__ == "__main__":
    sys.exit(main())

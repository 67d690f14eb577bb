"""A pytest plugin that chooses the cases of `--quick` and `--sample`, and orders the files.

CONTRIBUTING.md explains the rules. The marker that is nearest to a test decides, so a function
overrules its file.
"""

import math
import random
import re
from collections import Counter, defaultdict

import pytest
from hypothesis import settings

MARKERS = ("slow", "sampled", "always")

SAMPLE = 2
"""The cases of a `sampled` test, and the values of a parameter `seed`, that a quick run keeps."""

EXAMPLES = 25
"""The examples that Hypothesis tries in a quick run, instead of 100."""

SHARE = 0.25
"""The share of a `thinned` test's cases that `--sample` keeps."""

NEVER_THINNED = (
    "tests/protocol/",
    "tests/record/test_outcome.py",
    "tests/released/",
    "tests/sim/lockstep/test_endings.py",
    "tests/sim/virtual/test_endings.py",
    "tests/test_outcomes.py",
)
"""Each case of these tests guards a different promise, so `--sample` keeps all."""


def pytest_addoption(parser):
    parser.addoption("--quick", action="store_true", help="leave out slow tests and thin out grids")
    parser.addoption(
        "--sample", metavar="SEED", help="run only a random sample of each `thinned` test's cases"
    )


def pytest_configure(config):
    if config.option.quick and config.option.sample is not None:
        raise pytest.UsageError("the quick tests have a fixed sample, so `--sample` needs `--all`")


def pytest_report_header(config):
    if (seed := config.option.sample) is not None:
        return f"Large grids are sampled. To run the same cases again, pass `--sample {seed}`."
    return None


def pytest_terminal_summary(terminalreporter, config):
    if line := pytest_report_header(config):
        terminalreporter.write_line(line)


def pytest_collection(session):
    if session.config.option.quick:
        settings.register_profile("quick", settings(), max_examples=EXAMPLES)
        settings.load_profile("quick")


def pytest_ignore_collect(collection_path, config):
    """A quick run does not even import a file whose tests are all slow."""
    if not config.option.quick or not collection_path.match("test_*.py"):
        return None
    text = collection_path.read_text("utf-8")
    is_slow = re.search(r"^pytestmark = (\[\n)?.*mark\.slow", text, re.MULTILINE)
    return True if is_slow and not re.search(r"mark\.(always|sampled)", text) else None


def examples(count):
    """Returns a test's own number of examples for Hypothesis, of which a quick run tries fewer."""
    return max(1, count * settings().max_examples // 100)


@pytest.hookimpl(tryfirst=True)  # before `-k`, which must not change the sample
def pytest_collection_modifyitems(config, items):
    kept = set()
    for name, cases in by_function(items).items():
        if config.option.quick:
            cases = quick_cases(name, cases)
        elif config.option.sample is not None:
            cases = drawn_cases(name, cases, config.option.sample)
        kept.update(cases)
    config.hook.pytest_deselected(items=[item for item in items if item not in kept])
    items[:] = long_files_first([item for item in items if item in kept])


def long_files_first(items):
    """Orders the files by their slow cases, so that the workers end together, on short files."""
    slow = Counter(item.path for item in items if marker_of(item) == "slow")
    return sorted(items, key=lambda item: -slow[item.path])


def by_function(items):
    """Returns the cases of each test function."""
    functions = defaultdict(list)
    for item in items:
        functions[item.nodeid.partition("[")[0]].append(item)
    return functions


def marker_of(case):
    return next((mark.name for mark in case.iter_markers() if mark.name in MARKERS), None)


def drawn_cases(name, cases, seed):
    """Returns the cases of a test function that `--sample` keeps. All have the same chance."""
    if name.startswith(NEVER_THINNED) or not cases[0].get_closest_marker("thinned"):
        return cases
    return random.Random(f"{seed} {name}").sample(cases, math.ceil(SHARE * len(cases)))


def quick_cases(name, cases):
    """Returns the quick ones among the cases of a test function. Its `name` seeds the choice."""
    if marker_of(cases[0]) == "slow":
        return []
    if len(cases) == 1:
        return cases
    rows = {case: rows_of(case) for case in with_first_seeds(cases)}
    left = random.Random(name).sample([*rows], len(rows))
    chosen, seen = [], set()
    most = SAMPLE if marker_of(cases[0]) == "sampled" else len(cases)
    while left and len(chosen) < most:
        best = max(left, key=lambda case: len(rows[case] - seen))
        chosen.append(best)
        seen |= rows[best]
        left = [case for case in left if rows[case] - seen]
    return chosen


def with_first_seeds(cases):
    """Returns the cases with the first values of `seed`, if that is a parameter of its own."""
    if ("seed",) not in tables_of(cases[0]):
        return cases
    first = [*dict.fromkeys(case.callspec.params["seed"] for case in cases)][:SAMPLE]
    return [case for case in cases if case.callspec.params["seed"] in first]


def tables_of(case):
    """Returns the parameters' names in each `parametrize` and each parametrized fixture."""
    tables = []
    for mark in case.iter_markers("parametrize"):
        names = mark.args[0]
        tables.append(tuple(names.replace(",", " ").split() if isinstance(names, str) else names))
    listed = {name for table in tables for name in table}
    return tables + [(name,) for name in case.callspec.params if name not in listed]


def rows_of(case):
    """Returns the row that a case takes from each table. Values count by their identity."""
    values = case.callspec.params
    return {(table, *(id(values[name]) for name in table)) for table in tables_of(case)}

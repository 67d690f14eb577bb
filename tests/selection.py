"""A pytest plugin that chooses the cases of `--quick` and `--thin-after`.

CONTRIBUTING.md explains the rules. The marker that is nearest to a test decides, so a function
overrules its file.
"""

import random
import re
import time
from collections import defaultdict

import pytest
from hypothesis import settings

MARKERS = ("slow", "sampled", "always")

SAMPLE = 2
"""The cases of a `sampled` test, and the values of a parameter `seed`, that a quick run keeps."""

EXAMPLES = 25
"""The examples that Hypothesis tries in a quick run, instead of 100."""

NEVER_THINNED = "tests/released/"
"""Each case in this folder guards a different promise, so `--thin-after` skips none."""


def pytest_addoption(parser):
    parser.addoption("--quick", action="store_true", help="leave out slow tests and thin out grids")
    parser.addoption(
        "--thin-after",
        type=float,
        metavar="MINUTES",
        help="from then on, run only a sample of each test's cases, and skip the others",
    )


def pytest_configure(config):
    if config.option.thin_after is not None:
        config.pluginmanager.register(LateThinning(config.option.thin_after))


def pytest_collection(session):
    if session.config.option.quick:
        settings.register_profile("quick", settings(), max_examples=EXAMPLES)
        settings.load_profile("quick")


def pytest_ignore_collect(collection_path, config):
    """A quick run does not even import a file whose tests are all slow."""
    if not config.option.quick or not collection_path.match("test_*.py"):
        return None
    text = collection_path.read_text("utf-8")
    is_slow = re.search(r"^pytestmark = .*mark\.slow", text, re.MULTILINE)
    return True if is_slow and not re.search(r"mark\.(always|sampled)", text) else None


def examples(count):
    """Returns a test's own number of examples for Hypothesis, of which a quick run tries fewer."""
    return max(1, count * settings().max_examples // 100)


def pytest_collection_modifyitems(config, items):
    kept = set()
    for name, cases in by_function(items).items():
        is_thinned = config.option.quick or cases[0].get_closest_marker("thinned")
        kept.update(quick_cases(name, cases) if is_thinned else cases)
    config.hook.pytest_deselected(items=[item for item in items if item not in kept])
    items[:] = [item for item in items if item in kept]


class LateThinning:
    """Shortens a run that takes too long, while every test function still runs."""

    def __init__(self, minutes):
        self._reason = f"only a sample of the cases runs after {minutes:g} minutes (`--thin-after`)"
        self._deadline = time.monotonic() + 60 * minutes
        self._optional = set()

    def pytest_collection_finish(self, session):
        for name, cases in by_function(session.items).items():
            if not name.startswith(NEVER_THINNED):
                self._optional |= {*cases} - {*sample_of(name, cases)}

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self, item):
        if item in self._optional and time.monotonic() >= self._deadline:
            pytest.skip(self._reason)


def by_function(items):
    """Returns the cases of each test function."""
    functions = defaultdict(list)
    for item in items:
        functions[item.nodeid.partition("[")[0]].append(item)
    return functions


def marker_of(case):
    return next((mark.name for mark in case.iter_markers() if mark.name in MARKERS), None)


def quick_cases(name, cases):
    """Returns the quick ones among the cases of a test function."""
    return [] if marker_of(cases[0]) == "slow" else sample_of(name, cases)


def sample_of(name, cases):
    """Returns at least one case of a test function. Its `name` seeds the choice."""
    if len(cases) == 1:
        return cases
    rows = {case: rows_of(case) for case in with_first_seeds(cases)}
    left = random.Random(name).sample([*rows], len(rows))
    chosen, seen = [], set()
    most = SAMPLE if marker_of(cases[0]) in ("slow", "sampled") else len(cases)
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

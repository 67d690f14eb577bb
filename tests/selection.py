"""A pytest plugin that chooses the tests of `--quick`. CONTRIBUTING.md explains the rule.

The marker that is nearest to a test decides, so a function overrules its file.
"""

import random
import re
from collections import defaultdict

from hypothesis import settings

MARKERS = ("slow", "sampled", "always")

SAMPLE = 2
"""The cases of a `sampled` test, and the values of a parameter `seed`, that a quick run keeps."""

EXAMPLES = 25
"""The examples that Hypothesis tries in a quick run, instead of 100."""


def pytest_addoption(parser):
    parser.addoption("--quick", action="store_true", help="leave out slow tests and thin out grids")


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
    functions = defaultdict(list)
    for item in items:
        functions[item.nodeid.partition("[")[0]].append(item)
    kept = set()
    for name, cases in functions.items():
        is_thinned = config.option.quick or cases[0].get_closest_marker("thinned")
        kept.update(quick_cases(name, cases) if is_thinned else cases)
    config.hook.pytest_deselected(items=[item for item in items if item not in kept])
    items[:] = [item for item in items if item in kept]


def quick_cases(name, cases):
    """Returns the quick ones among the cases of a test function. Its `name` seeds the choice."""
    marker = next((mark.name for mark in cases[0].iter_markers() if mark.name in MARKERS), None)
    if marker == "slow":
        return []
    if len(cases) == 1:
        return cases
    rows = {case: rows_of(case) for case in with_first_seeds(cases)}
    left = random.Random(name).sample([*rows], len(rows))
    chosen, seen = [], set()
    while left and (marker != "sampled" or len(chosen) < SAMPLE):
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

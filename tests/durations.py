"""A pytest plugin that measures which tests are slow, and leaves them out on request.

`--measure` writes the slow test functions to `slow.toml`, and `--quick` skips those listed there.
A function that is not listed counts as quick, and so does one that is marked `always`.
The same list divides the test files among the workers of `--dist loadfile`, alike in every run.
"""

import time
import tomllib
from collections import Counter, defaultdict
from dataclasses import dataclass, field

import pytest
import tomli_w
from xdist.scheduler import LoadFileScheduling

LIST = "tests/slow.toml"

QUICK_S = 0.25
"""The most that the cases of a quick test function may take on average."""

USUAL_S = 0.05
"""About what a case of a quick test function takes."""

HEADER = """\
# The test functions that `tools/test` leaves out, with the seconds that all their cases took.
# `tools/test --all --measure` writes this file.

"""


def pytest_addoption(parser):
    parser.addoption("--quick", action="store_true", help=f"leave out the tests in {LIST}")
    parser.addoption("--measure", action="store_true", help=f"update {LIST} from this run")


def pytest_configure(config):
    if config.option.measure:
        if config.option.quick:
            raise pytest.UsageError("`--measure` needs the slow tests too, so add `--all`")
        config.pluginmanager.register(Stopwatch(config))


def pytest_collection_modifyitems(config, items):
    if not config.option.quick:
        return
    listed = read_list(config.rootpath)
    quick, slow = [], []
    for item in items:
        file, name = function_of(item.nodeid)
        if name in listed.get(file, {}) and not item.get_closest_marker("always"):
            slow.append(item)
        else:
            quick.append(item)
    items[:] = quick
    config.hook.pytest_deselected(items=slow)


def pytest_xdist_make_scheduler(config, log):
    return FixedShares(config, log) if config.option.dist == "loadfile" else None


class FixedShares(LoadFileScheduling):
    """Gives each worker one share of the files, whichever worker turns out to be faster."""

    _shares = None

    def _split_scope(self, nodeid):
        if self._shares is None:
            listed = read_list(self.config.rootpath)
            self._shares = shares_of(self.collection, listed, self.numnodes)
        return str(self._shares[function_of(nodeid)[0]])


def shares_of(nodeids, listed, workers):
    """Returns the number of each file's share. Shares take about equally long.

    A share consists of consecutive files, so a new test moves only files at its ends.
    """
    file_s = Counter()
    for (file, name), cases in Counter(map(function_of, nodeids)).items():
        file_s[file] += listed.get(file, {}).get(name, cases * USUAL_S)
    shares, before_s, share_s = {}, 0.0, file_s.total() / workers
    for file, seconds in file_s.items():
        shares[file] = int((before_s + seconds / 2) / share_s)
        before_s += seconds
    return shares


def function_of(nodeid):
    """Returns the file and the name of a test's function."""
    file, _, name = nodeid.partition("[")[0].partition("::")
    return file, name


def read_list(root):
    path = root / LIST
    return tomllib.loads(path.read_text("utf-8")) if path.exists() else {}


@dataclass
class Cost:
    """What all cases of one test function took, apart from the setup of shared fixtures."""

    cases: int = 0
    seconds: float = 0.0
    fixtures: set = field(default_factory=set)


def slow_functions(costs, fixture_s):
    """Returns the seconds of each slow function, with its share of the shared fixtures.

    A fixture's setup is divided among the cases that use it. Whenever some of those turn out to
    be slow, the rest bear all of it, as they would in a quick run.
    """
    quick, slow = dict(costs), {}
    while True:
        users = Counter()
        for cost in quick.values():
            users.update(dict.fromkeys(cost.fixtures, cost.cases))
        found = {}
        for function, cost in quick.items():
            shared_s = sum(fixture_s.get(name, 0) / users[name] for name in cost.fixtures)
            if cost.seconds / cost.cases + shared_s > QUICK_S:
                found[function] = cost.seconds + cost.cases * shared_s
        if not found:
            return slow
        slow |= found
        quick = {function: cost for function, cost in quick.items() if function not in found}


class Stopwatch:
    """Times tests and fixtures. Under xdist, the workers' reports carry the times to the writer."""

    def __init__(self, config):
        self._config = config
        self._costs = defaultdict(Cost)
        self._fixture_s = Counter()
        self._unreported_s = {}

    @pytest.hookimpl(wrapper=True)
    def pytest_fixture_setup(self, fixturedef, request):
        start_s = time.perf_counter()
        try:
            return (yield)
        finally:
            if fixturedef.scope != "function":
                file, _ = function_of(request.node.nodeid)  # empty for the whole session
                self._unreported_s[f"{file}::{fixturedef.argname}"] = time.perf_counter() - start_s

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, item):
        report = yield
        report.fixtures = list(item.fixturenames)
        report.fixture_s, self._unreported_s = self._unreported_s, {}
        return report

    def pytest_runtest_logreport(self, report):
        if report.skipped or not hasattr(report, "fixtures"):  # a crashed worker reports nothing
            return
        file, name = function_of(report.nodeid)
        cost = self._costs[file, name]
        if report.when == "call":
            cost.cases += 1
        cost.seconds += report.duration - sum(report.fixture_s.values())
        for fixture in report.fixtures:
            cost.fixtures |= {f"{file}::{fixture}", f"::{fixture}"}
        self._fixture_s.update(report.fixture_s)

    def pytest_sessionfinish(self):
        """Rewrites the entries of the functions that ran, and drops those that no longer exist."""
        if hasattr(self._config, "workerinput"):
            return
        root = self._config.rootpath
        ran = {function: cost for function, cost in self._costs.items() if cost.cases}
        seconds = slow_functions(ran, self._fixture_s)
        for file, functions in read_list(root).items():
            source = (root / file).read_text("utf-8") if (root / file).exists() else ""
            for name, old_s in functions.items():
                if (file, name) not in ran and f"def {name}(" in source:
                    seconds[file, name] = old_s
        tables = defaultdict(dict)
        for (file, name), total_s in sorted(seconds.items()):
            tables[file][name] = round(total_s, 1)
        (root / LIST).write_text(HEADER + tomli_w.dumps(tables), "utf-8")

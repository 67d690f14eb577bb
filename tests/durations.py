"""A pytest plugin that divides the test files among the workers of `--dist loadfile`.

The shares are alike in every run. `durations.toml` balances them, and `--measure` rewrites it.
It has no say in which tests run.
"""

import tomllib
from collections import Counter

import pytest
import tomli_w
from xdist.scheduler import LoadFileScheduling

LIST = "tests/durations.toml"

USUAL_S = 0.05
"""About what a case takes in a quick run, and in a file that is not listed."""

LISTED_S = 3
"""The least that a listed file takes."""

HEADER = """\
# The seconds that the longest test files take, by which the workers share them.
# `tools/test --all --measure` writes this file.

"""


def pytest_addoption(parser):
    parser.addoption("--measure", action="store_true", help=f"update {LIST} from this run")


def pytest_configure(config):
    if config.option.measure:
        if config.option.quick:
            raise pytest.UsageError("`--measure` needs the slow tests too, so add `--all`")
        if config.option.thin_after is not None:
            raise pytest.UsageError("`--measure` needs every case, so leave out `--thin-after`")
        if not hasattr(config, "workerinput"):
            config.pluginmanager.register(Stopwatch(config.rootpath))


def pytest_xdist_make_scheduler(config, log):
    return FixedShares(config, log) if config.option.dist == "loadfile" else None


class FixedShares(LoadFileScheduling):
    """Gives each worker one share of the files, whichever worker turns out to be faster."""

    _shares = None

    def _split_scope(self, nodeid):
        if self._shares is None:
            listed = {} if self.config.option.quick else read_list(self.config.rootpath)
            self._shares = shares_of(self.collection, listed, self.numnodes)
        return str(self._shares[file_of(nodeid)])


def shares_of(nodeids, listed, workers):
    """Returns the number of each file's share. Shares take about equally long.

    A share consists of consecutive files, so a new test moves only files at its ends.
    """
    cases = Counter(map(file_of, nodeids))
    file_s = {file: listed.get(file, count * USUAL_S) for file, count in cases.items()}
    shares, before_s, share_s = {}, 0.0, sum(file_s.values()) / workers
    for file, seconds in file_s.items():
        shares[file] = int((before_s + seconds / 2) / share_s)
        before_s += seconds
    return shares


def file_of(nodeid):
    return nodeid.partition("::")[0]


def read_list(root):
    return tomllib.loads((root / LIST).read_text("utf-8"))


class Stopwatch:
    """Adds up the time of each test file."""

    def __init__(self, root):
        self._root = root
        self._file_s = Counter()

    def pytest_runtest_logreport(self, report):
        self._file_s[file_of(report.nodeid)] += report.duration

    def pytest_sessionfinish(self):
        """Rewrites the entries of the files that ran, and drops those that no longer exist."""
        listed = {
            file: round(seconds)
            for file, seconds in sorted((read_list(self._root) | self._file_s).items())
            if seconds >= LISTED_S and (self._root / file).exists()
        }
        (self._root / LIST).write_text(HEADER + tomli_w.dumps(listed), "utf-8")

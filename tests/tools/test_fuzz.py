"""Everything that reads bytes, on what once broke it and on new inputs; and what makes those."""

import random
from itertools import islice

import pytest

from tools.fuzz import corpus, driver
from tools.fuzz.driver import drive
from tools.fuzz.mutation import JSON, MSGPACK, Mutator
from tools.fuzz.targets import TARGETS, Target

pytestmark = pytest.mark.slow

RUNS = 150


@pytest.mark.parametrize("name", TARGETS)
def test_nothing_but_our_own_errors_comes_of_any_bytes(name):
    """The long run is `python -m tools.fuzz`."""
    inputs = corpus.kept(name)
    assert inputs, "no samples: `python -m tools.fuzz all --samples` writes them"
    report = drive(TARGETS[name], inputs, seed=0, runs=RUNS)
    assert report.runs == RUNS
    assert not report.findings, "\n".join(f.told for f in report.findings.values())


@pytest.mark.always
@pytest.mark.parametrize("form", [None, JSON, MSGPACK], ids=["text", "json", "msgpack"])
def test_inputs_follow_from_the_seed_and_differ(form):
    value = {"a": [1, 2.5, "x"], "b": {"c": None}}
    samples = [(form or JSON).write(value), (form or JSON).write([value])]

    def first(seed):
        return list(islice(Mutator(samples, form).inputs(random.Random(seed)), 200))

    assert first(1) == first(1)
    assert first(1) != first(2)
    assert len({*first(1)}) > 100


def raises(data):
    if data != b"good":
        raise KeyError(data)


def hangs(data):
    while data != b"good":
        pass


@pytest.mark.parametrize(("run", "told"), [(raises, "KeyError"), (hangs, "TimeoutError")])
def test_a_mistake_is_found_once_and_kept(run, told, tmp_path, monkeypatch):
    monkeypatch.setattr(driver, "SLOW_S", 0.01)
    target = Target(run=run, samples=lambda: [b"good"])  # type: ignore[arg-type]
    report = drive(target, [b"good"], seed=0, runs=20)
    ((place, finding),) = report.findings.items()
    assert told in place
    assert told in finding.told
    path = corpus.keep("any", finding.data, tmp_path)
    corpus.write_samples("any", [b"good"], tmp_path)
    corpus.write_samples("any", [b"better"], tmp_path)
    assert corpus.kept("any", tmp_path) == [finding.data, b"better"]
    assert path.name.startswith(corpus.BROKE)

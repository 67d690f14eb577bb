"""The lines with which every command tells an outcome."""

import random
from pathlib import Path

import pytest
from msgspec.structs import replace

from p2pgan.record.problems import (
    KINDS,
    disagreement_text,
    next_command,
    outcome_lines,
    warnings_of,
    with_names,
    worded,
)
from p2pgan.record.schema import Disagreement, Problem, RunOutcome

OUTCOME = RunOutcome(
    state="finished",
    status=0,
    fingerprint="ab12",
    confirmed=["0"],
    sites=["0", "2"],
    missing=["1"],
    iterations=1200,
    problems=[Problem(code="disagrees", nodes=["1"], text="class `0` of `1` differs")],
)


@pytest.mark.parametrize(
    ("length", "work"),
    [
        ({}, "1,200 iterations"),
        ({"iterations_asked": 1500}, "1,200 of 1,500 iterations"),
        ({"asked_s": 30.0, "trained_s": 20.0}, "1,200 iterations in 20.0 s of 30.0 s"),
        ({"asked_s": 30.0, "trained_s": 31.0}, "1,200 iterations in 30.0 s of 30.0 s"),
    ],
)
def test_they_set_the_training_against_what_was_asked_for(length, work):
    assert outcome_lines(replace(OUTCOME, confirmed=[], **length)) == [
        f"outcome: finished, after {work} at 2 of 3 sites, without `1`",
        "fingerprint: ab12",
    ]


def test_sites_get_their_names_and_classes_keep_theirs():
    named = with_names(OUTCOME, {"0": "north", "1": "south"})
    assert (named.confirmed, named.sites, named.missing) == (["north"], ["north", "2"], ["south"])
    (problem,) = named.problems
    assert (problem.nodes, problem.text) == (["south"], "class `0` of `south` differs")
    assert with_names(OUTCOME, {}) == OUTCOME


@pytest.mark.parametrize(
    ("changes", "model", "start"),
    [
        ({}, "mlp-digits", "sample 'my run' --count"),
        ({}, "nets.py:pair", "sample 'my run' --model"),
        ({}, "", "logs summary 'my run'"),
        ({"state": "incomplete"}, "mlp-digits", "logs summary"),
        ({"fingerprint": None}, "mlp-digits", "logs summary"),
        ({"problems": [Problem(code="nears_images")]}, "joint-32", "audit 'my run'"),
    ],
)
def test_only_a_finished_generator_is_offered_for_sampling(changes, model, start):
    command = next_command(replace(OUTCOME, **changes), Path("my run"), model)
    assert command.startswith(f"p2pgan {start}")


def test_each_problem_is_told_once_with_its_nodes_and_remedy_and_the_worst_first():
    reports = [
        Problem(code="of a newer version", text="first"),
        Problem(code="of a newer version", text="second", remedy="wait"),
        *(Problem(code="counts_little", nodes=["3"], text=text) for text in ("a half", "a third")),
        *(Problem(code="failed", nodes=[node]) for node in ("10", "9", "10")),
    ]
    assert worded(reports)[0].nodes == ["9", "10"]
    failed = f"nodes `9` and `10` stopped with an error; {KINDS['failed'].remedy}"
    assert warnings_of(reports) == [
        failed,
        f"a half; {KINDS['counts_little'].remedy}",
        "first",
        "second; wait",
    ]


@pytest.mark.parametrize("seed", range(8))
def test_problems_read_the_same_whether_or_not_each_daemon_has_worded_its_own(seed):
    rng = random.Random(seed)
    codes = rng.choices(rng.sample(sorted(KINDS), 3), k=8)
    reports = [Problem(code=code, nodes=rng.sample("012a", rng.randint(1, 2))) for code in codes]
    stored = [one for report in reports for one in worded([report])]
    assert worded(stored) == worded(stored + reports) == worded(reports)


def test_no_problem_begins_with_a_number_that_reads_as_a_count():
    problems = [Problem(code="left_early", nodes=[one], text=f"`{one}` was absent") for one in "2b"]
    texts = [problem.text for problem in worded(worded(problems))]
    assert texts == ["node `2` was absent", "`b` was absent"]


@pytest.mark.parametrize("seed", range(8))
def test_a_class_or_a_label_that_is_called_like_its_site_keeps_its_number(seed):
    site, other, *classes = random.Random(seed).choices("01", k=4)
    found = Disagreement(site=site, others=[f"{other}b"], reason="labels", classes=dict([classes]))
    masks = "the masks that are generated for `{}` are unlike its own: `0` is rare, `1` is small"
    problems = [
        Problem(code="disagrees", nodes=[site], text=disagreement_text(found)),
        Problem(code="unlike_masks", nodes=[site], text=masks.format(site)),
    ]
    named = with_names(replace(OUTCOME, problems=problems), {site: "south"})
    expected = [disagreement_text(found, {site: "south"}), masks.format("south")]
    assert [one.text for one in named.problems] == expected


@pytest.mark.parametrize("seed", range(8))
def test_a_disagreement_calls_the_other_sites_by_name_too(seed):
    rng, names = random.Random(seed), dict(zip("01234", "abcde", strict=True))
    site, *others = rng.sample([*names], rng.randint(2, 5))
    classes = dict(zip(rng.sample([*names], seed % 4), rng.sample([*names], seed % 4), strict=True))
    found = Disagreement(site=site, others=others, reason="labels", classes=classes)
    problem = Problem(code="disagrees", nodes=[site], text=disagreement_text(found))
    (named,) = with_names(replace(OUTCOME, problems=[problem]), names).problems
    assert named.text == disagreement_text(found, names)

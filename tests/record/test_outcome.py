"""The outcome of a run follows from its facts, by the rules of the manual's page."""

import re
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pytest
from msgspec.structs import replace

from p2pgan.record.outcome import Facts, assess
from p2pgan.record.problems import KINDS, is_lasting, outcome_lines, status_of
from p2pgan.record.schema import (
    Averaged,
    Confirmed,
    FaultInjected,
    NodeStarted,
    NodeStopped,
    PeerJoined,
    PeerLost,
    PeerOutOfLine,
    PeerRefused,
    Problem,
    RoundFinished,
    VectorReceived,
)

PAGE = Path(__file__).parents[2] / "docs" / "reference" / "outcome.md"
START = NodeStarted()


def stop(reason="finished", *problems, iterations=90):
    return NodeStopped(reason=reason, iterations=iterations, rounds=9, problems=[*problems])


def rounds(first, last, *peers):
    """Rounds in which the node hears from `peers`."""
    for number in range(first, last + 1):
        for peer in peers:
            yield VectorReceived(peer=peer, round=number, nets=["G"], exchange="x", bytes=1)
        yield RoundFinished(round=number, iterations=3 * number)


def confirmed(*holders, is_fetched=None):
    nodes = [*holders]
    return Confirmed(holders=len(nodes), members=3, nodes=nodes, is_fetched=is_fetched)


def out_of_line(peer, *, is_out=True, is_left_out=True):
    return PeerOutOfLine(peer=peer, round=9, is_out=is_out, is_left_out=is_out and is_left_out)


def mean(**shares):
    return Averaged(origin="a", nodes=len(shares), shares=shares)


MET = [START, PeerJoined(peer="b"), PeerJoined(peer="c")]
WHOLE = [*MET, *rounds(1, 30, "b", "c")]
ALONE = [START, *rounds(1, 30), confirmed(), stop()]
FETCH = [*MET, confirmed(*"abc", is_fetched=True), stop()]
LOST = PeerLost(peer="c", reason="silent")

STORIES = {
    "healthy": ([*WHOLE, confirmed(*"abc"), stop()], [], 0, 0),
    "never meets anybody": (ALONE, ["alone", "absent"], 3, 3),
    "one never comes": (
        [START, PeerJoined(peer="b"), *rounds(1, 30, "b"), confirmed(*"ab"), stop()],
        ["absent"],
        0,
        3,
    ),
    "one link never works": (
        [START, PeerJoined(peer="b"), *rounds(1, 30, "b"), confirmed(*"abc"), stop()],
        [],
        0,
        0,
    ),
    "one dies early": (
        [*MET, *rounds(1, 5, "b", "c"), LOST, *rounds(6, 30, "b"), confirmed(*"ab"), stop()],
        ["left_early", "died"],
        0,
        3,
    ),
    "one dies late": ([*WHOLE, LOST, confirmed(*"ab"), stop()], ["died"], 0, 0),
    "leaves one out": (
        [*WHOLE, out_of_line("c"), mean(a=0.5, b=0.5), confirmed(*"abc"), stop()],
        ["left_out"],
        0,
        0,
    ),
    "takes one back": (
        [*WHOLE, out_of_line("c"), out_of_line("c", is_out=False), confirmed(*"abc"), stop()],
        [],
        0,
        0,
    ),
    "cannot leave one out": (
        [*WHOLE, out_of_line("c", is_left_out=False), stop()],
        ["out_of_line"],
        1,
        1,
    ),
    "has merged one that is in line again": (
        [
            *WHOLE,
            out_of_line("c", is_left_out=False),
            out_of_line("c", is_out=False, is_left_out=False),
            stop(),
        ],
        ["out_of_line"],
        1,
        1,
    ),
    "one returns near the end": (
        [*WHOLE, mean(a=0.45, b=0.45, c=0.1), confirmed(*"abc"), stop()],
        ["small_share"],
        0,
        0,
    ),
    "misses the end": ([*WHOLE, confirmed("a"), stop()], ["apart"], 1, 1),
    "diverges": ([*WHOLE, stop("diverged")], ["diverged"], 1, 1),
    "gives up": ([START, stop("alone")], ["failed"], 1, 1),
    "is refused": ([START, stop("refused")], ["refused"], 1, 1),
    "is stopped": ([*WHOLE, stop("terminated")], [], 0, 0),
    "is aborted": ([*WHOLE, stop("aborted")], [], 130, 130),
    "meets the others only after its end": (
        [*ALONE, *MET, confirmed(*"abc"), stop()],
        ["alone", "absent"],
        3,
        3,
    ),
    "fetches the result": (
        [*WHOLE, confirmed(), stop(), *FETCH],
        [],
        0,
        0,
    ),
    "fetches the result after a partition": (
        [*MET, *rounds(1, 5, "b", "c"), LOST, *rounds(6, 30), confirmed(), stop(), *FETCH],
        [],
        0,
        0,
    ),
    "fetches a result without its images": ([*ALONE, *FETCH], ["absent"], 0, 3),
    "is extended after it was alone": ([*ALONE, *WHOLE, confirmed(*"abc"), stop()], None, 0, 0),
}


def outcome_of(story, dataset="digits"):
    facts = Facts({"dataset": dataset, "iterations": 90}, "abc", {"a": "bc"})
    facts.is_daemon = True
    for body in story:
        facts.tell("a", body)
    return assess(facts)


@pytest.mark.parametrize("name", STORIES)
def test_a_daemon_s_records_decide_its_problems_and_its_status(name):
    story, codes, status, own_status = STORIES[name]
    built_in, own = outcome_of(story), outcome_of(story, "own")
    assert (built_in.status, own.status) == (status, own_status)
    if codes is not None:
        assert [problem.code for problem in built_in.problems] == codes
    assert all(problem.text for problem in own.problems)
    assert sorted([*own.sites, *own.missing]) == [*"abc"]


@pytest.mark.parametrize("dataset", ["digits", "own"])
@pytest.mark.parametrize("name", [name for name in STORIES if STORIES[name][0][-1] == stop()])
@pytest.mark.parametrize("reason", ["finished", "terminated"])
def test_a_restart_that_meets_nobody_changes_nothing(name, dataset, reason):
    story = STORIES[name][0]
    before, after = outcome_of(story, dataset), outcome_of([*story, START, stop(reason)], dataset)
    assert after == before


def test_a_restart_that_is_aborted_does_not_count_as_finished():
    story = [*WHOLE, confirmed(*"abc"), stop(), START]
    assert outcome_of([*story, stop("aborted")]) != outcome_of([*story, stop()])


def test_an_extension_that_is_stopped_at_once_is_interrupted():
    story = [*WHOLE, stop(iterations=40), START, stop("terminated", iterations=40)]
    assert outcome_of(story).state == "interrupted"


def test_the_log_of_an_extended_daemon_tells_its_latest_length():
    facts = Facts({"iterations": 40})
    for body in (*WHOLE, outcome_of([*WHOLE, stop()]), stop()):
        facts.tell("a", body)
    assert assess(facts).iterations_asked == 90


def test_a_neighbor_that_was_refused_is_named_with_the_reason():
    refusal = PeerRefused(peer="b", reason="run", by="us", detail="the settings differ: `seed`")
    texts = [problem.text for problem in outcome_of([START, refusal, *ALONE[1:]]).problems]
    assert "`b` never took part, because the settings differ: `seed`" in texts


def test_a_node_that_is_out_of_line_names_itself_and_not_the_others():
    story = [*WHOLE, *map(out_of_line, "bc"), mean(b=0.5, c=0.5), confirmed(*"abc"), stop()]
    (problem,) = outcome_of(story).problems
    assert (problem.code, problem.nodes) == ("left_out", ["a"])


def test_a_failed_last_step_stands_until_a_neighbor_is_met():
    failed = [*WHOLE, stop("finished", Problem(code="apart", nodes=["a"]))]
    assert outcome_of([*failed, START, stop(), START, stop()]).status == 1
    assert outcome_of([*failed, *MET, stop()]).status == 0


def group(ends, **settings):
    """The outcome of nodes that have stopped so; `None` stands for a node that has died."""
    facts = Facts(settings, ends)
    for node, end in ends.items():
        for body in [START, *([end] if end else [])]:
            facts.tell(node, body)
    return assess(facts)


@pytest.mark.parametrize(
    ("ends", "state", "codes", "missing"),
    [
        ({"a": stop(), "b": None}, "finished", ["died"], ["b"]),
        ({"a": stop(), "b": stop("alone")}, "finished", ["died"], ["b"]),
        ({"a": stop(), "b": stop("terminated")}, "finished", ["died"], ["b"]),
        ({"a": stop(), "b": stop("diverged")}, "failed", ["diverged", "died"], ["b"]),
        ({"a": None, "b": None}, "failed", ["unfinished", "died"], ["a", "b"]),
        ({"a": stop("terminated"), "b": stop("terminated")}, "interrupted", [], []),
        ({"coordinator": stop(), "a": stop("coordinator gone")}, "finished", ["died"], ["a"]),
        ({"coordinator": stop("alone"), "a": stop()}, "failed", ["failed"], []),
        ({"coordinator": None, "a": stop("stopped")}, "failed", ["unfinished", "died"], []),
    ],
)
def test_a_group_succeeds_if_those_that_hold_its_generator_finish(ends, state, codes, missing):
    outcome = group(ends)
    assert (outcome.state, outcome.missing) == (state, missing)
    assert [problem.code for problem in outcome.problems] == codes


def test_a_timed_run_fails_without_any_iteration():
    assert group({"a": stop(iterations=0)}, minutes=1).problems[0].code == "untrained"
    assert group({"a": stop(iterations=0), "b": stop(iterations=1)}, minutes=1).status == 0


def test_the_fingerprint_is_that_of_most_nodes_that_have_finished():
    facts = Facts({"iterations": 100}, "abcde")
    for node in "abc":
        facts.tell(node, stop())
    facts.fingerprints = {"a": "11", "b": "22", "c": "22", "d": "11", "e": "11"}
    assert outcome_lines(assess(facts)) == [
        "outcome: finished, after 90 of 100 iterations at 5 sites",
        "fingerprint: 22, held by `b` and `c`",
    ]


@pytest.mark.parametrize("seed", range(20))
def test_a_further_problem_never_turns_a_failure_into_a_success(seed):
    rng = np.random.default_rng(seed)
    problems = [Problem(code=str(code)) for code in rng.choice([*KINDS, "of a newer version"], 6)]
    for is_own in (False, True):
        fails = [status_of(problems[:count], has_own_images=is_own) > 0 for count in range(7)]
        assert fails == sorted(fails)


@pytest.mark.parametrize(
    ("name", "lasts"),
    [("healthy", False), ("gives up", False), ("diverges", True), ("never meets anybody", True)],
)
def test_only_an_error_is_worth_a_restart(name, lasts):
    assert is_lasting(outcome_of(STORIES[name][0])) == lasts


def test_the_manual_lists_the_problems_in_their_order_and_with_their_statuses():
    rows = re.findall(r"^\| `(\w+)` \| (\d)(?:; (\d))? \|", PAGE.read_text(), re.MULTILINE)
    listed = [(code, int(first), int(own or first)) for code, first, own in rows[3:]]
    assert listed == [(code, kind.status, kind.own_status) for code, kind in KINDS.items()]


@pytest.mark.parametrize(("middle", "missing"), [("ac", []), ("a", ["c"])])
def test_a_node_is_not_absent_if_its_networks_have_come_by_another_way(middle, missing):
    facts = Facts({}, "abc", {"a": "bc", "b": middle})
    for node, peers in {"a": "b", "b": middle}.items():
        for body in (
            START,
            *(PeerJoined(peer=one) for one in peers),
            *rounds(1, 30, *peers),
            stop(),
        ):
            facts.tell(node, body)
    assert assess(facts).missing == missing


def facts_of(stories, neighbors=None, **settings):
    """The facts of a log in which every record is written at second 50."""
    facts = Facts(settings, stories.keys() - {"coordinator"}, neighbors)
    for node, story in stories.items():
        for body in story:
            facts.add(SimpleNamespace(node=node, body=body, time_s=50.0))
    return facts


def named_in(outcome):
    return {problem.code: "".join(problem.nodes) for problem in outcome.problems}


@pytest.mark.parametrize(
    ("parts", "named"), [("ab cd", {"split": "abcd"}), ("abc de", {"absent": "de"})]
)
def test_parts_that_never_meet_are_cut_off_unless_one_is_the_larger(parts, named):
    stories, nodes = {}, {*parts} - {" "}
    for part in parts.split():
        for node in part:
            peers = {*part} - {node}
            joins = [PeerJoined(peer=peer) for peer in peers]
            stories[node] = [START, *joins, *rounds(1, 30, *peers), stop()]
    outcome = assess(facts_of(stories, {node: nodes - {node} for node in nodes}, dataset="own"))
    assert (named_in(outcome), outcome.status) == (named, 3)


def test_two_nodes_that_lose_each_other_were_cut_off_and_have_not_left():
    def story(peer):
        lost = PeerLost(peer=peer, reason="silent")
        return [START, PeerJoined(peer=peer), *rounds(1, 5, peer), lost, *rounds(6, 30), stop()]

    stories = {"a": story("b"), "b": story("a")}
    outcome = assess(facts_of(stories, {"a": "b", "b": "a"}, dataset="own"))
    assert (named_in(outcome), outcome.missing, outcome.status) == ({"split": "ab"}, [], 3)


@pytest.mark.parametrize(
    ("duration_s", "state"),
    [(0, "interrupted"), (1, "finished"), (50, "finished"), (51, "interrupted")],
)
def test_a_simulation_may_stop_its_nodes_at_its_planned_end(duration_s, state):
    facts = facts_of({"a": [START, stop("stopped")]}, virtual={"duration_s": duration_s})
    assert assess(facts).state == state


@pytest.mark.parametrize(("fault", "status", "nodes"), [("attack", 0, "a"), ("freeze", 1, "ab")])
def test_a_simulated_attacker_has_no_say(fault, status, nodes):
    odd = [START, FaultInjected(fault=fault), stop("diverged")]
    outcome = assess(facts_of({"a": [START, stop()], "b": odd}))
    assert (outcome.status, [*outcome.sites, *outcome.missing]) == (status, [*nodes])


@pytest.mark.parametrize(("used_s", "state"), [(119.0, "interrupted"), (120.0, "finished")])
def test_a_timed_run_counts_its_seconds(used_s, state):
    last = RoundFinished(round=1, iterations=90, used_s=used_s)
    stories = {"a": [START, last, stop(), START, stop("terminated")]}
    outcome = assess(facts_of(stories, minutes=2, iterations=5))
    assert (outcome.state, outcome.trained_s, outcome.asked_s) == (state, used_s, 120)
    assert outcome.iterations_asked is None
    stories["a"].insert(-1, outcome)
    assert assess(facts_of(stories, minutes=1)) == outcome, "the log outweighs `run.toml`"


@pytest.mark.parametrize("is_interrupted", [False, True])
def test_a_run_without_records_has_done_nothing(is_interrupted):
    facts = Facts({"minutes": 1})
    facts.is_interrupted = is_interrupted
    outcome = assess(facts)
    assert (outcome.iterations, outcome.trained_s, outcome.fingerprint) == (0, 0, None)
    ending = (130, []) if is_interrupted else (1, ["unfinished", "untrained"])
    assert (outcome.status, [*named_in(outcome)]) == ending


@pytest.mark.parametrize(("voted", "holders"), [("11", ["2", "9", "10"]), ("22", ["9"])])
def test_votes_confirm_only_the_generator_that_was_saved(voted, holders):
    votes = replace(confirmed("10", "2", "9"), fingerprint=voted)
    facts = facts_of({"9": [START, votes, stop()]})
    facts.fingerprints["9"] = "11"
    outcome = assess(facts)
    assert outcome.confirmed == outcome.sites == holders
    assert assess(facts_of({"9": [START, votes, outcome, stop()]})) == outcome


@pytest.mark.parametrize(
    ("report", "others", "named"),
    [
        ("died", {}, {"died": "c"}),
        ("absent", {}, {"absent": "c"}),
        ("died", {"c": [START, stop()]}, {}),
        ("left_out", {"c": [START, stop()]}, {"left_out": "c"}),
        ("absent", {"b": [START, *rounds(1, 1, "c"), stop()]}, {}),
        ("left_early", {"c": [START]}, {"died": "c"}),
    ],
)
def test_a_report_on_a_missing_node_holds_unless_a_log_knows_better(report, others, named):
    votes = replace(confirmed(*"ab"), missing={"c": report})
    assert named_in(assess(facts_of({"a": [START, votes, stop()], **others}))) == named


def test_a_node_that_has_finished_is_not_dead_because_its_link_is():
    stories = {"a": [*WHOLE, LOST, stop()], "c": [START, stop()]}
    assert named_in(assess(facts_of(stories, {"a": "bc"}))) == {}


@pytest.mark.parametrize(
    ("settings", "status"),
    [({}, 3), ({"membership": {"views": "partial"}}, 0), ({"dataset": "mnist"}, 0)],
)
def test_a_neighbor_is_needed_if_it_has_own_images_and_was_expected(settings, status):
    story = [START, PeerJoined(peer="b"), *rounds(1, 30, "b"), stop()]
    outcome = assess(facts_of({"a": story}, {"a": "bc"}, **{"dataset": "sites:x"} | settings))
    assert (outcome.status, outcome.sites) == (status, ["a", "b"])


@pytest.mark.parametrize(
    ("ending", "named"),
    [
        ([mean(a=0.5, b=0.33, c=0.17)], {}),
        ([mean(a=0.5, b=0.34, c=0.16)], {"small_share": "c"}),
        ([mean(a=0.5, b=0.5)], {"small_share": "c"}),
        ([mean(a=1.0)], {}),
        ([mean(a=0.5, b=0.5), confirmed(*"abc", is_fetched=True)], {}),
        ([replace(mean(a=0.5, b=0.5), left_out=["b", "c"])], {"left_out": "c"}),
        (
            [out_of_line("b"), replace(confirmed(*"abc"), missing={"a": "left_out"})],
            {"left_out": "a"},
        ),
        ([out_of_line("c", is_left_out=False)], {"out_of_line": "c"}),
        ([replace(confirmed(*"ab"), members=4)], {"apart": "a"}),
    ],
)
def test_the_last_step_names_the_nodes_that_count_too_little_or_too_much(ending, named):
    assert named_in(outcome_of([*WHOLE, *ending, stop()])) == named


@pytest.mark.parametrize("others", [{}, {"coordinator": [START, stop()]}])
def test_a_worker_s_doubt_stands_only_without_the_coordinator_s_log(others):
    worker = [START, stop("finished", Problem(code="unconfirmed", nodes=["a"]))]
    assert bool(assess(facts_of({"a": worker, **others})).problems) == (not others)


@pytest.mark.parametrize("end", [[confirmed(*"abc"), stop()], [stop()], [stop("terminated")], []])
@pytest.mark.parametrize(
    ("back_at", "last", "named", "status"),
    [
        (30, 90, {}, 0),
        (60, 90, {"counts_little": "c"}, 0),
        (None, 90, {"left_early": "c"}, 3),
        (None, 32, {"died": "c"}, 0),
    ],
)
def test_a_resumed_node_awaits_its_neighbors_anew(end, back_at, last, named, status):
    story = [*WHOLE, *end, START, PeerJoined(peer="b"), *rounds(31, back_at or last, "b")]
    if back_at:
        story += [PeerJoined(peer="c"), *rounds(back_at + 1, last, "b", "c")]
    outcome = outcome_of([*story, stop(iterations=3 * last)], "own")
    assert (named_in(outcome), outcome.status) == (named, status)
    assert outcome.sites == [*("abc" if back_at else "ab")]


def test_a_node_that_has_finished_only_the_shorter_run_is_missing():
    short = outcome_of([*WHOLE, stop()])
    first = [START, *rounds(1, 30), short, stop()]
    second = [START, *rounds(31, 40), replace(short, iterations_asked=120), stop(iterations=120)]
    outcome = assess(facts_of({"a": first + second, "b": first + second, "c": first}))
    assert (outcome.sites, outcome.missing) == (["a", "b"], ["c"])


def test_neighbors_that_have_finished_while_a_node_was_down_are_not_missing():
    late = [*MET, *rounds(1, 5, "b", "c"), START, *rounds(6, 30), stop()]
    whole = [START, *rounds(1, 30), stop()]
    assert not assess(facts_of({"a": late, "b": whole, "c": whole}, {"a": "bc"})).missing


@pytest.mark.parametrize(("is_fetched", "left_out"), [(True, "a"), (None, "b")])
def test_a_node_that_fetches_the_mean_of_those_it_has_refused_is_the_odd_one(is_fetched, left_out):
    own = replace(mean(a=1.0), left_out=["b"])
    story = [*WHOLE, out_of_line("b"), own, confirmed(*"abc", is_fetched=is_fetched), stop()]
    assert named_in(outcome_of(story))["left_out"] == left_out

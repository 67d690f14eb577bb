"""The lines with which a run ends, and what `logs summary` adds from `summary.json`."""

import random

import msgspec
import pytest

from p2pgan.record.problems import KINDS, worded
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import Problem
from p2pgan.record.verdict import VERDICTS
from p2pgan.views.terminal.overview import coverage_text, details, ending_lines

ROW = {"mean": 12.0, "std": 0.25, "min": 11.5, "max": 12.5, "samples": 50}
UNSURE = {"margin": 1.5, "of_tests": 1.2, "of_samples": 0.9, "margin_all": None}
PRIVACY = {"epsilon": 2.44, "delta": 1e-5, "noise": 1.0, "clip": 1.0}
OUTCOME = {"state": "finished", "status": 0, "fingerprint": "ab12", "iterations": 300}
OUTCOME |= {"confirmed": [], "sites": ["0", "1"], "missing": [], "problems": []}
RESULT = {
    "nodes": 2,
    "scorer": "digits",
    "scores": {"fid": ROW, "ms": ROW},
    "uncertainty": UNSURE,
    "real": {"fid": 7.0, "samples": 50},
    "verdict": {"trend": "far", "title": "Far from real images", "remedy": "train longer"},
    "outcome": OUTCOME,
    "traffic": {"bytes_total": 2_500_000},
    "speed": {"wall_s": 12.34},
    **dict.fromkeys(("privacy", "together", "final")),
}


@pytest.fixture
def ending(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return lambda **more: ending_lines(RunDirectory(tmp_path / "run"), RESULT | more, "go on")


def test_a_run_ends_with_what_its_user_came_for(ending):
    assert ending() == [
        "score: FID 12.0 ± 1.50 (lower is better; real images score 7.00)",
        "cost: 12.3 s, 2.5 MB sent, 1.2 MB per node",
        "outcome: finished, after 300 iterations at 2 sites; far from real images: train longer",
        "folder: run (fingerprint: ab12)",
        "next: go on",
    ]


@pytest.mark.parametrize("trend", sorted(VERDICTS.keys() - {"unknown"}))
def test_an_ending_has_the_verdict_in_the_words_of_all_views(ending, trend):
    title = VERDICTS[trend][1]
    assert ending(verdict={"trend": trend, "title": title})[2].endswith(title.lower())


@pytest.mark.parametrize("seed", range(20))
def test_any_problems_fit_into_eight_lines_with_the_worst_first_and_the_rest_counted(ending, seed):
    rng = random.Random(seed)
    codes = rng.sample(sorted(KINDS.keys() - {"note"}), rng.randint(1, 6))
    problems = worded(Problem(code=code, nodes=[str(node)]) for node, code in enumerate(codes))
    outcome = OUTCOME | {"problems": msgspec.to_builtins(problems)}
    lines = ending(outcome=outcome, privacy=rng.choice([None, PRIVACY]))
    told = [line for line in lines if line.startswith("warning: ")]
    assert len(lines) <= 8
    assert all(problem.text in line for problem, line in zip(problems, told, strict=False))
    left = len(problems) - len(told)
    assert (f"({left} more in " in told[-1]) == (left > 0)
    assert not any(line.startswith("warning: `") for line in told), "that reads as a count"


@pytest.mark.parametrize(
    ("more", "told"),
    [
        ({"scores": {}}, "score: none, since the run ended before"),
        ({"uncertainty": UNSURE | {"margin": None}}, "score: none: too few test images"),
        ({"scores": {"fid": dict.fromkeys(ROW)}, "uncertainty": None}, "score: FID – "),
        (
            {
                "scores": {"fid": ROW, "fid_all": ROW | {"mean": 9.0}},
                "uncertainty": UNSURE | {"margin": None, "margin_all": 2.0},
            },
            "score: FID 9.00 ± 2.00 (on the test images of all nodes)",
        ),
    ],
)
def test_no_score_is_shown_that_means_nothing(ending, more, told):
    assert ending(**more)[0].startswith(told)


def test_a_private_run_tells_its_guarantee_and_recommends_no_networks_by_their_score(ending):
    best = {"best": {"fid": 1.0, "iterations": 20, "path": "nodes/0/best.safetensors"}}
    private = {"privacy": PRIVACY, "guarantee": {"epsilon": 8.0, "delta": 1e-5, "unit": "file"}}
    assert ending(**private)[2].startswith("privacy: ε 8 at δ 1e-05 for every file (2.44 spent; ")
    assert "best" in dict(details(RESULT | best))
    assert "best" not in dict(details(RESULT | best | private))


def test_the_summary_has_the_rest():
    final = {"step": "agree", "rounds": 23, "agreed": 2, "origin": "1"}
    more = {
        "final": final | {"before": {"scores": {"fid": ROW | {"mean": 30.0}}}},
        "together": {"fid": 9.0},
        "consensus": {"g": 0.5},
        "unheld": [8, 9],
        "virtual": {"faults": {"crash": 7}, "messages_lost": 5},
    }
    assert dict(details(RESULT | more)) == {
        "classes": "no node trains on `8` and `9`",
        "margin": "± 1.20 from the test images and ± 0.900 from the samples, at 95 %",
        "together": "FID 9.00 of all nodes' images mixed",
        "last step": "`agree` took 23 rounds; FID 30.0 before it; 2 nodes hold the networks of "
        "node `1`",
        "network": "5 messages lost",
    }


def test_nodes_that_have_learned_little_from_each_other_are_told_so():
    def is_told(fid, algorithm="gossip"):
        more = {"together": {"fid": fid}, "consensus": {"g": 0.5}, "traffic": {"messages": 9}}
        return "apart" in dict(details(RESULT | more | {"algorithm": algorithm}))

    mean = RESULT["scores"]["fid"]["mean"]
    assert is_told(mean / 2)
    assert not is_told(0.9 * mean)
    assert not is_told(mean / 2, "gossip-swap")


def test_each_share_of_a_site_stands_under_its_heading_unless_a_site_is_too_small():
    north = {"name": "north", "due": 0.1, "share": 0.2, "coverage": 0.3, "real_coverage": 0.4}
    small = north | {"name": "south", "tests": 3}
    assert coverage_text(RESULT | {"sites": [north]}).split()[-4:] == ["10%", "20%", "30%", "40%"]
    _, row, note = coverage_text(RESULT | {"sites": [north, small]}).splitlines()
    assert (row.split(), "`south`" in note) == (["north", "10%", "30%", "40%"], True)


def test_an_ending_tells_a_death_once(ending):
    problems = worded(Problem(code=code, nodes=["1"]) for code in ("died", "left_early"))
    lines = ending(outcome=OUTCOME | {"problems": msgspec.to_builtins(problems)})
    (told,) = [line for line in lines if line.startswith("warning: ")]
    assert "left in the first two thirds" in told

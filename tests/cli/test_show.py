"""What a run shows a person."""

import io
import json
import math
import re
from pathlib import Path
from typing import Any, ClassVar

import pytest
from rich.console import Console

from p2pgan.cli import show
from p2pgan.cli.show import _privacy_lines, print_document
from p2pgan.config.run import RunConfig
from p2pgan.library import progress
from p2pgan.record.rundir import RunDirectory
from p2pgan.run.results.summary import Costs

COSTS = {"train_s": 8.04, "exchange_s": 0.5, "score_s": 2.0, "log_s": 0.1}

ROW = {"mean": 1.0, "std": 0.25, "min": 0.5, "max": 1.5, "samples": 50}


@pytest.fixture
def summary() -> dict[str, Any]:
    return {
        "algorithm": "gossip",
        "dataset": "digits",
        "partition": "iid",
        "overlay": "a [bold] \x1b[1m name",
        "nodes": 50,
        "iterations": 3000,
        "rounds": 150,
        "exchange_every": 20,
        "seed": 7,
        "interrupted": True,
        "scores": {"fid": ROW, "ms": ROW},
        "real": {"fid": 0.1, "ms": 9.9, "samples": 50},
        "scorer": "digits",
        "quality": None,
        "together": None,
        "unheld": [],
        "hostile": [],
        "privacy": None,
        "consensus": {"g": 0.5, "d": None},
        "final": None,
        "traffic": {"messages": 7, "bytes_total": 2_500_000, "bytes_per_node": 1.0},
        "speed": {"wall_s": 12.34, "node_iterations_per_s": 1234.5, **COSTS},
    }


def printed(summary: dict[str, Any], path: Path, capsys: pytest.CaptureFixture[str]) -> str:
    show.print_results(RunDirectory(path), summary, as_json=False, with_pictures=False)
    return capsys.readouterr().out


def test_a_node_that_has_made_fewer_iterations_is_not_hidden(
    summary: dict[str, Any], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    lines = printed(summary | {"least_iterations": 1980}, tmp_path, capsys).splitlines()
    assert lines[1] == (
        "3000 iterations in 150 rounds of 20; the slowest has made 1,980, interrupted"
    )


def test_a_private_run_recommends_no_networks_by_their_score(summary, tmp_path, capsys):
    summary["best"] = {"fid": 1.0, "iterations": 20, "path": "nodes/0/best.safetensors"}
    assert "best.safetensors" in printed(summary, tmp_path, capsys)
    summary["privacy"] = {"noise": 1.0, "clip": 1.0, "epsilon": 8.0, "delta": 1e-5}
    assert "best.safetensors" not in printed(summary, tmp_path, capsys)


def test_all_of_it(
    summary: dict[str, Any], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    lines = printed(summary, tmp_path, capsys).splitlines()
    assert lines[:2] == [
        "gossip on digits (iid), 50 nodes, overlay a [bold] \\x1b[1m name, seed 7",
        "3000 iterations in 150 rounds of 20, interrupted",
    ]
    table = [line.split() for line in lines[4:6]]
    assert table == [
        ["FID", "(lower", "is", "better)", "1.00", "0.25", "0.50", "1.50", "0.10"],
        ["MS", "(higher", "is", "better)", "1.00", "0.25", "0.50", "1.50", "9.90"],
    ]
    assert lines[6] == "scored by `digits`"
    assert lines[8:11] == [
        "7 vectors sent, 2.5 MB in all; consensus distance G 0.50",
        "12.3 s, 1234 node-iterations/s",
        "training 8.0 s, exchanges 0.5 s, scores 2.0 s, log and checkpoints 0.1 s",
    ]
    assert lines[-1] == str(tmp_path / "summary.json")


def test_scores_of_an_untrained_network_are_marked(
    summary: dict[str, Any], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    mark = "scored by `random`, an untrained network"
    assert mark not in printed(summary, tmp_path, capsys)
    summary |= {"scorer": "random", "together": {"fid": 0.9, "ms": 1.0}}
    text = printed(summary, tmp_path, capsys)
    assert mark in text
    assert "MS" not in text, "it sorts images into no classes"


@pytest.mark.parametrize(
    ("changes", "is_told"),
    [
        ({}, True),
        ({"together": {"fid": 0.9, "ms": 9.0}}, False),
        ({"together": {"fid": None, "ms": None}}, False),
        ({"together": None}, False),
        ({"scores": {"fid": ROW, "ms": ROW, "fid_all": ROW}}, True),
        ({"scores": {"fid": ROW, "ms": ROW, "fid_all": ROW | {"mean": 0.4}}}, False),
        ({"consensus": {"g": 0.0, "d": 0.5}}, False),
        ({"algorithm": "gossip-swap"}, False),
        ({"algorithm": "standalone", "traffic": {"messages": 0, "bytes_total": 0}}, False),
    ],
)
def test_who_averages_in_vain_is_told_of_better(
    summary: dict[str, Any],
    changes: dict[str, Any],
    is_told: bool,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
) -> None:
    summary |= {"together": {"fid": 0.4, "ms": 6.0}} | changes
    text = printed(summary, tmp_path, capsys)
    advice = "try `--set algorithm=gossip-swap` or `--set algorithm=gossip-samples`"
    assert (advice in text) == is_told


@pytest.mark.parametrize("model", ["parts-64-gray-x3", "mixture-28-gray-x3", "res-32"])
def test_a_run_on_sites_ends_without_the_terms_of_mixing(summary, model, tmp_path, capsys):
    text = printed(summary | {"dataset": "sites:scans", "model": model}, tmp_path, capsys)
    assert "the run took" in text
    assert not any(term in text for term in ("consensus", "vector", "node-iterations"))


@pytest.mark.parametrize("algorithm", ["gossip", "fl-gan", "md-gan"])
def test_a_sites_traffic_says_if_it_counts_a_coordinators(summary, algorithm, tmp_path, capsys):
    text = printed(summary | {"dataset": "sites:scans", "algorithm": algorithm}, tmp_path, capsys)
    assert "each site sent" in text
    assert ("coordinator" in text) == (algorithm != "gossip")


def test_what_was_not_measured(
    summary: dict[str, Any], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    summary["consensus"] = {"g": None, "d": None}
    summary["scores"] = {}
    for part in COSTS:
        del summary["speed"][part]  # as after `up`
    text = printed(summary, tmp_path, capsys)
    assert "consensus distance not measured" in text
    assert "not scored" in text
    assert "FID" not in text
    assert "training" not in text


def test_the_quality_stands_beside_that_of_real_data(
    summary: dict[str, Any], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    figures = dict.fromkeys(show.QUALITY_TITLES, ROW) | {"fid": dict.fromkeys(ROW)}
    sizes = {"samples": 10000, "nodes": ["0", "4"], "compared": 5000, "nearest_samples": 1000}
    sizes |= {"least_share": 0.0412, "together": {"fid": 3.0, "ms": 9.5}}
    summary["quality"] = {**sizes, **figures, "real": dict.fromkeys(show.QUALITY_TITLES, 0.875)}
    lines = printed(summary, tmp_path, capsys).splitlines()
    start = lines.index(
        "quality of 2 nodes on 10000 samples (precision and recall on 5000, nearest training "
        "images of 1000)"
    )
    table = [line.split() for line in lines[start + 3 : start + 10]]
    assert table[0] == ["FID", "(lower", "is", "better)", "-", "-", "-", "-", "0.875"]
    assert table[2] == ["precision", "1.000", "0.250", "0.500", "1.500", "0.875"]
    assert table[6][:4] == ["nearest", "training", "image", "1.000"]
    assert lines[start + 10 : start + 12] == [
        "every node makes at least 4.1 % of each class",
        "images of all nodes together: FID 3.00, MS 9.50",
    ]


def test_a_diverged_run_is_shown_as_such(
    summary: dict[str, Any], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Its figures are `null` in the document that the processes of a run hand around."""
    summary["scores"] = {"fid": dict.fromkeys(ROW), "ms": dict.fromkeys(ROW, float("nan"))}
    lines = printed(summary, tmp_path, capsys).splitlines()
    assert [line.split()[-5:-1] for line in lines[4:6]] == [["-"] * 4] * 2


def test_places_are_shown_from_here_and_never_wrapped(
    summary: dict[str, Any],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.chdir(tmp_path)
    name = "a" * 90 + "[x]"
    assert printed(summary, tmp_path / name, capsys).splitlines()[-1] == f"{name}/summary.json"


class Standing:
    """A simulation as far as the bar looks at it."""

    class experiment:  # noqa: N801
        config = RunConfig(dataset="sites:three", batch_size=8)
        shards: ClassVar = {"a": range(300), "b": range(300), "c": range(300)}
        rounds = 4
        nodes = ("a", "b", "c")
        round_nodes = 3
        scorer_name = "digits"

    class score:  # noqa: N801
        fid, ms = 20.0, 3.0

    costs = Costs(**COSTS, processor_s=9.0)  # which the parts include already
    busy_s = 0.01
    iterations = 20

    def __init__(self, round_: int, scored: int) -> None:
        self.round = self.scored_round = round_
        self.scores = [self.score] * scored


def bar(monkeypatch: pytest.MonkeyPatch, *, is_terminal: bool, width: int = 80) -> list[str]:
    """All that is written on the way to the second of four rounds, line by line."""
    file = io.StringIO()
    console = Console(file=file, force_terminal=is_terminal, width=width, _environ={})
    monkeypatch.setattr(progress, "_Console", lambda **_: console)
    with show.round_progress() as (on_round, _):
        for round_ in (1, 2):
            standing: Any = Standing(round_, scored=round_ - 1)
            on_round(standing)
    return re.split(r"[\r\n]+", re.sub(r"\x1b\[[0-9;?]*[a-zA-Z]", "", file.getvalue()))


def test_a_terminal_gets_a_bar_and_a_pipe_a_line_per_score(monkeypatch: pytest.MonkeyPatch) -> None:
    assert bar(monkeypatch, is_terminal=False) == [
        "iteration 20/3000: FID 20.0  MS 3.00  11 s left",
        "",
    ]
    assert "preparing" in "".join(bar(monkeypatch, is_terminal=True))


@pytest.mark.parametrize("width", [80, 120])
def test_the_bar_says_how_far_how_fast_how_good_and_how_long(
    monkeypatch: pytest.MonkeyPatch, width: int
) -> None:
    """On a line of 80 columns too; below it, where the time goes."""
    lines = bar(monkeypatch, is_terminal=True, width=width)
    (line,) = {line.strip() for line in lines if line.startswith("round 2/4")}
    assert "━━" in line
    assert line.endswith("FID 20.0  MS 3.00  6,000 node-iterations/s  11 s left")
    assert "training 8.0 s, exchanges 0.5 s, scores 2.0 s, log and checkpoints 0.1 s" in map(
        str.strip, lines
    )


def test_a_narrow_terminal_shortens_the_bars_lines(monkeypatch: pytest.MonkeyPatch) -> None:
    assert all(len(line) <= 40 for line in bar(monkeypatch, is_terminal=True, width=40))


def test_an_interrupt_is_answered(monkeypatch: pytest.MonkeyPatch) -> None:
    file = io.StringIO()
    monkeypatch.setattr(progress, "_Console", lambda **_: Console(file=file, _environ={}))
    with show.round_progress() as (_, on_interrupt):
        on_interrupt()
    assert file.getvalue().splitlines() == [progress.STOPPING, progress.KEPT]


def test_what_the_run_has_cost_the_images(
    summary: dict[str, Any], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert "privacy" not in printed(summary, tmp_path, capsys)
    summary["privacy"] = {"epsilon": 8.1234, "delta": 1e-5, "noise": 1.234, "clip": 1.0}
    wanted = "differential privacy of every image: ε 8.12 at δ 1e-05 (noise 1.23, clip 1)"
    assert wanted in printed(summary, tmp_path, capsys).splitlines()


def test_before_and_after_the_last_step(
    summary: dict[str, Any], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    before = {"scores": {key: {**ROW, "mean": 3.0} for key in ("fid", "ms")}}
    summary["final"] = {
        "step": "agree", "rounds": 23, "agreed": 49, "origin": "7", "before": before
    }  # fmt: skip
    lines = printed(summary, tmp_path, capsys).splitlines()
    assert "before it: FID 3.00, std 0.25, MS 3.00, std 0.25" in lines
    assert "`agree` took 23 rounds; 49 of 50 nodes hold the pair that node 7 has trained" in lines


@pytest.mark.parametrize(
    ("rounds", "told"),
    [
        (24, "`average` took 24 rounds"),
        (0, "`average` took 0 rounds: the nodes were equal already"),
    ],
)
def test_the_last_step_in_a_line(
    rounds: int,
    told: str,
    summary: dict[str, Any],
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
) -> None:
    before = {"scores": {"fid": ROW, "ms": ROW}}
    summary["final"] = {
        "step": "average", "rounds": rounds, "agreed": None, "origin": None, "before": before
    }  # fmt: skip
    assert told in printed(summary, tmp_path, capsys).splitlines()


def test_classes_that_nobody_holds_are_named(
    summary: dict[str, Any], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert "no node has images" not in printed(summary, tmp_path, capsys)
    summary["unheld"] = [8, 9]
    assert "which real data has: 8, 9\n" in printed(summary, tmp_path, capsys)


def test_the_worst_class_is_one_with_test_images(capsys):
    of = {"accuracy": 0.9, "balanced": 0.75, "by_class": (math.nan, 1, 0.5)}
    sizes = {"images": 2000, "training": 90, "tests": 10, "commonest": 0.8}
    found = {"generated": of, "real": of, "classes": ("a", "b", "[c]"), **sizes}
    print_document({"utility": found}, "node 0", as_json=False)
    lines = [" ".join(line.split()) for line in capsys.readouterr().out.splitlines()]
    assert lines[1] == "2,000 generated images 90.0 % 75.0 % 50.0 % (`[c]`)"
    assert lines[-1] == "generated by node 0"


@pytest.mark.parametrize("many", [False, True])
def test_many_copies_are_a_warning(capsys, many):
    names = ("images", "near", "training", "tests", "threshold", "copied", "median", "tests_median")
    print_document({"copies": {**dict.fromkeys(names, 1), "many": many}}, "", as_json=False)
    assert ("warning:" in capsys.readouterr().out) is many


def test_the_summary_prints_the_recorded_guarantee_beside_what_was_spent():
    privacy = {"epsilon": 2.44, "delta": 1e-5, "noise": 1.0, "clip": 1.0}
    record = {"epsilon": 8.0, "delta": 1e-5, "unit": "file"}
    (line,) = _privacy_lines({"privacy": privacy, "guarantee": record})
    assert "every file: ε 8 at δ 1e-05 (2.44 spent; " in line


def spaced(text: str) -> list[str]:
    return [" ".join(line.split()) for line in text.splitlines()]


def test_uneven_iterations_are_listed_for_few_nodes_and_summed_up_for_many(
    summary, tmp_path, capsys
):
    def line(counts):
        made = {str(node): count for node, count in enumerate(counts)}
        return printed(summary | {"node_iterations": made}, tmp_path, capsys).splitlines()[2]

    assert line([5, 5]) == ""
    assert line([1200, 7]) == "iterations by node: `0` 1,200, `1` 7"
    assert line([90, *range(1, 17)]) == "iterations by node: 1 to 90, with a median of 9"


def test_a_timed_run_tells_its_time_instead_of_rounds(summary, tmp_path, capsys):
    summary["minutes"] = 0.5
    assert "in a planned run of 30" in printed(summary, tmp_path, capsys)


def test_a_virtual_run_tells_its_time_and_its_faults(summary, tmp_path, capsys):
    counts = {"events": 2, "trainings": 3, "batched_calls": 4, "messages_lost": 5, "survivors": 6}
    virtual = {"duration_s": 12.0, "faults": {"crash": 7}, **counts}
    text = printed(
        summary | {"virtual": virtual, "minutes": 1, "interrupted": False}, tmp_path, capsys
    )
    assert "in a run of 12" in text
    assert "virtual time 12.0 s, 2 events, 3 trainings in 4 batched calls\n" in text
    assert "outages: 7 crash; 5 messages lost; 6 nodes ended normally\n" in text


def test_each_share_of_a_site_stands_under_its_heading(summary, tmp_path, capsys):
    site = {"name": "north", "due": 0.1, "share": 0.2, "coverage": 0.3, "real_coverage": 0.4}
    summary |= {"sites": [site], "warnings": ["too few"], "hostile": ["3"]}
    lines = spaced(printed(summary, tmp_path, capsys))
    place = lines.index("site of the images of the samples covered covered by real images")
    assert lines[place + 1 : place + 3] == ["north 10% 20% 30% 40%", "warning: too few"]
    assert "scores cover honest nodes only; hostile: `3`" in lines


def test_scores_on_the_images_of_all_nodes_get_a_row_of_their_own(summary, tmp_path, capsys):
    summary["scores"]["fid_all"] = ROW | {"mean": 7.0}
    lines = spaced(printed(summary, tmp_path, capsys))
    assert lines[4].startswith("FID, own test images 1.00 ")
    assert lines[5].startswith("FID, those of all nodes 7.00 ")


def test_personal_scores_go_from_before_to_after(capsys):
    pairs = {"0": (8, 2), "1": (6, 4)}
    nodes = {n: {"own": {"before": {"fid": a}, "after": {"fid": b}}} for n, (a, b) in pairs.items()}
    document = {"scorer": "digits", "nodes": nodes, "iterations": 5}
    show.print_personal(document, as_json=False)
    rows = spaced(capsys.readouterr().out)[1:4]
    assert rows == ["0 8.00 to 2.00", "1 6.00 to 4.00", "mean 7.00 to 3.00"]
    show.print_personal(document, as_json=True)
    assert json.loads(capsys.readouterr().out) == document


def test_each_figure_on_copies_stands_in_its_place(capsys):
    counts = {"images": 90, "near": 7, "training": 80, "tests": 20, "copied": 5, "many": False}
    distances = {"threshold": 0.1, "median": 0.2, "tests_median": 0.3}
    print_document({"copies": counts | distances}, "", as_json=False)
    assert spaced(capsys.readouterr().out)[:5] == [
        "images median distance to the nearest of 80 training images",
        "generated 0.200",
        "held out 0.300",
        "aligned, 7 of 90 generated images are nearer to one than 99 % of 20 held-out ones are",
        "training images with such a neighbor: 5",
    ]


def test_the_classifier_on_real_images_has_its_own_row(capsys):
    generated = {"accuracy": 0.6, "balanced": 0.5, "by_class": (0.4, 0.6)}
    real = {"accuracy": 0.9, "balanced": 0.8, "by_class": (0.9, 0.7)}
    sizes = {"images": 200, "training": 90, "tests": 10, "commonest": 0.55}
    found = {"generated": generated, "real": real, "classes": ("a", "b"), **sizes}
    print_document({"utility": found}, "", as_json=False)
    assert spaced(capsys.readouterr().out)[2:] == [
        "90 real images 90.0 % 80.0 % 70.0 % (`b`)",
        "tested on 10 real images, where guessing the commonest class gets 55.0 %",
    ]

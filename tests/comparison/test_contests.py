"""Which differences of a comparison are real, who may win, and the row of pooled samples."""

import math

import numpy as np
import pytest
from scipy import stats

from p2pgan.comparison.contests import contests, paired, winners
from p2pgan.comparison.directory import Cell, Manifest
from p2pgan.comparison.pools import with_pools
from p2pgan.comparison.ranking import contests_text, ranking_text
from p2pgan.comparison.read import GridResults, RunResults
from p2pgan.comparison.tables import overview, to_markdown

FID, COPIES = "quality.fid.mean", "quality.copies.mean"
POOL = "standalone, samples mixed"


def runs(algorithm, fids, *, nodes=4, vary=None, copies=0.0, scorer="digits", more=None):
    """Returns a run for each seed. An FID of `None` has diverged."""
    return [
        RunResults(
            cell=Cell(
                run=f"{algorithm}-{nodes}-{vary}-{seed}",
                algorithm=algorithm,
                nodes=nodes,
                seed=seed,
                vary=vary or {},
            ),
            state="diverged" if fid is None else "finished",
            figures={FID: fid, COPIES: copies, "quality.copies_limit.mean": 0.05, **(more or {})},
            settings={"dataset": "digits", "scorer": scorer, "model": "m"},
        )
        for seed, fid in enumerate(fids)
    ]


def results(*arms):
    rows = tuple(row for arm in arms for row in arm)
    vary = tuple(dict.fromkeys(key for row in rows for key in row.cell.vary))
    return GridResults(manifest=Manifest(cells=tuple(r.cell for r in rows), vary=vary), rows=rows)


def judged(*arms):
    """Returns the winner of the only contest, and the text about it."""
    comparison = with_pools(results(*arms))
    (contest,) = contests(comparison)
    return contest.to_dict()["winner"], contests_text(comparison, [contest])


@pytest.mark.parametrize("seed", range(4))
def test_a_gap_is_a_paired_t_test_on_logarithms(seed):
    ours, theirs = np.random.default_rng(seed).lognormal(3, 0.2, (2, 6))
    gap = paired(dict(enumerate(ours)), dict(enumerate([*theirs, 99.0])))
    wanted = stats.ttest_rel(np.log(theirs), np.log(ours))
    assert (gap.low, gap.high) == pytest.approx(np.expm1(wanted.confidence_interval()))
    assert (gap.seeds, gap.is_real) == (6, wanted.pvalue < 0.05)


def test_losses_that_are_not_positive_are_compared_by_their_differences():
    gap = paired({0: -3.0, 1: 0.0, 2: 2.0}, {0: -2.0, 1: 1.1, 2: 2.9})
    assert (gap.is_relative, gap.is_real, gap.mean) == (False, True, pytest.approx(1))


def test_pairing_finds_a_difference_that_the_seeds_spread_would_hide():
    winner, text = judged(runs("fl-gan", [11, 22.2, 43.6]), runs("gossip", [10, 20, 40]))
    assert winner == "gossip"
    assert "`gossip` wins" in text
    assert "| worse" in text


@pytest.mark.parametrize(("variants", "seeds"), [(2, 3), (2, 8), (4, 4)])
def test_equal_methods_rarely_get_a_winner(variants, seeds):
    rng, names = np.random.default_rng(0), ["gossip", "fl-gan", "md-gan", "gosgd"][:variants]
    trials = [
        contests(results(*(runs(name, rng.lognormal(3, 0.2, seeds)) for name in names)))[0]
        for _ in range(200)
    ]
    assert sum(one.winner is not None for one in trials) <= 16


def test_the_suggested_seeds_usually_decide():
    rng, first = np.random.default_rng(0), dict.fromkeys(range(100), 1.0)
    gap = paired(first, dict(enumerate(np.exp([0.0, 0.1, 0.2]))))
    assert not gap.is_real
    again = (rng.lognormal(0.1, 0.1, 3 + gap.more_seeds) for _ in range(200))
    assert 0.7 < np.mean([paired(first, dict(enumerate(one))).is_real for one in again]) < 0.95


@pytest.mark.parametrize(
    ("theirs", "words"),
    [
        ([10.0], "one seed cannot tell"),
        ([10, 22, 33], "more seeds"),
        ([10.1, 19.8, 30.02], "equal within 10%"),
        ([15, 14, 29], "try 3 more seeds"),
        ([10, 20, 30], "equal within 10%"),
    ],
)
def test_an_open_contest_says_what_would_decide_it(theirs, words):
    winner, text = judged(runs("gossip", [10, 20, 30][: len(theirs)]), runs("fl-gan", theirs))
    assert winner is None
    assert words in text


def test_a_winner_must_beat_every_rival():
    ways = runs("gossip", [10, 11, 12]), runs("fl-gan", [50, 55, 61]), runs("md-gan", [12, 10, 13])
    winner, text = judged(*ways)
    assert winner is None
    assert "cannot tell `gossip` from `md-gan`." in text


@pytest.mark.parametrize(
    ("rival", "words"),
    [
        (runs("fl-gan", [5, 5, 5], copies=0.3), "cannot win: it copies"),
        (runs("fl-gan", [5, 5, None]), "cannot win: it diverged"),
    ],
)
def test_a_generator_that_copies_or_diverges_never_wins(rival, words):
    winner, text = judged(rival, runs("gossip", [10, 11, 12]), runs("md-gan", [30, 33, 37]))
    assert winner == "gossip"
    assert words in text


def test_nobody_wins_if_all_copy():
    ways = (runs(name, [fid] * 3, copies=0.5) for name, fid in (("gossip", 5), ("fl-gan", 9)))
    assert judged(*ways)[0] is None


def test_pooled_samples_are_a_row_of_every_table_with_their_own_copies():
    pool = {"together.fid": 7.0, "quality.together.fid": 6.0, "quality.together.copies": 0.62}
    ways = runs("standalone", [30, 31], more=pool | {"iterations": 9}), runs("gossip", [14, 14.5])
    comparison = results(*ways)
    assert f"| {POOL} | 6; 62.0% copies  " in overview(comparison)
    assert f"| {POOL} | 4 | 2 | 6 | 62.0% |" in to_markdown(comparison)
    assert "4 runs" in to_markdown(comparison)
    ranking = ranking_text(comparison)
    assert ranking.index("| gossip") < ranking.index("| standalone  ") < ranking.index(POOL)
    winner, text = judged(*ways)
    assert winner == "gossip"
    assert f"copied by `{POOL}`" in text


def test_each_line_of_a_grid_is_a_contest():
    gossip = [
        runs("gossip", [9, 9], nodes=nodes, vary={"exchange_every": every})
        for nodes in (4, 8)
        for every in (5, 20)
    ]
    found = contests(results(*gossip, runs("centralised", [5, 5], nodes=1)))
    lines = [([*one.among.values()], sorted(e.name for e in one.entries)) for one in found]
    methods, periods = ["centralised", "gossip"], ["exchange_every=20", "exchange_every=5"]
    assert lines == [
        *(([nodes, every], methods) for nodes in (4, 8) for every in (5, 20)),
        *((["gossip", nodes], periods) for nodes in (4, 8)),
    ]


def test_numbers_of_nodes_compete_if_nothing_else_varies():
    assert (
        judged(runs("gossip", [9, 10], nodes=4), runs("gossip", [18, 20.1], nodes=8))[0]
        == "nodes=4"
    )


def test_scores_of_different_scorers_never_meet():
    assert not contests(results(runs("gossip", [1, 1]), runs("fl-gan", [9, 9], scorer="random")))


@pytest.mark.parametrize("lacking", range(4))
def test_a_missing_seed_keeps_no_method_out_of_the_contest(lacking):
    ways = [runs(name, [fid] * 4) for name, fid in {"gossip": 9, "fl-gan": 90, "md-gan": 1}.items()]
    for row in (row for way in ways for row in way):
        row.settings["dataset"], row.figures["quality.real.fid"] = "sites:here", 1 + row.cell.seed
    del ways[2][lacking]
    assert judged(*ways)[0] == "md-gan"


def test_a_method_without_a_sound_rival_wins_nothing():
    winner, text = judged(runs("gossip", [500]), runs("fl-gan", [10], copies=0.3))
    assert winner is None
    assert "Only `gossip`" in text


def test_the_winner_of_a_grid_wins_along_every_axis():
    fids = {("gossip", 5): 10, ("gossip", 20): 20, ("fl-gan", 5): 100, ("fl-gan", 20): 200}
    grid = results(*(runs(a, [f, f], vary={"exchange_every": e}) for (a, e), f in fids.items()))
    assert winners(contests(grid)) == {grid.arms[0].key}


def test_too_few_test_images_leave_only_the_costs():
    few = {"uncertainty.margin": None, "iterations": 40}
    comparison = results(runs("gossip", [1, 1], more=few), runs("fl-gan", [9, None], more=few))
    assert not contests(comparison)
    assert "FID" not in ranking_text(comparison)
    assert "FID" not in to_markdown(comparison).split("All figures")[1]
    assert "fl-gan, 1 diverged" in ranking_text(comparison)
    assert "iterations" in ranking_text(comparison)


def test_a_wild_spread_gives_an_endless_interval_and_no_error():
    assert paired({0: 1.0, 1: 1e-300}, {0: 1.0, 1: 1e300}).high == math.inf

"""The ranking of a comparison on a user's images, and the settings in which its runs differ."""

import pytest

from p2pgan.comparison.differences import differences_of, differences_text
from p2pgan.comparison.directory import Cell, Manifest
from p2pgan.comparison.ranking import ranking_text
from p2pgan.comparison.read import GridResults, RunResults


def row(algorithm, fid, *, nodes=3, seed=0, state="finished", minutes=0.0, **more):
    name = f"{algorithm}-n{nodes}-s{seed}"
    cell = Cell(run=name, algorithm=algorithm, nodes=nodes, seed=seed, minutes=minutes)
    figures = {"scores.fid.mean": fid, "iterations": 40, "traffic.bytes_per_node": 2000}
    figures |= {f"{key}.fid": value for key, value in more.items()}
    return RunResults(
        cell=cell, state=state, figures=figures, settings={"model": "m", "scorer": "s"}
    )


def results(*rows):
    return GridResults(manifest=Manifest(cells=tuple(one.cell for one in rows)), rows=rows)


def columns(text):
    """Returns the cells of a Markdown table by the title of their column."""
    lines = [line.strip("|").split("|") for line in text.splitlines() if line.startswith("|")]
    header, _, *body = ([cell.strip() for cell in line] for line in lines)
    return {title: cells for title, *cells in zip(header, *body, strict=True)}


def test_the_lowest_median_comes_first_and_a_diverged_way_last():
    gossip = [row("gossip", fid, seed=seed) for seed, fid in enumerate([10, 60, 70])]
    table = columns(
        ranking_text(results(row("md-gan", None, state="diverged"), *gossip, row("fl-gan", 50)))
    )
    assert table["way"] == ["fl-gan", "gossip", "md-gan"]
    assert table["FID"] == ["50", "60 (10 to 70)", "diverged"]


def test_only_nodes_that_train_alone_are_also_ranked_by_their_mixed_samples():
    ways = row("standalone", 90, together=30), row("gossip", 50, together=20)
    table = columns(ranking_text(results(*ways, row("centralised", 40, nodes=1))))
    assert table["way"] == ["standalone, samples mixed", "centralised", "gossip", "standalone"]
    assert table["FID"] == ["30", "40", "50", "90"]
    assert table["sent per node"] == ["samples", "all images", "2.0 kB", "2.0 kB"]
    assert "nodes" not in table


@pytest.mark.parametrize(("other", "floors"), [(5, ["5"]), (8, ["5", "8"])])
def test_each_way_of_testing_has_its_own_row_of_real_images(other, floors):
    text = ranking_text(results(row("gossip", 50, real=5), row("fl-gan", 60, real=other)))
    assert columns(text)["FID"] == ["50", "60", *floors]
    assert ("see the test images differently" in text) == (len(floors) > 1)


@pytest.mark.parametrize("seeds", [1, 2])
def test_one_seed_is_warned_of(seeds):
    text = ranking_text(results(*(row("gossip", 50, seed=seed) for seed in range(seeds))))
    assert ("may be chance" in text) == (seeds == 1)


def differing(directory, settings, minutes=0.0):
    """Returns the differences between runs with these settings files, by algorithm."""
    rows = [row(algorithm, 50, minutes=minutes) for algorithm in settings]
    for one in rows:
        run, algorithm = directory.run(one.cell), one.cell.algorithm
        run.path.mkdir(parents=True)
        run.run_toml.write_text(f'algorithm = "{algorithm}"\n{settings[algorithm]}')
    return differences_of(results(*rows), directory)


@pytest.mark.parametrize(
    ("minutes", "wanted"), [(0, [{"iterations": 40}, {"iterations": 80}]), (1, [])]
)
def test_the_machine_and_the_length_of_a_timed_run_are_no_difference(comparison, minutes, wanted):
    settings = {"gossip": 'iterations = 40\ndevice = "cpu"', "fl-gan": "iterations = 80"}
    assert [one.settings for one in differing(comparison, settings, minutes)] == wanted


def test_ways_with_equal_settings_share_a_column(comparison):
    settings = {"gossip": "iterations = 40", "fl-gan": "iterations = 80"}
    table = columns(
        differences_text(differing(comparison, settings | {"gossip-ind": "iterations = 40"}))
    )
    assert table == {"setting": ["`iterations`"], "gossip; gossip-ind": ["40"], "fl-gan": ["80"]}

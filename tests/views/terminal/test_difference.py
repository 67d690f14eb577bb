"""Two runs side by side, and where they parted."""

import pytest
from msgspec.structs import replace

from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import RoundFinished, RunStarted, VectorDropped, VectorMixed
from p2pgan.views.terminal.difference import compare, difference_text


@pytest.fixture
def other(tmp_path, lines, write):
    """The run of `conftest.py` once more, with some of its lines changed."""

    def of(change=lambda line: line):
        directory = RunDirectory.create(tmp_path / "other", name="other")
        directory.run_toml.write_text('algorithm = "fl-gan"\n[score]\nsamples = 7\n')
        write(directory.events, [changed for line in lines if (changed := change(line))])
        return directory

    return of


def test_equal_runs(run, other):
    difference = compare(run, other())
    assert difference.settings == {"score.samples": (None, 7)}
    assert all(one == another for one, another in difference.results.values())
    assert (difference.parting, difference.rounds_equal) == (None, 2)
    text = difference_text(difference).splitlines()
    assert text[:2] == ["settings       first  second", "score.samples      -       7"]
    assert text[-1] == "the losses and mixed vectors are equal in 2 rounds"


def parted(run, other):
    parting = compare(run, other).parting
    assert parting is not None
    return parting.node, parting.round, parting.what, parting.others


def test_the_first_to_train_otherwise(run, other):
    """Differences in the last digits do not count."""

    def change(line):
        node, body = line
        if isinstance(body, RoundFinished):
            loss_d = 0.5 * (1 + 1e-7 if node == "a" or body.round == 1 else 1.5)
            return node, RoundFinished(
                round=body.round, iterations=1, loss_d=loss_d, loss_g=body.loss_g
            )
        return line

    directory = other(change)
    assert parted(run, directory) == ("b", 2, "training", ["c"])
    text = difference_text(compare(run, directory)).splitlines()
    assert text[-3:] == [
        "first difference in round 2: the losses of `b` (and 1 other node)",
        "  first   loss D 0.5, G 0.5",
        "  second  loss D 0.75, G 0.5",
    ]


def test_the_first_to_mix_otherwise(run, other):
    directory = other(
        lambda line: None if isinstance(line[1], VectorMixed) and line[1].exchange == "a2" else line
    )
    assert parted(run, directory) == ("b", 2, "mixing", [])
    assert difference_text(compare(run, directory)).splitlines()[-2:] == [
        "  first   mixed `a` of round 2",
        "  second  mixed nothing else",
    ]


def test_a_node_that_got_no_further(run, other):
    directory = other(
        lambda line: (
            None
            if line[0] == "c" and isinstance(line[1], RoundFinished) and line[1].round == 2
            else line
        )
    )
    assert parted(run, directory) == ("c", 2, "end", [])
    assert "only one run has it for `c`" in difference_text(compare(run, directory))


def test_losses_are_told_by_reason(run, other):
    difference = compare(
        run, other(lambda line: None if isinstance(line[1], VectorDropped) else line)
    )
    assert difference.dropped == {"link is down": (1, 0)}
    assert difference.results["dropped"] == (1, 0)


def test_the_scores_of_two_scorers_share_no_row(run, other):
    def change(line):
        node, body = line
        if isinstance(body, RunStarted):
            return node, replace(body, config=body.config | {"score": {"scorer": "dinov2"}})
        return line

    difference = compare(run, other(change))
    assert {name: pair for name, pair in difference.results.items() if "ms" in name} == {
        "ms_by_digits": (2.0, None),
        "ms_by_dinov2": (None, None),  # it has no classes
    }
    assert {"fid_by_digits", "fid_by_dinov2"} < difference.results.keys()
    assert compare(run, run).results["ms"] == (2.0, 2.0)
    assert "ms by digits" in difference_text(difference)
    assert "ms by dinov2" not in difference_text(difference)

"""A training command's exit status tells how its run ended."""

from pathlib import Path

import pytest
import typer

from p2pgan.cli.ending import exit_unless_well


def status(summary, *, is_told=True):
    try:
        exit_unless_well(summary, "train", Path("my run"), is_told=is_told)
    except typer.Exit as ending:
        return ending.exit_code
    return 0


@pytest.mark.parametrize(("unusable", "expected"), [({}, 0), ({"0": "diverged"}, 1)])
def test_a_diverged_generator_fails_the_command(unusable, expected):
    assert status({"interrupted": False, "unusable": unusable}) == expected


@pytest.mark.parametrize("is_told", [True, False])
def test_an_interrupted_run_names_the_command_that_resumes_it(capsys, is_told):
    assert status({"interrupted": True}, is_told=is_told) == 130
    assert ("p2pgan train --resume 'my run'" in "".join(capsys.readouterr())) == is_told

"""Runs `p2pgan sample` and `p2pgan score` in this process."""

from typer.testing import CliRunner

from p2pgan.cli.command_set import command_set
from p2pgan.cli.sample import sample
from p2pgan.cli.score import score

app = command_set("")
app.command()(sample)
app.command()(score)


def invoke(*arguments):
    return CliRunner().invoke(app, [str(argument) for argument in arguments])


def output(*arguments):
    result = invoke(*arguments)
    assert result.exit_code == 0, result.output
    return result.stdout


def complaint(kind, *arguments):
    error = invoke(*arguments).exception
    assert isinstance(error, kind)
    assert "\n" not in str(error)
    return str(error)

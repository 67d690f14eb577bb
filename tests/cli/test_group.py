import pytest
from typer.testing import CliRunner

from p2pgan.cli.app import app


@pytest.mark.parametrize(
    "command",
    ["simulate -i ", "topology show ring -n ", "logs tail x --last=", "compare --vary iterations="],
)
@pytest.mark.parametrize("number", ["4.000", "4,000"])
def test_no_option_takes_thousands_for_decimals(command, number):
    result = CliRunner().invoke(app, (command + number).split())
    assert result.exit_code != 0
    assert number in f"{result.exception}{result.output}"

"""Messages advise options as they are: commands take them, and Python names the arguments."""

import pytest
from typer.testing import CliRunner

import p2pgan
from p2pgan.cli.app import app
from p2pgan.cli.options import RUN_OPTIONS
from p2pgan.errors import OPTION_KEYS, ConfigError, DataError
from tests.docs.parsing import leaf_commands

FLAGS = {
    name: {flag for parameter in command.params for flag in parameter.opts}
    for name, command in leaf_commands().items()
}


@pytest.mark.parametrize(
    "name", ["train", "simulate", "compare", "up", "node start", "config", "data check"]
)
def test_a_command_that_plans_a_run_takes_every_option_that_a_message_may_advise(name):
    assert {*OPTION_KEYS.values()} == RUN_OPTIONS.keys() - {"labels"} | {"site.labels"}
    assert OPTION_KEYS.keys() <= FLAGS[name]


@pytest.mark.parametrize(
    ("line", "hint"),
    [
        ("score --set site.fit=pad", "the command that starts a run"),
        ("overlay new ring --batch-size 2", "`--set batch_size=VALUE`"),
    ],
)
def test_another_command_says_where_such_an_option_belongs(line, hint):
    assert hint in CliRunner().invoke(app, line.split()).stderr


@pytest.mark.parametrize("command", ["train", "data check ."])
@pytest.mark.parametrize("option", ["--final", "--batch-size", "--exchange-epochs"])
def test_a_bad_value_is_refused_alike_if_the_help_hides_its_option(command, option):
    hidden, listed = (
        CliRunner().invoke(app, [*name.split(), option, "many"]).exception
        for name in (command, "simulate")
    )
    assert isinstance(hidden, ConfigError)
    assert str(hidden) == str(listed)


def test_python_users_read_the_arguments_for_the_options_in_an_error():
    with pytest.raises(DataError) as failure:
        p2pgan.simulate(nodes=200, progress=False)
    assert failure.value.__notes__ == [
        "In Python, `--nodes` is `nodes=...`, and `--batch-size` is `batch_size=...`."
    ]
    error = ConfigError(message="use `--set site.fit=pad`, not `--out` or x-i", at="--from")
    assert error.settings == {"--set site.fit": "site.fit", "--from": "start_from"}


@pytest.mark.parametrize(
    ("line", "meant"),
    [
        ("study join --wait", "overlay new"),
        ("topology list", "overlay"),
        ("help", "--help"),
        ("resume run", "train --resume"),
    ],
)
def test_another_word_for_a_command_gets_a_hint(line, meant):
    result = CliRunner().invoke(app, line.split())
    assert result.exit_code == 2
    assert f"`p2pgan {meant}`" in result.stderr

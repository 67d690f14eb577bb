"""A hint names a run option only in a form that the running command accepts."""

import re
import sys

import pytest
from typer.testing import CliRunner

from p2pgan.cli.advice import for_command
from p2pgan.cli.app import app, main
from p2pgan.cli.options import RUN_OPTIONS
from p2pgan.config.run import RunConfig
from p2pgan.errors import ConfigError
from p2pgan.files import write_atomic
from tests.docs.parsing import leaf_commands

FLAGS = {
    name: {flag for parameter in command.params for flag in parameter.opts}
    for name, command in leaf_commands().items()
}


@pytest.mark.parametrize("name", [name for name in FLAGS if "--set" in FLAGS[name]])
def test_a_hint_names_only_options_of_the_command(name):
    for key in RUN_OPTIONS.keys() - {"labels", "start_from"}:
        assert key in RunConfig.__struct_fields__
        flag = f"--{key.replace('_', '-')}"
        hint = for_command(leaf_commands()[name], f"lower `{flag}`, or use `{flag} 3`")
        assert set(re.findall("--[a-z-]+", hint)) <= FLAGS[name]
        setting = f"`--set {key}=3`"
        assert (f"`{flag} 3`" if flag in FLAGS[name] else setting) in hint


@pytest.mark.parametrize("name", FLAGS)
def test_a_failed_write_advises_another_path_only_where_the_command_takes_one(name, tmp_path):
    (tmp_path / "file").touch()
    with pytest.raises(ConfigError) as failure:
        write_atomic(tmp_path / "file" / "below", b"", ConfigError)
    hint = for_command(leaf_commands()[name], failure.value.hint)
    assert "permissions" in hint
    assert ("--out" in hint) == ("--out" in FLAGS[name])


@pytest.mark.parametrize(
    ("line", "meant"), [("study join --wait", "overlay new"), ("topology list", "overlay")]
)
def test_another_word_for_a_command_gets_a_hint(line, meant):
    result = CliRunner().invoke(app, line.split())
    assert result.exit_code == 2
    assert f"`p2pgan {meant}`" in result.stderr


@pytest.mark.slow
def test_train_prints_the_rewritten_hint(monkeypatch, capsys):
    def refuse(*arguments):
        raise ConfigError(message="too large", at="batch_size", hint="use `--batch-size 2`")

    monkeypatch.setattr("p2pgan.api.training.train_sites", refuse)
    monkeypatch.setattr(sys, "argv", ["p2pgan", "train"])
    monkeypatch.setattr(sys, "excepthook", sys.excepthook)  # Typer replaces it
    with pytest.raises(SystemExit):
        main()
    assert "use `--set batch_size=2`" in capsys.readouterr().err

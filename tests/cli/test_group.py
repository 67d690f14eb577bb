import pytest
from typer.main import get_command
from typer.testing import CliRunner

from p2pgan.cli.app import app


@pytest.mark.parametrize(
    "command",
    ["simulate -i ", "overlay show ring -n ", "logs tail x --last=", "compare --vary iterations="],
)
@pytest.mark.parametrize("number", ["4.000", "4,000"])
def test_no_option_takes_thousands_for_decimals(command, number):
    result = CliRunner().invoke(app, (command + number).split())
    assert result.exit_code != 0
    assert number in f"{result.exception}{result.output}"


@pytest.mark.parametrize(
    ("line", "expected", "hint"),
    [
        ("simulate --nodes three", "a whole number", ""),
        ("simulate --exchange-epochs x", "a number", ""),
        ("up --restart-max 1.5", "a whole number", ""),
        ("compare --seeds 0", "a whole number from 1 to 1000", ""),
        ("overlay show ring --nodes 0", "a whole number of at least 1", ""),
        ("simulate --clock virtul", "one of `lockstep`, `virtual`", "did you mean `virtual`?"),
    ],
)
def test_a_bad_value_is_told_like_any_other_error(line, expected, hint):
    *_, option, value = words = line.split()
    error = CliRunner().invoke(app, words).exception
    assert (error.expected, error.got, error.at, error.hint) == (
        expected,
        f"`{value}`",
        option,
        hint,
    )


@pytest.mark.parametrize("line", ["logs fetch", "logs track x", "export x", "export", "logs node"])
def test_a_missing_value_is_wrong_usage(line, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "runs/a").mkdir(parents=True)
    (tmp_path / "runs/a/run.toml").touch()
    assert CliRunner().invoke(app, line.split()).exit_code == 2


@pytest.mark.parametrize("command", ["simulate", "train", "up", "node start"])
@pytest.mark.parametrize(
    ("option", "meant"), [("--lr=0.1", "train.learning_rate"), ("--epochs 3", "--iterations")]
)
def test_options_of_other_tools_get_the_right_hint(command, option, meant):
    result = CliRunner().invoke(app, f"{command} {option}".split())
    assert result.exit_code == 2
    assert meant in result.stderr
    assert "--exchange-epochs" not in result.stderr


@pytest.mark.parametrize("line", ["simulate --resume", "train --resume -i 5", "up --resume --json"])
def test_a_bare_resume_looks_for_the_latest_run(line, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert CliRunner().invoke(app, line.split()).exception.at == "runs/"


@pytest.mark.parametrize(
    ("line", "at", "hint"),
    [
        ("sample mine --out a.png", "mine", "runs/mine"),
        ("sample runs/mine --out a.jpg", "--out", "image formats"),
        ("data partition --dataset folder:./fotos", "./fotos", "either"),
        ("simulate --dataset folder:./fotos", "./fotos", "either"),
        ("node start --data ./missing", "--id", "--id"),
    ],
)
def test_a_common_mistake_gets_its_place_and_a_hint(line, at, hint, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "runs/mine").mkdir(parents=True)
    error = CliRunner().invoke(app, line.split()).exception
    assert error.at == at
    assert hint in error.hint


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("train --resume", "train --resume latest"),
        ("train --resume -i 2000", "train --resume latest -i 2000"),
        ("up -i 5 --resume --json", "up -i 5 --resume latest --json"),
        ("train --resume --out mine -i 5", "train --resume mine -i 5"),
        ("train --out mine --resume", "train --resume mine"),
        ("train --resume mine --out other", "train --resume mine --out other"),
    ],
)
def test_only_a_bare_resume_is_given_a_run_and_other_options_stay(typed, meant):
    group = get_command(app)
    name, _, words = group.resolve_command(group.context_class(group), typed.split())
    assert [name, *words] == meant.split()

"""`p2pgan config`."""

import io
import json
import re
import tomllib

import pytest
from typer.testing import CliRunner

from p2pgan.cli.app import app, main
from p2pgan.cli.options import built_in
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import flat, keys, to_tables


def config(*words):
    return CliRunner().invoke(app, ["config", *words])


def test_every_key_has_a_line():
    assert [line.split()[0] for line in config().stdout.splitlines()[1:]] == keys()


@pytest.mark.parametrize(
    ("word", "found"),
    [
        ("nodes", ["nodes"]),
        ("batch-size", ["batch_size"]),
        ("samples", ["samples.images", "samples.nodes"]),
        ("fedprox", ["train.proximal"]),
    ],
)
def test_a_key_a_table_or_a_word_selects(word, found):
    assert [setting["key"] for setting in json.loads(config(word, "--json").stdout)] == found


def test_a_key_is_explained_with_its_values():
    assert config("algorithm").stdout.startswith('algorithm = "gossip"  (standalone, ')


def test_an_unknown_key_names_the_nearest():
    assert config("train.lsos").exception.hint == "did you mean `train.loss`?"


def test_the_file_sets_nothing_and_shows_what_a_new_run_gets():
    text = config("--toml").stdout
    assert flat(tomllib.loads(text)) == {}
    uncommented = tomllib.loads(re.sub(r"(?m)^# (\w+ = )", r"\1", text))
    plain = flat(json.loads(json.dumps(to_tables(RunConfig()))))
    assert flat(uncommented) == plain | built_in()["new run"]
    assert flat(uncommented)["train.loss"] != plain["train.loss"]


@pytest.mark.slow
@pytest.mark.parametrize(("word", "written"), [("--toml", "ε".encode()), ("privacy", rb"\u03b5")])
def test_greek_letters_pass_a_narrow_encoding(monkeypatch, word, written):
    out = io.TextIOWrapper(io.BytesIO(), "cp1252")
    monkeypatch.setattr("sys.stdout", out)
    monkeypatch.setattr("sys.argv", ["p2pgan", "config", word])
    with pytest.raises(SystemExit, match="0"):
        main()
    assert written in out.buffer.getvalue()


@pytest.mark.parametrize("command", ["train", "up", "node"])
def test_a_clock_is_refused_for_a_command_that_takes_none(command):
    assert config("--for", command, "--clock", "virtual").exception.at == "--clock"


@pytest.mark.parametrize("key", ["algorithm", "model", "dataset", "partition", "overlay"])
def test_an_unknown_name_is_placed_where_it_was_given(key, tmp_path):
    def place(*words, **variables):
        words = ["simulate", "--out", str(tmp_path / "run"), *words]
        return CliRunner().invoke(app, words, env=variables).exception.at

    (file := tmp_path / "my.toml").write_text(f'{key} = "nonsense"')
    assert place("--config", str(file)) == f"{file}: {key}"
    assert place(**{f"P2PGAN_{key.upper()}": "nonsense"}) == f"environment: {key}"
    assert place("--config", str(file), f"--{key}", "nonsense") == f"--{key}"

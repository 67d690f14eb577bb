"""Completion, asked for as the shells do."""

import re

import pytest

from p2pgan.cli.app import main


@pytest.fixture
def complete(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    for name in ("demo", "$(date)"):
        (tmp_path / "runs" / name).mkdir(parents=True)
        (tmp_path / "runs" / name / "run.toml").touch()

    def ask(line, shell="bash"):
        words = re.findall(r"[=:]|[^=: ]+|(?<= )$", f"p2pgan {line}")
        monkeypatch.setenv("_P2PGAN_COMPLETE", f"complete_{shell}")
        monkeypatch.setenv("_TYPER_COMPLETE_ARGS", f"p2pgan {line}")
        monkeypatch.setenv("COMP_WORDS", "\n".join(words))
        monkeypatch.setenv("COMP_CWORD", str(len(words) - 1))
        with pytest.raises(SystemExit):
            main()
        out, err = capsys.readouterr()
        assert err == ""
        return " ".join(out.split())

    return ask


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "offered"),
    [
        ("over", "overlay"),
        ("simulate quick", "quickstart"),
        ("simulate --algorithm gossip-s", "gossip-sites gossip-swap gossip-samples"),
        ("simulate --model=mlp-d", "mlp-digits"),
        ("simulate --device c", "cpu cuda"),
        ("simulate --set train.be", "train.beta1 train.beta2"),
        ("simulate --set train.ini", "train.init=he train.init=glorot"),
        ("simulate --set train.loss=h", "hinge"),
        ("up --set seed=1 --set fl.secure=", "true false"),
        ("simulate --partition dirichlet:1 --set seed=1 quick", "quickstart"),
        ("compare --algorithms gossip,fl", "gossip,fl-gan"),
        ("compare --vary train.loss=hinge,ls", "hinge,lsgan"),
        ("overlay show wat", "watts-strogatz"),
        ("config privacy.e", "privacy.epsilon"),
        ("logs summary ", "runs/demo latest"),
        ("logs node r", "runs/demo"),
        ("logs tail --kind vector_dr", "vector_dropped"),
        ("node status --run r", "runs/demo"),
    ],
)
def test_bash(complete, line, offered):
    assert complete(line) == offered


def test_other_shells_replace_the_whole_assignment(complete):
    assert '"train.loss=hinge"' in complete("simulate --set train.loss=h", "zsh")


@pytest.mark.slow
def test_a_path_is_left_to_bash_behind_a_colon(complete, tmp_path):
    (tmp_path / "runs/demo").rename(tmp_path / "runs/12:30")
    assert complete("logs summary runs/1") == "runs/12:30"
    assert complete("logs summary runs/12:3") == ""

"""The command `p2pgan` as a shell sees it: help, exit status, streams, and a quick start."""

import json
import os
import re
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest
import typer
from typer.testing import CliRunner

from p2pgan import __version__
from p2pgan.cli.app import app, main
from p2pgan.mixing.algorithms import ALGORITHMS
from tools.make_reference import commands

SLOW = {"torch", "networkx", "matplotlib", "sklearn", "scipy", "numpy", "zmq", "rich", "pydantic"}

TINY = ["--nodes", "2", "--iterations", "20", "--set", "score.samples=50", "--no-pictures"]


COMMANDS = {tuple(name.split()[1:]): one for name, one in commands(typer.main.get_command(app))}


def p2pgan(*arguments, cwd=None):
    environment = {k: v for k, v in os.environ.items() if not k.startswith("P2PGAN_")}
    return subprocess.run(
        [sys.executable, "-m", "p2pgan", *arguments],
        capture_output=True,
        text=True,
        check=False,
        cwd=cwd,
        env=environment,
        timeout=120,
    )


def test_help_lists_daily_commands_first():
    result = CliRunner().invoke(app, ["--help"])
    assert result.exit_code == 0
    assert re.findall(r"(?m)^(\w[\w ]+):$", result.stdout)[1:3] == ["Train", "Results"]
    assert " ".join(re.findall(r"(?m)^  ([a-z]+)  ", result.stdout)) == (
        "train simulate compare up runs dashboard sample score audit verdicts export personalise "
        "withdraw logs recipes config data overlay doctor keys node"
    )
    assert Path(result.stdout.partition("The manual: ")[2].strip(), "reference").is_dir()


def test_a_commands_own_options_come_first_and_the_shared_ones_in_sections():
    text = CliRunner().invoke(app, ["node", "start", "--help"]).stdout
    assert re.findall(r"(?m)^  (--[a-z]+)", text)[:3] == ["--overlay", "--data", "--id"]
    sections = re.findall(r"(?m)^(\w[\w ]+):$", text)
    assert sections[0] == "Options"
    assert {"Network", "Images", "Training"} < {*sections}
    assert "feedback" not in text


def test_personalize_is_another_name_of_personalise():
    old, new = (CliRunner().invoke(app, [name, "-h"]) for name in ("personalise", "personalize"))
    assert new.exit_code == 0
    assert new.output.splitlines()[1:] == old.output.splitlines()[1:]


@pytest.fixture
def in_this_process(tmp_path, monkeypatch, capsys):
    """As `p2pgan`, without a new interpreter."""
    monkeypatch.chdir(tmp_path)

    def run(*arguments):
        monkeypatch.setattr(sys, "argv", ["p2pgan", *arguments])
        with pytest.raises(SystemExit) as ended:
            main()
        return subprocess.CompletedProcess(arguments, ended.value.code, *capsys.readouterr())

    return run


@pytest.mark.always
@pytest.mark.parametrize("value", ["--nodes=three", "--nodes=0", "--device=tpu", "--set=seed=x"])
def test_every_bad_value_is_one_line_and_status_1(in_this_process, value):
    done = in_this_process("simulate", value)
    assert (done.returncode, done.stdout) == (1, "")
    assert re.fullmatch("p2pgan: expected .*, got .* - at --.*\n", done.stderr)


def test_version():
    result = CliRunner().invoke(app, ["--version"])
    assert (result.exit_code, result.stdout) == (0, f"p2pgan {__version__}\n")


@pytest.mark.parametrize("words", COMMANDS, ids=" ".join)
def test_every_command_explains_itself_with_an_example(words):
    result = CliRunner().invoke(app, [*words, "-h"])
    assert result.exit_code == 0, result.output
    assert f"Example: p2pgan {' '.join(words)}" in " ".join(result.stdout.split())
    assert "\x1b" not in result.stdout
    assert "docs/" not in result.stdout


@pytest.mark.parametrize("words", COMMANDS, ids=" ".join)
def test_every_option_explains_itself(words):
    for parameter in COMMANDS[words].params:
        assert getattr(parameter, "help", None), parameter.name


@pytest.mark.slow
@pytest.mark.parametrize(
    ("lines", "unwanted"),
    [
        (("--help", "simulate -h", "runs", "recipes", "config", "overlay list"), SLOW),
        (("--help", "keys new", "keys new north --host localhost --out more"), {"torch"}),
        (("--help", "data partition"), {"torch"}),
    ],
)
def test_quick_commands_import_nothing_slow(tmp_path, lines, unwanted):
    code = (
        "import sys\n"
        "from p2pgan.cli.app import app\n"
        f"for line in {lines}:\n"
        "    app(line.split(), prog_name='p2pgan', standalone_mode=False)\n"
        "print(*sys.modules, file=sys.stderr)"
    )
    done = subprocess.run(
        [sys.executable, "-c", code], capture_output=True, text=True, check=True, cwd=tmp_path
    )
    assert "Usage: p2pgan" in done.stdout
    assert set(done.stderr.split()) & unwanted == set()


@pytest.mark.slow
def test_a_run_ends_with_status_0_and_json_is_one_document(tmp_path):
    done = p2pgan("simulate", *TINY, "--json", "--out", "run", cwd=tmp_path)
    assert done.returncode == 0
    where, *progress = done.stderr.splitlines()
    assert where.startswith("computing on ")
    assert [line.partition(":")[0] for line in progress] == ["iteration 20/20"]
    document = json.loads(done.stdout)
    assert document == json.loads((tmp_path / "run/summary.json").read_text())


def test_a_failure_is_one_line_and_status_1(tmp_path, in_this_process):
    done = in_this_process("simulate", "--algorithm", "gosip", "--out", "run")
    assert (done.returncode, done.stdout) == (1, "")
    assert done.stderr.startswith("p2pgan: expected an algorithm (")
    assert done.stderr.endswith("(hint: did you mean `gossip`?)\n")
    assert done.stderr.count("\n") == 1
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(
    "arguments", [("simulate", "--nodess", "3"), ("overlay", "show"), ("simulat",)]
)
def test_wrong_usage_is_status_2(tmp_path, in_this_process, arguments):
    done = in_this_process(*arguments)
    assert (done.returncode, done.stdout) == (2, "")
    assert "Usage: p2pgan" in done.stderr
    assert list(tmp_path.iterdir()) == []


@pytest.mark.slow
def test_an_interrupt_saves_and_is_status_130(tmp_path):
    """A real SIGINT, sent once the log shows that training goes on."""
    endless = ["--iterations", "10000000", "--exchange-every", "5"]
    process = subprocess.Popen(
        [sys.executable, "-m", "p2pgan", "simulate", *TINY, *endless, "--out", "run", "--json"],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        cwd=tmp_path,
        preexec_fn=lambda: signal.signal(signal.SIGINT, signal.default_int_handler),
    )
    events = tmp_path / "run/events.jsonl"
    try:
        while not (events.is_file() and b'"round_finished"' in events.read_bytes()):
            with suppress(subprocess.TimeoutExpired):
                process.wait(0.05)
                break
        process.send_signal(signal.SIGINT)
        stdout, stderr = process.communicate(timeout=60)
    finally:
        process.kill()
    assert process.returncode == 130, stderr
    assert "Stopping after this round; Ctrl-C again stops at once." in stderr.splitlines()
    assert "can be resumed" in stderr
    summary = json.loads(stdout)
    assert summary["interrupted"] is True
    assert summary["iterations"] == 5 * summary["rounds"] > 0
    for file in (
        "summary.json",
        "nodes/0/checkpoint.safetensors",
        "nodes/1/checkpoint.safetensors",
    ):
        assert (tmp_path / "run" / file).is_file()
    assert b'"reason":"interrupted"' in events.read_bytes()


@pytest.mark.slow
@pytest.mark.skipif(not Path("/dev/full").exists(), reason="needs /dev/full")
def test_no_room_for_the_output_is_one_line():
    with open("/dev/full", "w") as full:
        result = subprocess.run(
            [sys.executable, "-m", "p2pgan", "overlay", "new", "ring"],
            stdout=full,
            stderr=subprocess.PIPE,
            text=True,
            check=False,
            timeout=60,
        )
    assert result.returncode == 1
    assert result.stderr.startswith("p2pgan: cannot write the output")
    assert len(result.stderr.splitlines()) == 1


@pytest.mark.parametrize(
    ("command", "lacks"), [("simulate", 0), ("compare", 0), ("up", 1), ("node start", 1)]
)
def test_help_explains_each_algorithm_of_a_command_in_one_line(command, lacks):
    text = CliRunner().invoke(app, [*command.split(), "--help"]).stdout
    names = [line.split()[0] for line in text.partition("Algorithms:\n")[2].splitlines()]
    assert {*names} <= {*ALGORITHMS}
    assert len(names) == len(ALGORITHMS) - lacks

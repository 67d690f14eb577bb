"""The page about taking a generator home, run as it stands."""

import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest
from typer.testing import CliRunner

from p2pgan.cli.app import app
from p2pgan.config.run import RunConfig
from p2pgan.config.training import ScoreConfig
from p2pgan.sim.run import simulate

PAGE = Path(__file__).parents[2] / "docs/guides/taking-home.md"
STEP = re.compile(r"```console\n\$ p2pgan (.+)\n```\n(?:\n```python\n((?:.*\n)+?)```)?")


def test_commands_print_the_lines_of_the_page_and_those_work(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    config = RunConfig(nodes=2, iterations=20, device="cpu", score=ScoreConfig(samples=50))
    simulate(config, Path("nowhere"), Path("runs/demo"), lambda simulation: None)
    steps = STEP.findall(PAGE.read_text("utf-8"))
    assert len(steps) == 6
    for command, lines in steps:
        result = CliRunner().invoke(app, [*shlex.split(command), "--force"])
        assert result.exit_code == 0, result.output
        assert not lines or result.stdout == lines.replace("\n\n", "\n")
    programs = [f"{lines}assert images.shape == (16, 1, 8, 8)\n" for _, lines in steps if lines]
    blocked = "import sys; sys.modules['p2pgan'] = None\n"
    subprocess.run([sys.executable, "-c", blocked + "".join(programs)], check=True)
    assert len(list(Path("samples").iterdir())) == 10_000

"""Colors where a terminal shows them, and nowhere else."""

import io
import sys

import pytest

from p2pgan.cli import terminal as lines

TEXT = "FID 3 `[bold]` :tada: " + 30 * "long "


def shown(monkeypatch, text):
    """What a terminal gets of a text."""
    terminal = io.StringIO()
    with monkeypatch.context() as patch:
        patch.setattr(terminal, "isatty", lambda: True)
        patch.setattr(sys, "stdout", terminal)  # pytest has its own before each test
        lines._console.cache_clear()
        lines.print_text(text)
    lines._console.cache_clear()
    return terminal.getvalue()


@pytest.fixture(autouse=True)
def environment(monkeypatch):
    for name in ("NO_COLOR", "FORCE_COLOR", "COLORTERM"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("TERM", "xterm")


def test_warnings_stand_out_on_a_terminal(monkeypatch):
    """Names are neither taken for markup nor wrapped."""
    first, second = shown(monkeypatch, f"warning: {TEXT}\n{TEXT}").splitlines()
    assert first == f"\x1b[1;33mwarning: {TEXT}\x1b[0m"
    assert second == TEXT


def test_no_color_is_respected(monkeypatch):
    monkeypatch.setenv("NO_COLOR", "1")
    told = shown(monkeypatch, f"warning: {TEXT}")
    assert TEXT in told
    assert "33" not in told


def test_a_file_gets_plain_text(capsys):
    lines._console.cache_clear()
    lines.print_lines([(TEXT, "warning"), (TEXT, "detail")])
    assert capsys.readouterr().out == f"{TEXT}\n{TEXT}\n"

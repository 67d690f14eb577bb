"""The generated reference pages say what the code says."""

import re
from pathlib import Path

import pytest
import typer

from p2pgan.cli.app import app
from p2pgan.config.toml import keys
from tools import make_reference as tool

ROOT = Path(__file__).parents[2]
REFERENCE = ROOT / "docs" / "reference"


@pytest.mark.sampled
@pytest.mark.parametrize("name", tool.PAGES)
def test_the_page_is_up_to_date(name):
    """If not: `python tools/make_reference.py`."""
    assert (REFERENCE / name).read_text(encoding="utf-8") == tool.PAGES[name]()


@pytest.mark.always
def test_the_names_for_help_and_completion_are_up_to_date():
    """If not: `python tools/make_reference.py`."""
    assert tool.BUILT_IN.read_text(encoding="utf-8") == tool.built_in_json()


def test_every_key_has_a_line_with_its_default_or_type_and_meaning():
    rows = re.findall(
        r"(?m)^- \*\*`([\w.]+)(=.*?)?`\*\*( \(.*?\))?: (.*)", tool.configuration_page()
    )
    assert [row[0] for row in rows] == keys()
    assert all((default or kind) and len(meaning) > 10 for _, default, kind, meaning in rows)


def test_every_command_has_a_section_with_all_its_options():
    page = tool.commands_page()
    sections = dict(section.split("\n", 1) for section in page.split("\n## "))
    for name, command in tool.commands(typer.main.get_command(app)):
        text = sections[f"`{name}`"].replace("the run options", sections["Run options"])
        options = {option for p in tool._shown(command) for option in p.opts if option[0] == "-"}
        assert options <= set(re.findall(r"[\w-]+", text)), name
    assert "\x1b" not in page


def test_every_limit_is_explained():
    rows = re.findall(r"(?m)^\| `(\w+)` \| [\d.,]+ \| (.*) \|$", tool.limits_page())
    assert len(rows) > 50
    assert [name for name, meaning in rows if not meaning] == []


def test_check_names_what_is_stale(tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(tool, "FOLDER", tmp_path)
    monkeypatch.setattr(tool, "BUILT_IN", tmp_path / "built_in.json")
    monkeypatch.setattr(tool, "built_in_json", lambda: "{}")
    monkeypatch.setattr(tool, "PAGES", {"configuration.md": tool.configuration_page})
    assert tool.main(["--check"]) == 1
    assert "configuration.md" in capsys.readouterr().err
    assert tool.main([]) == 0
    assert tool.main(["--check"]) == 0
    (tmp_path / "configuration.md").write_text("old")
    assert tool.main(["--check"]) == 1

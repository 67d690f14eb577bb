"""The examples and the notebook run."""

import ast
import json
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("path", sorted(ROOT.glob("examples/*.py")), ids=lambda path: path.name)
def test_an_example_runs_as_a_script(path, tmp_path):
    done = subprocess.run([sys.executable, path], cwd=tmp_path, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    assert done.stdout
    assert "Traceback" not in done.stderr


def test_the_notebook_runs_and_shows_two_figures():
    names, shown = {}, []
    for cell in json.loads((ROOT / "docs/tour.ipynb").read_text("utf-8"))["cells"]:
        for statement in ast.parse("".join(cell["source"])).body if "outputs" in cell else ():
            run = eval if isinstance(statement, ast.Expr) else exec
            shown.append(run(ast.unparse(statement), names))
        names["ITERATIONS"] = 40
    figures = [value._repr_png_() for value in shown if hasattr(value, "_repr_png_")]
    assert [figure[:4] for figure in figures] == [b"\x89PNG"] * 2
    assert "standalone" in names["found"]._repr_markdown_()

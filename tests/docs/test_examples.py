"""The examples and the notebook run."""

import ast
import json
import runpy

import pytest

import p2pgan
from tests.docs.pages import ROOT
from tests.docs.terminal import BRIEF

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("empty_folder", "brief_library")]

EXAMPLES = [path for path in sorted(ROOT.glob("examples/*.py")) if path.stem != "real_network"]
"""`tests/examples/` runs that one."""


@pytest.mark.parametrize("path", EXAMPLES, ids=lambda path: path.name)
def test_an_example_runs_as_a_script(path, capfd, monkeypatch):
    node = p2pgan.Node
    brief = {"iterations": 60, "batch_size": 2, "score": BRIEF["score"] | {"scorer": "random"}}
    monkeypatch.setitem(vars(p2pgan), "Node", lambda id, **given: node(id, **given | brief))
    runpy.run_path(str(path), run_name="__main__")
    printed = capfd.readouterr()
    assert {"masks_to_images": "error", "table_gan": "surgery"}.get(path.stem, "FID") in printed.out
    assert "Traceback" not in printed.err
    assert ("own-exponential-" in printed.out) == (path.stem == "own_algorithm")


def test_the_notebook_runs_and_shows_two_figures():
    names, shown = {}, []
    for cell in json.loads((ROOT / "docs/tour.ipynb").read_text("utf-8"))["cells"]:
        if cell["cell_type"] != "code":
            continue
        for statement in ast.parse("".join(cell["source"])).body:
            run = eval if isinstance(statement, ast.Expr) else exec
            shown.append(run(ast.unparse(statement), names))
    figures = [value._repr_png_() for value in shown if hasattr(value, "_repr_png_")]
    assert [figure[:4] for figure in figures] == [b"\x89PNG"] * 2
    assert "standalone" in names["found"]._repr_markdown_()

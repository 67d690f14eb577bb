"""`import p2pgan`: light, complete, and true to its docstrings."""

import doctest
import importlib
import re
import subprocess
import sys
from pathlib import Path

import pytest

import p2pgan

PACKAGE = Path(p2pgan.__file__).parent
WITH_EXAMPLES = [
    ".".join(path.relative_to(PACKAGE.parent).with_suffix("").parts).removesuffix(".__init__")
    for path in sorted(PACKAGE.rglob("*.py"))
    if ">>> " in path.read_text("utf-8")
]


def test_it_imports_the_standard_library_alone():
    program = "import sys; old = {*sys.modules}; import p2pgan; print(*{*sys.modules} - old)"
    names = subprocess.check_output([sys.executable, "-c", program], text=True).split()
    assert {name.partition(".")[0] for name in names} - sys.stdlib_module_names == {"p2pgan"}


def test_programs_and_type_checkers_see_the_same_names():
    typed = re.findall(r"import (\w+) as \1", Path(p2pgan.__file__).read_text("utf-8"))
    assert {*typed} == {*dir(p2pgan)} - {"__version__"} == {*p2pgan.__all__, "open"}
    assert [getattr(p2pgan, name).__name__ for name in typed] == typed
    assert "open" not in p2pgan.__all__


@pytest.mark.slow
@pytest.mark.parametrize("name", WITH_EXAMPLES)
def test_the_examples_of_docstrings_hold(name, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    failed, tried = doctest.testmod(importlib.import_module(name), verbose=False)
    assert (failed, tried > 0) == (0, True)

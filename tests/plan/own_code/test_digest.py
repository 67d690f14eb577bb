"""Code that does the same has the same text, and other code another."""

import ast
import linecache
import sys

import pytest

from p2pgan.plan.own_code.digest import code_text
from p2pgan.user_code import brought

FILE = """
import dataclasses, enum, functools, logging, torch
from torch.nn.functional import softplus as curve
LOG, RATE, UNUSED = logging.getLogger(__name__), 0.5, 100
TABLE = {"names": {"a", "b"}, "w": torch.tensor([1.5]), "f": torch.neg, "m": torch.nn.ELU(0.7)}
first, second = (lambda x: x + 11), (lambda x: x + 12)

class Side(enum.Enum):
    LEFT = 21
    RIGHT = 22

@dataclasses.dataclass
class Scale:
    by: int
    def __call__(self, x):
        return x * self.by * self.more * self.most()
    @property
    def more(self):
        return 31
    @staticmethod
    def most():
        return 32

@functools.cache
def helper(x, power=13):
    return helper(x - 1) ** power if x else [RATE for _ in TABLE]

def make(step, scale):
    @torch.no_grad()
    def inner(x, shift):
        LOG.info("called")
        return helper(x) + step + scale(x) + first(x) + curve(torch.abs(x)) + Side.LEFT.value
    return inner

f = functools.partial(make(14, Scale(15)), shift=16)
"""


def loaded(path, text):
    path.write_text(text)
    return brought(f"{path}:f", "test").value


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("old", "new", "counts"),
    [
        *((number, "99", True) for number in ("0.5", "1.5", "0.7", "11", "13", "14", "15", "16")),
        *((number, "99", True) for number in ("21", "31", "32")),
        ('"b"', '"c"', True),
        ("torch.neg", "torch.exp", True),
        ("softplus", "relu", True),
        ("x * self", "x / self", True),
        ("+ first", "+ second", True),
        ("12", "99", False),
        ("100", "99", False),
        ("\n", "  # a comment\n\n", False),
        *((name, "renamed", False) for name in ("helper", "inner", "RATE", "Scale")),
        ("(x, shift):", '(x: int, shift) -> int:\n        """Words."""', False),
    ],
)
def test_what_counts(tmp_path, old, new, counts):
    assert old in FILE
    one, other = loaded(tmp_path / "a.py", FILE), loaded(tmp_path / "b.py", FILE.replace(old, new))
    assert (code_text(one) != code_text(other)) == counts


def test_a_module_beside_the_file_counts_by_what_is_used(tmp_path):
    (tmp_path / "beside_the_file.py").write_text("USED, OTHER = 1, 2")
    f = loaded(tmp_path / "a.py", "import beside_the_file as b\nf = lambda: b.USED")
    before, module = code_text(f), sys.modules.pop("beside_the_file")
    module.OTHER = 3
    assert code_text(f) == before
    module.USED = 3
    assert code_text(f) != before


def test_a_notebooks_cell_has_the_text_of_a_file(tmp_path, monkeypatch):
    monkeypatch.setitem(linecache.cache, "<cell>", (0, None, FILE.splitlines(True), "<cell>"))
    names = {"__name__": __name__}
    for statement in ast.parse(FILE).body:
        exec(compile(ast.Module([statement], []), "<cell>", "exec"), names)
    assert code_text(names["f"]) == code_text(loaded(tmp_path / "a.py", FILE))


def test_a_function_is_not_taken_for_what_its_file_says_later(tmp_path):
    old, new = (loaded(tmp_path / "a.py", f"def f(x): return x {sign} 1") for sign in "+-")
    assert code_text(old) != code_text(new)


def test_functions_without_source_are_told_apart():
    texts = [
        code_text(eval(f"lambda x: x + {n} + K", {"K": k})) for n, k in ("11", "11", "21", "12")
    ]
    assert texts[0] == texts[1]
    assert len({*texts}) == 3


def test_the_text_is_the_same_in_every_process_and_version_of_python(tmp_path):
    assert code_text(loaded(tmp_path / "a.py", FILE)) == "adc40509e8f745b22096674aea16df6c"


WITH_IMPORTS = """
import typing
class Point(typing.NamedTuple):
    x: int = 1
def f(outputs):
    import math
    from math import e
    return Point(math.pi * e * outputs)
"""


def test_imports_and_named_tuples_have_the_text_that_python_3_11_gave_them(tmp_path):
    assert code_text(loaded(tmp_path / "a.py", WITH_IMPORTS)) == "2321d73dcc0b7960935726206cc0c1eb"

"""The parts that `tools.mutants` names exist, since a pattern without files would be skipped."""

import ast
from pathlib import Path

ROOT = Path(__file__).parents[2]


def test_every_pattern_has_files():
    """The tool cannot be imported without mutmut, so this reads its source."""
    nodes = ast.walk(ast.parse((ROOT / "tools/mutants.py").read_text("utf-8")))
    tables = [node for node in nodes if isinstance(node, ast.AnnAssign) and node.value]
    values = [one.value for one in tables if one.target.id in ("PARTS", "_IN_PAIRS")]
    texts = [
        node.value
        for value in values
        for entry in getattr(value, "values", [value])
        for node in ast.walk(entry)
        if isinstance(node, ast.Constant)
    ]
    patterns = " ".join(texts).split()
    assert len(patterns) > 40
    found = {one: [*ROOT.glob(f"p2pgan/{one}"), *ROOT.glob(f"tests/{one}")] for one in patterns}
    assert [one for one, paths in found.items() if not paths] == []

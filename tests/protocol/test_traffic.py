"""Reasons that vectors are dropped for."""

import ast
from pathlib import Path

import pytest

import p2pgan.protocol
from p2pgan.protocol.statistics import ACCIDENTS, FAULTS, OTHER, Traffic, reason_of

FOLDER = Path(p2pgan.protocol.__file__).parent
TABLES = Path(__file__).parents[2] / "docs" / "concepts" / "protocol.md"


def test_a_reason_is_a_fault_or_an_accident() -> None:
    assert not FAULTS.keys() & ACCIDENTS.keys()
    assert all(reason_of(reason) == reason for reason in (*FAULTS, *ACCIDENTS))


def test_a_peer_cannot_make_up_reasons() -> None:
    traffic = Traffic()
    for number in range(1000):
        traffic.drop(f"reason {number}")
    traffic.drop("norm")
    assert traffic.dropped == 1001
    assert traffic.dropped_reasons == {OTHER: 1000, "norm": 1}


def test_every_error_about_a_vector_has_a_reason_of_the_set() -> None:
    """What `VectorError` is raised with, as far as it is written out."""
    found = {
        call.args[0].value
        for path in FOLDER.rglob("*.py")
        for call in ast.walk(ast.parse(path.read_text(encoding="utf-8")))
        if isinstance(call, ast.Call)
        and ast.unparse(call.func) in ("VectorError", "_refusal")
        and isinstance(call.args[0], ast.Constant)
    }
    assert len(found) > 10
    assert found <= FAULTS.keys()


@pytest.mark.parametrize("reason", [*FAULTS, *ACCIDENTS])
def test_every_reason_is_documented(reason: str) -> None:
    meaning = {**FAULTS, **ACCIDENTS}[reason]
    assert f"| `{reason}` | {meaning} |" in TABLES.read_text(encoding="utf-8")

"""Every dependency has a lower bound that the tool can try."""

import tomllib

import pytest

from tools.lowest_versions import ROOT, TESTS, lowest, pins


def test_dependencies_and_extras_are_pinned():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]
    wanted = [*project["dependencies"], *project["optional-dependencies"]["dicom"]]
    assert {each.partition(",")[0].replace(">=", "==") for each in wanted} < set(pins(project))


def test_a_requirement_without_a_bound_is_refused():
    with pytest.raises(ValueError, match="`numpy`"):
        lowest(["numpy"])


def test_its_tests_are_there():
    assert [name for name in TESTS if not (ROOT / name).exists()] == []

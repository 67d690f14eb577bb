"""Old module names; `tests/released` checks that none is missing."""

import importlib

import pytest

from p2pgan.moved import RENAMED

pytestmark = pytest.mark.filterwarnings("ignore:.* is in .* now:DeprecationWarning")


def test_an_old_name_is_the_renamed_object_and_no_namesake():
    for path, new in RENAMED.items():
        place, _, old = path.rpartition(".")
        module = importlib.import_module(f"p2pgan.{place}")
        assert getattr(module, old) is getattr(module, new), path


@pytest.mark.parametrize(
    ("module", "names"),
    [("runs", {"Together", "begin", "summary"}), ("gan.cohort", {"Parts", "Cohort"})],
)
def test_a_star_import_brings_the_old_names(module, names):
    found: dict[str, object] = {}
    exec(f"from p2pgan.{module} import *", found)
    assert names <= found.keys()

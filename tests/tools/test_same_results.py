"""The comparison of two versions notices other results, and nothing else."""

import pytest

from tools import same_results
from tools.same_results import ERROR, REFUSED, Case, run_case

pytestmark = pytest.mark.slow


def test_only_cases_with_other_results_are_reported(monkeypatch, capsys):
    first = run_case(Case("lockstep", {}))
    assert "nodes/0/checkpoint.safetensors" in first, first
    old = {"same": first, "seed": first, "refused": first, "broken": first, "unsupported": REFUSED}
    new = {
        "same": run_case(Case("lockstep", {"daemon.wait_s": 1.0})),  # lockstep does not read it
        "seed": run_case(Case("lockstep", {"seed": 1})),
        "refused": run_case(Case("virtual", {"algorithm": "gossip-feedback"})),
        "broken": {ERROR: "KeyError: 'G'"},
        "unsupported": REFUSED,
    }
    sides = iter([old, new, old, old])
    monkeypatch.setattr(same_results, "run_side", lambda checkout, text: next(sides))

    assert same_results.main([str(same_results.ROOT)]) == 1
    unsupported, seed, refused, broken, total = capsys.readouterr().out.splitlines()
    assert unsupported == "unsupported is refused on both sides"
    assert seed.startswith("seed differs in nodes/0/")
    assert "round_finished records" in seed
    assert refused == "refused is refused only on the new side"
    assert broken == "broken fails on the new side: KeyError: 'G'"
    assert total == "3 of 4 cases differ or fail"
    assert same_results.main([str(same_results.ROOT)]) == 0

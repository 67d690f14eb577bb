"""The sites of a study, and the ways of their changes, as one site's folder tells them."""

import json

from p2pgan.inspect._study import arrivals_text, contributions_of, is_study, sites_of
from p2pgan.record.schema import VectorMixed


def test_a_removed_site_is_known_but_contributes_nothing(run):
    assert not is_study(run)
    members = [{"name": "a", "iterations": 7}, {"name": "b", "iterations": 9, "is_removed": True}]
    run.study_status.parent.mkdir()
    run.study_status.write_text(json.dumps({"members": members}))
    assert (is_study(run), sites_of(run), contributions_of(run)) == (True, ["a", "b"], {"a": 7})


def test_changes_are_counted_by_origin_and_way_within_the_rounds(tmp_path, write):
    arrivals = [("b", "b", 1), ("b", "b", 2), ("c", "b", 2), ("c", "c", 3), (None, "c", 1)]
    bodies = [
        VectorMixed(origin=origin, peer=peer, round=round_, nets=["G"], exchange="x")
        for origin, peer, round_ in arrivals
    ]
    write(tmp_path / "log", [("a", body) for body in bodies])
    assert arrivals_text(tmp_path / "log", range(1, 3)).splitlines() == [
        "changes of `b` reached `a` 2 times directly",
        "changes of `c` reached `a` 1 time through `b`",
    ]

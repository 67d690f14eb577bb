"""The study of partial views, at small sizes."""

import re

import pytest

from tools.studies import views

pytestmark = pytest.mark.slow


def test_a_table_grows_with_the_members_and_views_do_not(
    capsys: pytest.CaptureFixture[str],
) -> None:
    for kind in ("partial", "table"):
        views.cost([32, 64], kind, seconds=1.0)
    small, large, table, larger = map(float, re.findall(r"([\d.]+) KB", capsys.readouterr().out))
    assert large < 1.1 * small
    assert larger > 1.2 * table


def test_a_newcomer_sends_one_join(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(views, "APART_S", 1.0)
    views.join([12])
    assert " 1.0 join," in capsys.readouterr().out


def test_survivors_find_each_other(capsys: pytest.CaptureFixture[str]) -> None:
    views.half([40], share=0.7)
    found = re.findall(r"(\d+) pieces, and (\d+)", capsys.readouterr().out)
    assert [(int(before) > 1, after) for before, after in found] == [(True, "1")] * 2

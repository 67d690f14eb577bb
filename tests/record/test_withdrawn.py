"""A run remembers which sites have withdrawn, and whether they are erased yet."""

import pytest

from p2pgan.errors import RecordError
from p2pgan.record.rundir import RunDirectory, check_erased, note_withdrawal, withdrawn


def test_a_run_is_refused_until_every_withdrawal_has_finished(tmp_path):
    run = RunDirectory(tmp_path)
    check_erased(run)
    note_withdrawal(run, "a", is_finished=True)
    note_withdrawal(run, "b", is_finished=False)
    with pytest.raises(RecordError, match="interrupted") as caught:
        check_erased(run)
    assert caught.value.hint.endswith(" b`")
    note_withdrawal(run, "b", is_finished=True)
    check_erased(run)
    assert withdrawn(run) == {"a": True, "b": True}


def test_a_damaged_list_is_not_taken_for_an_empty_one(tmp_path):
    (tmp_path / "withdrawn.json").write_text('{"a": tr')
    with pytest.raises(RecordError, match="cannot read the file"):
        check_erased(RunDirectory(tmp_path))

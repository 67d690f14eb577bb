"""Records of submitted jobs."""

import pytest

from p2pgan.comparison.cluster.submissions import open_submissions
from p2pgan.comparison.directory import ComparisonDirectory
from p2pgan.errors import RecordError
from tests.comparison.cluster.given import submitted


def test_it_is_open_from_before_its_jobs_until_it_is_closed(tmp_path):
    made = submitted(tmp_path)
    assert open_submissions(ComparisonDirectory(tmp_path)) == [made]
    assert made.folder.stat().st_mode & 0o777 == 0o700
    made.note_id("7")
    made.log(1).write_text("first\nlast \x1b[2J\n\n")
    (made.folder / "7_1_submitted.pkl").touch()
    made.close()
    assert open_submissions(ComparisonDirectory(tmp_path)) == []
    assert [file.name for file in made.folder.iterdir()] == ["7_1_0_log.out"]
    assert made.last_line(1).startswith("last ")
    assert made.last_line(1).isprintable()
    assert made.last_line(0) == ""


@pytest.mark.parametrize("text", ["", '{"engine": "slurm", "runs": ["a"], "id": "--me"}'])
def test_a_damaged_record_is_not_taken_for_none(tmp_path, text):
    submitted(tmp_path).file.write_text(text)
    with pytest.raises(RecordError, match=r"at .*p2pgan-.*json"):
        open_submissions(ComparisonDirectory(tmp_path))

"""A new volume, or a folder that a killed writer has begun to fill, counts as empty."""

import pytest

from p2pgan.errors import RecordError
from p2pgan.files import made_whole
from p2pgan.record.rundir import RunDirectory


@pytest.mark.parametrize(
    ("name", "is_empty"), [("lost+found", True), (".new.0a1b2c3d.part", True), (".mine", False)]
)
def test_only_what_a_user_has_put_there_keeps_a_folder_from_being_filled(tmp_path, name, is_empty):
    def fill():
        with made_whole(tmp_path, RecordError) as part:
            part.mkdir()
            (part / "made").touch()

    (tmp_path / name).mkdir()
    for write in (lambda: RunDirectory.create(tmp_path, name="run"), fill):
        if is_empty:
            write()
        else:
            with pytest.raises(RecordError, match="not empty"):
                write()
    assert (tmp_path / "made").exists() == is_empty

"""An export is there as a whole, or not at all."""

import json

import pytest

from p2pgan.cli.log_exports import export
from p2pgan.errors import RecordError

FORMATS = {"csv": "record", "parquet": "record", "chrome-trace": "event", "tensorboard": "value"}


@pytest.mark.slow
@pytest.mark.parametrize("format", FORMATS)
def test_each_format_is_written(run, tmp_path, format, capsys):
    out = tmp_path / "new" / "out"
    export(run.path, format, out, as_json=True)
    told = json.loads(capsys.readouterr().out)
    assert (told["count"] > 20, told["of"]) == (True, FORMATS[format])
    assert out.is_file() == (format == "chrome-trace")
    assert [path.name for path in out.parent.iterdir()] == ["out"]


@pytest.mark.parametrize("format", FORMATS)
def test_a_broken_log_leaves_nothing(run, tmp_path, format):
    with run.events.open("ab") as file:
        file.write(b"{}\n")
    with pytest.raises(RecordError, match="line 35"):
        export(run.path, format, tmp_path / "new" / "out")
    assert list((tmp_path / "new").iterdir()) == []


def test_nothing_is_replaced(run, tmp_path):
    (tmp_path / "empty").mkdir()
    export(run.path, "csv", tmp_path / "empty")
    for taken in (tmp_path / "empty", run.events):
        before = taken.stat().st_mtime_ns
        with pytest.raises(RecordError, match=r"output.*--out"):
            export(run.path, "csv", taken)
        assert taken.stat().st_mtime_ns == before

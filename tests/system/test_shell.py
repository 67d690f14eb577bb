"""A command works whichever of its standard streams are closed."""

import subprocess
import sys

import pytest

PROGRAM = """
import os, sys
from p2pgan.system.shell import open_closed_streams

open_closed_streams()
with open(sys.argv[1], "w") as log:
    for stream in (sys.stdout, sys.stderr):
        os.write(stream.fileno(), b"a library prints")
        stream.flush()
    assert log.fileno() > 2 and all(map(os.get_inheritable, range(3)))
"""


@pytest.mark.skipif(sys.platform == "win32", reason="needs a POSIX shell")
@pytest.mark.parametrize("closed", [">&-", "2>&-", "<&- >&- 2>&-"])
def test_no_file_takes_the_place_of_a_closed_stream(tmp_path, closed):
    words = [sys.executable, "-c", PROGRAM, tmp_path / "log"]
    subprocess.run(["sh", "-c", f'"$@" {closed}', "sh", *words], check=True)
    assert (tmp_path / "log").read_text() == ""

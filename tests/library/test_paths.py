"""Temporary directories last as long as their process."""

import subprocess
import sys
from pathlib import Path

PROGRAM = """
import os, sys
from p2pgan.library.paths import temporary
(path := temporary("run")).mkdir()
if not os.fork():
    sys.exit()
os.wait()
assert path.is_dir()
print(path)
"""


def test_it_outlasts_a_fork_and_not_the_program():
    path = subprocess.check_output([sys.executable, "-c", PROGRAM], text=True)
    assert not Path(path).parent.exists()

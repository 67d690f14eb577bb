"""A run that `2bead5ad` stored keeps the images and the split that it found by names.

It read `scans`, where each class has its own `train` and `test`, a mask lies beside each image, and
`findings.csv` lists patients. It saw none of these. The archive has only the run's settings.
"""

import hashlib
import tarfile
from pathlib import Path

import pytest

from p2pgan.record.rundir import RunDirectory
from p2pgan.run.defaults import with_settings
from p2pgan.run.prepare import prepare
from p2pgan.run.resume import stored_config

pytestmark = pytest.mark.slow


def test_a_stored_run_keeps_its_images_beside_a_new_one(tmp_path, monkeypatch):
    with tarfile.open(Path(__file__).with_name("2bead5ad-layout.tar.xz")) as archive:
        archive.extractall(tmp_path, filter="data")
    monkeypatch.chdir(tmp_path)
    stored = stored_config(RunDirectory(Path("run")))
    for _ in range(2):  # the second time, the cache has seen a new run
        data = prepare(stored, Path()).dataset
        content = data.images.tobytes() + b"|" + data.test_images.tobytes()
        assert hashlib.sha256(content).hexdigest()[:12] == "5f4fdd1aa64f"
        new = prepare(with_settings(stored, {"revision": 6}), Path()).dataset
        assert (len(new.images), len(new.test_images), new.unit) == (12, 4, "file")

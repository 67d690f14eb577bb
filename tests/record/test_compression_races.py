"""No part of a log is lost or skipped, whenever its compression happens to end."""

import os
import random

import pytest

from p2pgan.record.parts import LogLines
from p2pgan.record.writer import LogFile, Packer


@pytest.fixture
def written(tmp_path, monkeypatch):
    """Writes a part for each line, while compressions end in the middle of the listings."""
    log, listdir = tmp_path / "events.jsonl", os.listdir
    monkeypatch.setattr(Packer, "start", lambda self: None)

    def write(rng, *, hides):
        def listing(folder):
            names = listdir(folder)
            for part in sorted(tmp_path.glob("events.*.jsonl")):
                if rng.random() < 0.3:
                    Packer(log)._pack(part)
                    if hides:  # a long listing can pass the new name before it reaches the old one
                        names.remove(part.name)
            return names

        monkeypatch.setattr(os, "listdir", listing)
        file, lines = LogFile(log), [b'{"number":%d}\n' % number for number in range(12)]
        file.part_bytes = 1
        for line in lines:
            file.append(line)
        file.close()
        if hides:
            monkeypatch.setattr(os, "listdir", listdir)
        return lines, [block.lines for block in iter(LogLines(log).take, None)]

    return write


@pytest.mark.parametrize("hides", [False, True])
@pytest.mark.parametrize("seed", range(10))
def test_every_line_is_kept_and_read(written, seed, hides):
    lines, read = written(random.Random(seed), hides=hides)
    assert read == lines

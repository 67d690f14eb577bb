"""Machines: their speeds have the shares, the shape or the file that was asked for."""

import math
from collections import Counter
from pathlib import Path

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from p2pgan.config.virtual import VirtualConfig
from p2pgan.errors import CheckpointError, ConfigError
from p2pgan.sim.virtual.hardware import Disk, iterations_s, speeds

THESIS = "classes:0.3x100,0.4x10,0.3x1"


def names(count):
    return [str(node) for node in range(count)]


def dealt(text, count, seed=0):
    found = speeds(VirtualConfig(speeds=text), names(count), np.random.default_rng(seed))
    assert list(found) == names(count)
    return list(found.values())


def test_equal_machines_draw_nothing():
    rng, untouched = np.random.default_rng(0), np.random.default_rng(0)
    assert speeds(VirtualConfig(), names(3), rng) == {"0": 1, "1": 1, "2": 1}
    assert rng.random() == untouched.random()


def test_the_thesiss_classes_are_dealt_exactly():
    assert Counter(dealt(THESIS, 200)) == {100: 60, 10: 80, 1: 60}
    assert Counter(dealt(THESIS, 10)) == {100: 3, 10: 4, 1: 3}
    assert Counter(dealt(THESIS, 1)) == {10: 1}


@pytest.mark.slow
@given(
    st.lists(st.integers(1, 1000), min_size=1, max_size=6),
    st.integers(1, 300),
    st.integers(0, 9),
)
def test_every_class_is_within_one_machine_of_its_share(parts, count, seed):
    shares = [part / sum(parts) for part in parts]
    text = ",".join(f"{share:.12f}x{place + 1}" for place, share in enumerate(shares))
    sizes = Counter(dealt(f"classes:{text}", count, seed))
    assert sum(sizes.values()) == count
    for place, share in enumerate(shares):
        assert abs(sizes[place + 1] - share * count) < 1 + 1e-6
        if abs(share * count - round(share * count)) < 1e-7:
            assert sizes[place + 1] >= round(share * count)


def test_classes_are_shuffled_by_the_seed():
    assert dealt(THESIS, 50) == dealt(THESIS, 50)
    assert dealt(THESIS, 50) != dealt(THESIS, 50, seed=1)
    assert dealt(THESIS, 50) not in (sorted(dealt(THESIS, 50)), sorted(dealt(THESIS, 50))[::-1])


def test_log_normal_speeds_have_a_median_of_1():
    logs = np.log(dealt("lognormal:0.8", 4000))
    assert np.median(logs) == pytest.approx(0, abs=4 * 0.8 * 1.25 / math.sqrt(4000))
    assert logs.std() == pytest.approx(0.8, rel=0.05)
    assert dealt("lognormal:0.8", 10) == dealt("lognormal:0.8", 4000)[:10]


def test_speeds_come_from_a_file(tmp_path):
    path = tmp_path / "speeds.csv"
    path.write_text("node,speed\n2,0.5\n0,3\n1,10\n")
    assert dealt(f"file:{path}", 3) == [3, 10, 0.5]


@pytest.mark.parametrize(
    ("lines", "message"),
    [
        ("0,1\n1,0\n", "expected a speed above 0, got `0` - at virtual.speeds: .*: line 3"),
        ("0,1\n1,-2\n", "expected a speed above 0, got `-2`"),
        ("0,1\n0,1\n1,1\n", "`0` .* twice - at .*: line 3"),
        ("0,1\n", "no line for node `1` - at virtual.speeds"),
    ],
)
def test_a_wrong_file_is_refused(tmp_path, lines, message):
    path = tmp_path / "speeds.csv"
    path.write_text(f"node,speed\n{lines}")
    with pytest.raises(ConfigError, match=message):
        dealt(f"file:{path}", 2)


def test_a_fast_machine_takes_less_time():
    config = VirtualConfig(iteration_s=0.5)
    assert iterations_s(config, {"a": 1, "b": 100, "c": 0.25}) == {"a": 0.5, "b": 0.005, "c": 2}


PATH = Path("nodes/a/checkpoint")


def test_a_full_disk_keeps_what_it_has():
    files = {}
    disk = Disk(files.__setitem__)
    disk.write("a", PATH, b"old")
    disk.fill("a")
    with pytest.raises(CheckpointError) as caught:
        disk.write("a", PATH, b"newer")
    assert "disk is full" in str(caught.value)
    assert caught.value.at == str(PATH)
    assert files == {PATH: b"old"}
    disk.write("b", Path("b"), b"others have room")
    disk.free("a")
    disk.write("a", PATH, b"newer")
    assert files[PATH] == b"newer"


def test_a_node_that_is_filled_twice_is_freed_twice():
    disk = Disk(lambda path, data: None)
    disk.fill("a")
    disk.fill("a")
    disk.free("a")
    with pytest.raises(CheckpointError):
        disk.write("a", PATH, b"")
    disk.free("a")
    disk.write("a", PATH, b"")

"""Lanes share a thread's cores, and give them back."""

import pytest
import torch

from p2pgan.images.joint.lanes import lanes_on


@pytest.mark.parametrize(
    ("device", "cores", "jobs", "width"),
    [("cpu", 8, 9, 2), ("cpu", 8, 1, 1), ("cpu", 1, 9, 1), ("meta", 8, 9, 1)],
)
def test_lanes_divide_the_cores_of_a_cpu_and_keep_the_order_of_their_jobs(
    device, cores, jobs, width, monkeypatch
):
    counts = [cores]
    monkeypatch.setattr(torch, "get_num_threads", lambda: counts[-1])
    monkeypatch.setattr(torch, "set_num_threads", counts.append)
    with lanes_on(torch.device(device), jobs) as lanes:
        assert (lanes.width, counts[-1]) == (width, cores // width)
        assert lanes.run([lambda: "a", lambda: "b", lambda: "c"]) == [*"abc"]
    assert counts[-1] == cores

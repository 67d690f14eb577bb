"""Builds minimal run summaries for tests of figures."""

from collections.abc import Callable

from p2pgan.comparison.directory import Cell

Add = Callable[..., Cell]


def summary(fid):
    return {"scores": {"fid": {"mean": fid, "std": 1.0, "samples": 50}}, "interrupted": False}

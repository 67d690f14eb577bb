"""Leaves in a folder what a process leaves that is killed while it has the folder's lock."""

from unittest import mock

from p2pgan.system.locks import alone_in


def die_in(folder):
    with mock.patch("p2pgan.system.locks._remove"), alone_in(folder, RuntimeError):
        pass

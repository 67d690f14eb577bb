"""How many files this process may open."""

import resource

from p2pgan.daemon.network import sockets as descriptors


def test_a_process_may_open_as_many_files_as_its_owner_may_allow_it() -> None:
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    try:
        resource.setrlimit(resource.RLIMIT_NOFILE, (min(256, before[1]), before[1]))
        descriptors.allow_descriptors()
        assert descriptors.descriptors() == before[1]
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, before)

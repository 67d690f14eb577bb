"""What a site answers to a site of another version."""

import threading
from types import SimpleNamespace

import msgspec

from p2pgan import __version__
from p2pgan.study.folder import Invitation
from p2pgan.study.links import Links
from tests.study.world import Site, founded, member


def test_a_site_of_the_first_protocol_is_told_which_version_it_needs():
    a = Site("a", founded("ab"))
    invitations = {"id": Invitation(name="c", curve=b"c" * 32, expires_s=1e12)}
    folder = SimpleNamespace(
        site=SimpleNamespace(contacts={}), signer=None, invitations=lambda: invitations
    )
    links = Links(folder, a.replica, threading.RLock(), a.said.append)
    for curve, request in ((member("b").curve, {"number": 2}), (b"c" * 32, {"keys": None})):
        answer = links._answer(curve, "127.0.0.1", msgspec.msgpack.encode(request))
        assert __version__ in msgspec.msgpack.decode(answer)["refusal"]
        assert __version__ in a.said[-1]

"""Lookups with a deadline."""

from p2pgan.daemon.network import names
from p2pgan.daemon.network.names import SILENT, Found, Resolver, look_up


def test_all_numbers_of_a_name_are_found_once_and_ipv4_first(zone):
    zone["a.test"] = ["fd00::1", "10.0.0.1", "10.0.0.1"]
    assert look_up("tcp://a.test:7", 60) == Found(("tcp://10.0.0.1:7", "tcp://[fd00::1]:7"))
    assert look_up("tcp://b.test:7", 60) == Found((), "the name is not known")


def test_a_silent_server_is_not_waited_for(zone):
    zone["a.test"] = None
    assert look_up("tcp://a.test:7", 0.01) == Found((), SILENT)


def test_a_name_follows_its_number_and_keeps_the_last_while_no_server_answers(
    zone, until, monkeypatch
):
    resolver = Resolver()
    for number in ("10.0.0.1", "10.0.0.2"):
        zone["a.test"], wanted = [number], Found((f"tcp://{number}:7",))
        until(lambda wanted=wanted: resolver.find("tcp://a.test:7") == wanted)
    zone["a.test"] = None
    monkeypatch.setattr(names, "LOOKUP_S", 0.0)
    until(lambda: resolver.find("tcp://a.test:7") == wanted._replace(problem=SILENT))
    resolver.keep([])
    assert resolver.find("tcp://a.test:7").addresses == ()

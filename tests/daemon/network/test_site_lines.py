"""A site's line that was retyped gives that site or an error, but never another site."""

import pytest
import zmq

from p2pgan.daemon.network.site_lines import check_site_name, place_text, read_sites, site_line
from p2pgan.errors import OverlayError

KEY = zmq.curve_keypair()[0].decode()


@pytest.mark.parametrize("name", ["south", "St. Mary", "Site 2"])
@pytest.mark.parametrize("place", ["127.0.0.1:5552", "scan.example.org:5550", "[fd00::3]:5550"])
def test_a_space_beside_any_dot_or_colon_of_an_address_is_refused(tmp_path, name, place):
    path, line = tmp_path / "sites.txt", site_line(name, f"tcp://{place}", KEY)
    check_site_name(name)
    path.write_text(line)
    assert [site.id for site in read_sites(path)] == [name]
    for at in (n + side for n, mark in enumerate(place) if mark in ".:" for side in (0, 1)):
        path.write_text(line.replace(place, f"{place[:at]} {place[at:]}"))
        with pytest.raises(OverlayError, match="line 1"):
            read_sites(path)


def read_retyped(tmp_path, words):
    path, key = tmp_path / "sites.txt", site_line("a", "tcp://b:1", KEY).split()[-1]
    path.write_text(f"{words} {key}")
    return [(site.id, place_text(site.attributes["address"])) for site in read_sites(path)]


@pytest.mark.parametrize(
    "place",
    ["10.0.0.3.5550", "10.0.3:5550", "10.0.0.300:5550", "10.0.0.35550", "lab.org.5550", "::1:5550"],
)
def test_a_host_that_is_neither_a_name_nor_an_address_is_refused(tmp_path, place):
    with pytest.raises(OverlayError, match=r"expected a host name.*line 1"):
        read_retyped(tmp_path, f"south {place}")


@pytest.mark.parametrize("host", ["10.0.0.3", "node-3", "gpu3", "3.lab.org", "[::ffff:10.0.0.3]"])
def test_a_host_may_have_numbers(tmp_path, host):
    assert read_retyped(tmp_path, f"south {host}") == [("south", f"{host}:5550")]


@pytest.mark.parametrize("name", ["south", "Site 2"])
@pytest.mark.parametrize("marks", ["{}", "`{}`", "{},"])
@pytest.mark.parametrize("host", ["::1", "fd00::3", "fd00::", "::ffff:10.0.0.3", "fd00::5550"])
def test_an_ipv6_address_needs_no_brackets(tmp_path, name, marks, host):
    assert read_retyped(tmp_path, f"{name} {marks.format(host)}") == [(name, f"[{host}]:5550")]


@pytest.mark.parametrize("place", ["fd00::3:5550", "fd00 ::3", "fd00: :3", "fd00:: 3"])
def test_an_ipv6_address_with_two_readings_is_refused(tmp_path, place):
    with pytest.raises(OverlayError, match="line 1"):
        read_retyped(tmp_path, f"south {place}")


@pytest.mark.parametrize("place", ["10.0.0.3:5550", "lab.org:5550", "(dials-out)"])
def test_an_address_before_the_name_is_refused(tmp_path, place):
    with pytest.raises(OverlayError, match="before the name"):
        read_retyped(tmp_path, f"{place} south")


@pytest.mark.parametrize("place", ["dials-out", "(dials out)", "--dials-out", "(Dial-out)"])
def test_a_site_that_dials_out_is_never_taken_for_a_host(tmp_path, place):
    assert read_retyped(tmp_path, f"south {place}") == [("south", "(dials-out)")]

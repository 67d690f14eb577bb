"""A site's line that was retyped gives that site or an error, but never another site."""

import pytest
import zmq

from p2pgan.daemon.network._site_lines import check_site_name, read_sites, site_line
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

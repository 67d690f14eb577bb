"""Token and ports between two starts."""

import pytest

from p2pgan.dashboard.access import Access, host_names
from p2pgan.errors import ConfigError


@pytest.fixture
def said():
    return []


@pytest.fixture
def start(tmp_path, said):
    def started(port=4000, renew=False):
        access = Access(file=tmp_path / "state" / "kept.json", warn=said.append)
        access.recall(renew=renew)
        access.keep(port)
        return access

    return started


def test_the_token_is_private_and_stays_until_it_is_renewed(start, said):
    first = start()
    assert first.file.stat().st_mode & 0o777 == 0o600
    assert first.token == start().token != start(renew=True).token == start().token
    assert said == []


def test_a_second_dashboard_leaves_the_first_its_port(start, said):
    start(4000)
    start(4001)
    assert start(None).ports == [4000, 4001]
    assert said == ["the usual port 4000 is taken; using port 4001"]


def test_a_token_that_others_could_read_is_replaced(start, said):
    first = start()
    first.file.chmod(0o644)
    assert first.token != start().token == start().token
    assert len(said) == 1


@pytest.mark.parametrize("text", [b"", b"\xff", b"[]", b'{"token": "", "ports": []}'])
def test_a_damaged_file_is_said_and_replaced(start, said, text):
    start().file.write_bytes(text)
    assert len(start().token) == 32
    assert "kept.json" in said[0]


def test_it_starts_where_nothing_can_be_kept(start, said, tmp_path):
    (tmp_path / "state").touch()
    assert start().token != start().token
    assert "restart" in said[0]


def test_names_are_as_requests_have_them():
    assert host_names(["Box.Example.", "*.example"]) == {"box.example", "*.example"}


@pytest.mark.parametrize("name", ["", "*", "box:80", "http://box", "a,b"])
def test_anything_else_is_no_name(name):
    with pytest.raises(ConfigError, match="--allow-host"):
        host_names([name])

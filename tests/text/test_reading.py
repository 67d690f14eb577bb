"""Every reader refuses a file that is too large or too deeply nested, and names it."""

import gzip

import pytest

from p2pgan import guarantee
from p2pgan.config.toml import read_tables
from p2pgan.errors import ConfigError, P2PGanError
from p2pgan.overlay import files
from p2pgan.text.reading import BYTES_MAX, DEPTH_MAX, read_bytes

READERS = {
    "a.toml": read_tables,
    "a.json": files.read,
    "a.gml": files.read,
    guarantee.NAME: lambda path: guarantee.stored(path.parent),
    "ledger.json": guarantee.read_ledger,
}


@pytest.mark.parametrize("name", READERS)
def test_a_huge_file_is_refused_by_its_name(tmp_path, name):
    with (tmp_path / name).open("wb") as file:
        file.truncate(BYTES_MAX + 1)
    with pytest.raises(P2PGanError, match=f"too large.*{name}"):
        READERS[name](tmp_path / name)


def test_the_limit_holds_for_what_is_unpacked(tmp_path):
    (path := tmp_path / "a.gz").write_bytes(gzip.compress(bytes(400)))
    assert read_bytes(path, ConfigError, 400) == bytes(400)
    with pytest.raises(ConfigError, match="too large"):
        read_bytes(path, ConfigError, 399)


@pytest.mark.parametrize("depth", [DEPTH_MAX + 1, 900, 200_000])
@pytest.mark.parametrize(
    ("name", "start", "opening", "closing"),
    [
        ("a.toml", "classes = ", "[", "]"),
        ("a.toml", "train = ", "{a = ", "}"),
        ("a.json", "", '{"graph": ', "}"),
    ],
)
def test_a_deep_file_is_refused_by_its_name(tmp_path, name, start, opening, closing, depth):
    (tmp_path / name).write_text(f"{start}{opening * depth}1{closing * depth}")
    with pytest.raises(P2PGanError, match=f"too deeply.*{name}"):
        READERS[name](tmp_path / name)


@pytest.mark.parametrize("parts", [DEPTH_MAX + 1, 3000])
def test_a_key_of_too_many_parts_is_refused(tmp_path, parts):
    (tmp_path / "a.toml").write_text(f"{'a.' * parts}b = 1")
    with pytest.raises(ConfigError, match=r"too deeply.*a\.toml"):
        read_tables(tmp_path / "a.toml")

"""The picture of who holds what."""

import pytest

from p2pgan.data.partition import ShardCounts
from p2pgan.data.shard_picture import draw_shards
from p2pgan.errors import DataError

SHARDS = [ShardCounts("a", 3, (1, 2)), ShardCounts("b", 0, (0, 0))]


@pytest.mark.slow
def test_the_suffix_decides_the_format(tmp_path):
    draw_shards(SHARDS, "title", tmp_path / "shards.png")
    draw_shards(SHARDS, "title", tmp_path / "shards.svg")
    assert (tmp_path / "shards.png").read_bytes().startswith(b"\x89PNG")
    assert b"<svg" in (tmp_path / "shards.svg").read_bytes()


def test_another_suffix_is_refused_with_those_that_can_be_drawn(tmp_path):
    with pytest.raises(DataError, match=r"\(`\.png`.*got `\.pgn`.*`\.png`\?"):
        draw_shards(SHARDS, "title", tmp_path / "shards.pgn")


@pytest.mark.slow
def test_a_place_that_cannot_be_written_is_one_line(tmp_path):
    (tmp_path / "file").write_text("")
    with pytest.raises(DataError, match=r"at .*shards.png") as caught:
        draw_shards(SHARDS, "title", tmp_path / "file" / "shards.png")
    assert "\n" not in str(caught.value)

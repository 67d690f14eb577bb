"""The table `[swap]`."""

import msgspec
import pytest

from p2pgan.config.exchange import CodecConfig, SwapConfig, sparse_of
from p2pgan.errors import ConfigError


@pytest.mark.parametrize("key", ["every", "average_every"])
def test_periods_are_rounds(key):
    with pytest.raises(Exception, match=f"at least 1, got `0` - at swap.{key}"):
        msgspec.convert({key: 0}, SwapConfig)


def test_there_are_two_draws():
    with pytest.raises(msgspec.ValidationError, match="draw"):
        msgspec.convert({"draw": "nearest"}, SwapConfig)


def test_a_sparse_codec_has_a_share_or_a_rank():
    assert [*map(sparse_of, ["top:0.25", "top:1", "rank:1"])] == [(0.25, 0), (1, 0), (1, 1)]


@pytest.mark.parametrize("text", ["top:0", "top:1.1", "top", "rank:0", "rank:1.5", "low:2"])
def test_a_malformed_sparse_codec_is_refused(text):
    with pytest.raises(ConfigError, match=r"codec\.sparse"):
        CodecConfig(sparse=text)

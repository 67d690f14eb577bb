"""Daemons that are trained on."""

import pytest

from p2pgan.config.run import RunConfig
from p2pgan.errors import ConfigError
from p2pgan.run.prepare import prepare
from p2pgan.run.resume import extend_daemons, extended, stored_config
from p2pgan.run.start import begin


def test_nodes_train_alone_as_long_as_before(tmp_path):
    first = prepare(RunConfig(algorithm="gossip-samples", nodes=2, iterations=210), tmp_path)
    assert prepare(extended(first.config, 9999), tmp_path).rounds_alone == first.rounds_alone


def test_a_coordinator_with_a_short_last_round_is_refused(tmp_path):
    first = prepare(RunConfig(algorithm="fl-gan", nodes=2, iterations=30), tmp_path)
    directory = begin(first, tmp_path / "run", first.overlay)
    with pytest.raises(ConfigError, match="multiple of `exchange_every`"):
        extend_daemons(prepare(extended(first.config, 60), tmp_path), directory)
    assert stored_config(directory).iterations == 30

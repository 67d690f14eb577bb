"""Time limits of runs in lockstep."""

import pytest

from p2pgan.api.time_limit import keeping_time
from p2pgan.config.run import RunConfig
from p2pgan.errors import ConfigError
from p2pgan.plan.defaults import with_settings


@pytest.mark.parametrize("key", ["privacy.noise", "privacy.epsilon", "coordinator.lose_every"])
def test_a_run_that_must_know_its_iterations_takes_no_minutes(key):
    config = with_settings(RunConfig(), {key: 2})
    keeping_time(config, None)
    with pytest.raises(ConfigError, match="fixed number of iterations"):
        keeping_time(config, 5)

"""The settings in which daemons on one machine differ from those on several."""

import msgspec

from p2pgan.config.run import RunConfig


def among_neighbors(config: RunConfig) -> RunConfig:
    """Returns `config` with failure detection tuned for one machine, unless a preset was chosen."""
    membership = config.membership
    if membership.preset != "auto":
        return config
    local = msgspec.structs.replace(membership, preset="local")
    return msgspec.structs.replace(config, membership=local)

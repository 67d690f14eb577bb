"""Resumes a stored run with a greater length, within its privacy budget."""

from collections.abc import Iterable, Mapping
from typing import Final

import tomli_w
from msgspec.structs import replace

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import config_from, merge, nested, read_settings, value_of
from p2pgan.errors import ConfigError
from p2pgan.mixing.algorithms import algorithm
from p2pgan.plan.batches import over_budget
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.plan import Plan
from p2pgan.record.rundir import RunDirectory, write_text_atomic
from p2pgan.user_code import is_own

KEYS: Final = ("iterations", "minutes", "replay.alone", "privacy.budget")
"""The keys of `run.toml` that change when a run is extended."""


def stored_config(directory: RunDirectory) -> RunConfig:
    """Returns the configuration in a run's `run.toml`."""
    return config_from(read_settings(directory.run_toml), at=str(directory.run_toml))


def extended(config: RunConfig, total: int) -> RunConfig:
    """Returns `config` with its iterations raised to `total`; it never shortens a run.

    For `gossip-samples`, `replay.alone` is rescaled so that the initial phase without exchanges
    keeps its number of rounds.
    """
    if total <= config.iterations:
        return config
    replay, every = config.replay, config.exchange_every or 1
    if not is_own(config.algorithm) and (
        rounds := algorithm(config.algorithm).rounds_alone(config)
    ):
        # The 0.5 makes it round up to the same number of rounds.
        replay = replace(replay, alone=((rounds - 1) * every + 0.5) / total)
    return replace(config, iterations=total, replay=replay)


def check_budget(
    plan: Plan, directory: RunDirectory, node: str | None = None, *, repeated: int = 0
) -> None:
    """Checks that `privacy.budget` covers all iterations of a resumed or extended run.

    The noise stays the same, so more iterations spend more ε. `node` limits the check to one node.
    The `repeated` iterations, which earlier starts have lost, count too.

    Raises:
        ConfigError: if `privacy.budget` is too small.
    """
    total, budget = plan.config.iterations, plan.config.privacy.budget
    if budget is None and total + repeated <= stored_config(directory).iterations:
        return
    if not isinstance(plan, LoadedPlan) or not plan.shards:
        return
    cost = plan.epsilon(total + repeated, node if node in plan.shards else None)
    if cost is not None and cost > (budget or 0):
        raise over_budget(cost, plan.config, repeated)


def extend_daemons(plan: Plan, directory: RunDirectory, node: str | None = None) -> None:
    """Stores a raised length in `run.toml`, when networked nodes resume a run.

    Nothing is written unless `plan` is longer than the stored run.

    Raises:
        ConfigError: if the run cannot be extended.
    """
    check_budget(plan, directory, node)
    stored, every = stored_config(directory), plan.exchange_every
    if stored.minutes or plan.config.minutes:
        if 0 < (stored.minutes or 0) < (plan.config.minutes or 0):
            store(plan.config, directory, KEYS)
        return
    before = stored.iterations
    if plan.config.iterations <= before:
        return
    if not plan.system.can_extend(before):
        raise ConfigError(
            message=f"cannot extend this run: with a coordinator, its iterations ({before:,}) must "
            f"be a multiple of `exchange_every` ({every})",
            at=str(directory.run_toml),
            hint="start a new run from this run's weights with `--from CHECKPOINT`",
        )
    store(plan.config, directory, KEYS)


def store(config: RunConfig, directory: RunDirectory, keys: Iterable[str]) -> bool:
    """Copies the values of `keys` from `config` into `run.toml`; returns whether any changed."""
    return store_values({key: value_of(config, key) for key in keys}, directory)


def store_values(values: Mapping[str, object], directory: RunDirectory) -> bool:
    """Writes `values` into `run.toml`, by dotted key; returns whether any changed."""
    before = stored_config(directory)
    changes = [nested(k, v) for k, v in values.items() if v not in (None, value_of(before, k))]
    if changes:
        tables = merge(directory.read_run_toml(), *changes)
        write_text_atomic(directory.run_toml, tomli_w.dumps(tables))
    return bool(changes)

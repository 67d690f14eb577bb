"""The start of a run: its directory with `run.toml`, and its first records."""

import platform
import subprocess
from collections.abc import Sequence
from functools import cache
from pathlib import Path
from statistics import fmean
from typing import Any, Final, Literal

import msgspec
import numpy as np
import torch

from p2pgan import __version__
from p2pgan.config.model_kind import model_kind
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import RUN_TABLE, all_settings, to_toml, without_places
from p2pgan.data.benchmarks.catalog import LABELS
from p2pgan.data.datasets import OWN, is_public
from p2pgan.errors import ConfigError, RecordError
from p2pgan.files import make_private
from p2pgan.gan.checkpoint import Checkpoint, save
from p2pgan.mixing.averaging import power_of_two
from p2pgan.overlay import files as overlay_files
from p2pgan.overlay.graph import Overlay
from p2pgan.plan.findings import has_verdicts, inherit
from p2pgan.plan.images import site_names
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.plan import Plan
from p2pgan.plan.promise import recorded
from p2pgan.record.rundir import RunDirectory, write_text_atomic
from p2pgan.record.schema import FaultInjected, RunStarted, Shard
from p2pgan.record.writer import exclusive
from p2pgan.stored.settings import FORMAT
from p2pgan.stored.verdicts import HAS_VERDICTS

SLOW_SCORERS: Final = ("inception", "resnet18", "dinov2", "efficientnet")
"""Scorers so slow that a daemon skips scoring real images at its start, to not delay its peers."""


def begin(plan: Plan, out: Path | None, overlay: Overlay, **about: Any) -> RunDirectory:
    """Creates a run directory, and writes the run's configuration and overlay into it.

    Args:
        plan: the run's plan.
        out: the directory; `None`: a new one under `runs/`.
        overlay: the overlay to save, with the nodes' addresses if they are separate processes.
        about: more entries for the `[run]` table of `run.toml`, such as the kind of simulator.
    Raises:
        RecordError: if the directory is not empty or cannot be written.
    """
    config = plan.config
    name = f"{config.algorithm}-{plan.data_name}-n{config.nodes}-s{config.seed}"
    start = start_of(plan)
    directory = RunDirectory.create(out, name=name)
    with exclusive(directory.path):
        RunDirectory.create(directory.path, name=name)  # another job may have filled it just now
        keep_private(config, directory)
        if start is not None:
            save(directory.start, start, plan.model)
        inherit(config, directory)
        _describe(plan, overlay, directory, about)
        keep_private(config, directory)
    return directory


def _describe(plan: Plan, overlay: Overlay, directory: RunDirectory, more: dict[str, Any]) -> None:
    """Writes a new run's configuration, overlay and privacy guarantee."""
    config = plan.config
    about = {
        "format": FORMAT,
        "name": directory.path.name,
        "versions": versions(),
        "commit": commit() or "",
        "threads": plan.threads,  # it determines the blocks, and so the rounding
        **more,
    }
    if has_verdicts(config):
        about[HAS_VERDICTS] = True
    if plan.model.fingerprint:
        about["fingerprint"] = plan.model.fingerprint
    if isinstance(plan, LoadedPlan) and all(map(str.isdigit, plan.nodes)):
        names = site_names(config, plan.nodes)
        about |= {"sites": names} if [*names] != [*names.values()] else {}
    write_text_atomic(directory.run_toml, to_toml(config, **{RUN_TABLE: about}))
    overlay_files.write(overlay, directory.overlay_json)
    if isinstance(plan, LoadedPlan):
        recorded(plan, None, directory)


def start_of(plan: Plan) -> Checkpoint | None:
    """Returns the initial weights that `start_from` names, or `None` if that setting is unset.

    Raises:
        P2PGanError: if the checkpoint cannot be read or does not fit the run.
    """
    if plan.config.start_from is None:
        return None
    if not isinstance(plan, LoadedPlan):
        raise ConfigError(
            message="a checkpoint can only be loaded with `virtual.train=networks`", at="--from"
        )
    return Checkpoint(vectors=plan.given_vectors, run="", node="", iterations=0)


def run_started(
    config: RunConfig, time: Literal["virtual"] | None = None, *, is_anew: bool = False
) -> RunStarted:
    """Returns the record that opens a log, with the settings, versions and git commit.

    `time` marks a simulation in virtual time. `is_anew` marks a restart that found no checkpoint
    and so trains from the beginning.
    """
    return RunStarted(
        config=all_settings(without_places(config)),
        versions=versions(),
        commit=commit(),
        time=time,
        is_anew=is_anew or None,
    )


def attacks(config: RunConfig) -> FaultInjected:
    """Returns the log record that marks a node as an attacker."""
    nets = " and ".join(config.attack.poisoned)
    detail = f"{config.attack.kind} of {nets}" if nets else config.attack.kind
    return FaultInjected(fault="attack", detail=detail)


def versions() -> dict[str, str]:
    """Returns the versions of the software that results depend on."""
    return {
        "p2pgan": __version__,
        "python": platform.python_version(),
        "torch": torch.__version__,
        "numpy": np.__version__,
    }


@cache
def commit() -> str | None:
    """Returns the git commit that p2pgan runs from, or `None` outside a checkout."""
    checkout = Path(__file__).parents[2]
    if not (checkout / ".git").exists():
        return None
    command = ["git", "-C", str(checkout), "rev-parse", "HEAD"]
    try:
        done = subprocess.run(command, capture_output=True, text=True, timeout=5, check=True)
    except OSError, subprocess.SubprocessError:
        return None
    return done.stdout.strip()


def first_record(
    plan: Plan,
    time: Literal["virtual"] | None = None,
    *,
    node: str | None = None,
    is_anew: bool = False,
) -> RunStarted:
    """Returns the record that opens a log, with the settings and facts about the data.

    Where privacy allows, it includes each node's image and class counts and the FID of real images.
    `node` is the node that writes the log; `None` for a simulation of all nodes.
    """
    record = run_started(plan.config, time, is_anew=is_anew)
    if not isinstance(plan, LoadedPlan):
        return record
    record.config["device"] = (
        plan.device.type if plan.config.device == "auto" else plan.config.device
    )
    nodes = [one for one in plan.shards if node in (None, one)]
    shards = {one: _shard(plan, one) for one in nodes}
    names = None
    if any(shard.classes for shard in shards.values()):
        data = plan.dataset
        known = plan.own_classes or plan.class_names or LABELS.get(data.name)
        names = list(known or map(str, range(data.classes)))
    is_worker = node is not None and not plan.system.is_owner(node)
    is_scored = node is None or not (is_worker or plan.config.scorer in SLOW_SCORERS)
    is_scored = is_scored and not plan.config.privacy.is_on  # ε would not cover it
    is_scored = is_scored and plan.model.objective is None
    scored = plan.system.peers(nodes) if time else nodes
    real_fid = _real_fid(plan, scored) if is_scored and plan.scoring.can_score else None
    return msgspec.structs.replace(record, shards=shards, class_names=names, real_fid=real_fid)


def _shard(plan: LoadedPlan, node: str) -> Shard:
    config, data, shard = plan.config, plan.dataset, plan.shards[node]
    if (config.dataset == OWN or config.privacy.is_on) and not config.site.share_classes:
        counted = None if model_kind(config.model).traits.is_private else plan.counted(node)
        return Shard(images=power_of_two(counted) if counted else None, is_private=True)
    counts = np.bincount(data.labels[shard], minlength=data.classes).tolist()
    has_classes = data.classes > 1 or any(plan.own_classes)
    return Shard(images=len(shard), classes=counts if has_classes else None)


def _real_fid(plan: LoadedPlan, nodes: Sequence[str]) -> float:
    """Returns the FID between real training images and test images, as a baseline.

    If nodes have their own test images, it is the mean of the FIDs against each node's.
    """
    scored = [node for node in nodes if node in plan.generators and node in plan.tests]
    if not scored or plan.scoring.has_all_sites:
        return plan.score_real().fid
    real_KCHW = plan.scoring.real_images(plan.config.score.samples)
    return fmean(
        plan.scoring.score_images(real_KCHW, plan.scoring.reference_of(n)).fid for n in scored
    )


def keep_private(config: RunConfig, directory: RunDirectory) -> None:
    """Closes the folder of a private run to other users, with all that it holds or will hold.

    Raises:
        RecordError: if the folder belongs to another user, who alone could close it.
    """
    if is_public(config):
        return
    try:
        make_private(directory.path)
    except OSError as error:
        raise RecordError(
            message="cannot close the run directory to other users, who could then read what it "
            f"shows of your images: {error.strerror or error}",
            at=str(directory),
            hint="choose a folder of your own, or a new one inside this one, with `--out`",
        ) from None

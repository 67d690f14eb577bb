"""A run's privacy guarantee: told before it begins, recorded, and kept by every later start."""

import hashlib
import math
from pathlib import Path
from typing import Final

import msgspec
import numpy as np
from msgspec.structs import replace

from p2pgan.config.model_kind import model_kind
from p2pgan.errors import CheckpointError, ConfigError
from p2pgan.files import is_file, write_atomic
from p2pgan.guarantee import NAME, Guarantee, described, has_open_start, stored, unit_in
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.plan import Plan
from p2pgan.plan.reading import has_secrets
from p2pgan.plan.splits import record_split
from p2pgan.record.rundir import RunDirectory
from p2pgan.stored.privacy import continued
from p2pgan.stored.splits import resumes_with_any_split

SUMS_FILES: Final = "test-statistics.*.bin"
"""The files in a private node's folder: one for each scorer that it has used."""

_ROUNDING: Final = 1e-6
"""The relative amount by which two machines may differ in the same ε."""


def promised(plan: LoadedPlan, node: str | None = None) -> Guarantee | None:
    """Returns the guarantee for the images of `node`, or by default of all nodes of `plan`.

    The result is `None` without differential privacy, and for a process without training images.
    """
    config, nodes = plan.config, [node] if node else [*plan.shards]
    if not config.privacy.is_on or not nodes or not plan.shards.keys() >= {*nodes}:
        return None
    epsilon = plan.price.epsilon(min(map(plan.units, nodes)), config.iterations)
    if not plan.price.is_once:  # steps that are repeated after a crash may use the whole budget
        epsilon = config.privacy.budget or epsilon
    return described(config, epsilon, unit_in(config, plan.dataset))


def recorded(plan: LoadedPlan, node: str | None, directory: RunDirectory) -> Guarantee | None:
    """Records a start of `node`, or with `None` of a whole simulation, and returns its guarantee.

    It records the test split too. See `recorded_in` for the guarantee.
    """
    folder = directory.path if node is None else directory.checkpoint(node).parent
    guarantee = recorded_in(folder, plan, node)
    if node is not None or not resumes_with_any_split(directory, plan.config):
        record_split(plan, node, directory)
    return guarantee


def recorded_in(folder: Path, plan: LoadedPlan, node: str | None) -> Guarantee | None:
    """Returns the record in `folder`, and writes it if this is the first start.

    A later start keeps the record. Only a larger `privacy.budget`, by which a user extends a run of
    DP-SGD, raises its ε.

    Raises:
        ConfigError: if `plan` asks for another guarantee than the recorded one, or for one
            although the run began without.
        CheckpointError: if the record cannot be read or written.
    """
    asked, kept = promised(plan, node), stored(folder)
    if asked is None:
        return None
    earlier = continued(asked, folder, plan.config)
    if not (kept or earlier) and has_open_start(folder / "events.jsonl"):
        raise ConfigError(
            message="this run began without differential privacy, and a restart cannot protect "
            "what it has already learned and sent",
            at=str(folder),
            hint="leave `privacy` unset, or start a new run in another directory",
        )
    asked = earlier or asked
    record = kept or asked
    is_same = (asked.delta, asked.unit) == (record.delta, record.unit)
    if plan.price.is_once:
        is_same = is_same and math.isclose(record.epsilon, asked.epsilon, rel_tol=_ROUNDING)
    if not is_same:
        raise ConfigError(
            message=f"this run began with {record.text}, and a restart cannot change that to "
            f"{asked.text.removeprefix('differential privacy of ')}",
            at=str(folder / NAME),
            hint="leave `privacy` and `site.together` as they were, or start a new run",
        )
    if not plan.price.is_once:
        record = replace(record, epsilon=max(record.epsilon, plan.config.privacy.budget or 0))
    if record != kept:
        write_atomic(folder / NAME, msgspec.json.encode(record), CheckpointError)
    return record


def shared_sums(plan: Plan, node: str, folder: Path) -> bytes:
    """Returns what `node` sends. New noise at each start would spend the test images' ε again.

    Raises:
        CheckpointError: if its first statistics cannot be stored in its `folder`, or read there.
    """
    if not (isinstance(plan, LoadedPlan) and has_secrets(plan.config)):
        return plan.sums(node)
    scorer = repr((plan.scorer_name, plan.scoring.scorer.features))
    path = folder / SUMS_FILES.replace("*", hashlib.sha256(scorer.encode()).hexdigest()[:8])
    if not is_file(path):
        write_atomic(path, plan.sums(node), CheckpointError)
    try:
        return path.read_bytes()
    except OSError as error:
        message = f"cannot read the statistics of the test images: {error.strerror}"
        raise CheckpointError(message=message, at=str(path)) from None


_DELTA_MAX: Final = 1e-3
"""The largest δ that gets no warning."""

_OUTLOOKS: Final = (
    (1000, "varied images that are useful for training a classifier"),
    (250, "recognizable but blurred images"),
    (80, "little more than a mean image of each class"),
    (0, "noise, and classes may be missing: bring more images, or allow a larger ε"),
)
"""The expected image quality, by the number of images per class and site divided by σ."""


def notice(
    plan: LoadedPlan, node: str | None = None, guarantee: Guarantee | None = None
) -> list[str]:
    """Returns lines that tell the user a run's guarantee, its limits, and what quality to expect.

    They cover `node`, or by default all nodes. `guarantee` is the run's record, if it has one
    already. Without differential privacy there are no lines.
    """
    config, nodes = plan.config, [node] if node else [*plan.shards]
    guarantee = guarantee or promised(plan, node)
    if guarantee is None:
        return []
    unit = guarantee.unit
    lines = [guarantee.text, f"ε does not cover: {'; '.join(guarantee.not_covered)}"]
    if guarantee.delta > _DELTA_MAX:
        lines.append(
            f"warning: δ = {guarantee.delta:g} allows that share of the {unit}s to be revealed "
            "outright; choose a `privacy.delta` well below 1 divided by their number"
        )
    if config.start_from is not None:
        lines.append("warning: ε does not cover the images on which `--from` was trained")
    if not model_kind(config.model).traits.is_private:
        how = f"it trains by DP-SGD with the loss `{config.train.loss}`, without the tuned defaults"
        better = "`train` and `simulate` do far better if you leave `model` unset"
        return [*lines, f"{how}; expect poor images. With `privacy.epsilon`, {better}"]
    counts = []
    for one in nodes:
        shard = plan.shards[one]
        labels = plan.dataset.labels[shard] if plan.model.classes else np.zeros_like(shard)
        pairs = np.unique([labels, plan.dataset.patients_of(shard)], axis=1)
        counts += np.unique(pairs[0], return_counts=True)[1].tolist()
    usual = int(np.median(counts))
    outlook = next(text for least, text in _OUTLOOKS if usual / config.privacy.noise >= least)
    if (least := 25 * config.privacy.noise) > min(counts):
        lines.append(f"warning: a class with under {least:,.0f} {unit}s at a site may be left out")
    return [*lines, f"with about {usual:,} {unit}s of a class at a site, expect {outlook}"]

"""What a new run takes from the checkpoint that it starts from, and what it cannot change."""

from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path
from typing import Any, Final

import msgspec

from p2pgan.config.image_form import COMMON_READING, MASK_KEYS, ReadingPlan, plan_of
from p2pgan.config.model_kind import model_kind
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import RUN_TABLE, config_from, flat, merge, nested, read_tables, value_of
from p2pgan.errors import CheckpointError, ConfigError
from p2pgan.gan.checkpoint import Checkpoint, about_of, encode, load
from p2pgan.gan.checkpoint_header import CheckpointHeader
from p2pgan.gan.models import BUILT_IN, model
from p2pgan.mixing.algorithms import ALGORITHMS
from p2pgan.plan.fingerprint import fingerprint_of
from p2pgan.record.rundir import EARLIER, RunDirectory, earlier_runs
from p2pgan.text.wording import names_text

OF_CLASSES: Final = ("classes", "train.conditional", "train.projection")

OF_PATIENTS: Final = ("site.min_patients", "site.together")
"""How a site protects its patients. Each site keeps its own values."""

COMMON_KEYS: Final = (*OF_CLASSES, *COMMON_READING, *MASK_KEYS)
"""What all sites take from the checkpoint that they start from."""

_KEYS: Final = (*COMMON_KEYS, *OF_PATIENTS, "withdrawn_slots", "algorithm", "batch_size")


def carried_settings(config: RunConfig) -> dict[str, Any]:
    """Returns what the checkpoints of a run carry, by dotted key."""
    values = {key: value_of(config, key) for key in _KEYS}
    return {key: value for key, value in values.items() if value is not None}


def carried_config(settings: Mapping[str, Any], at: str) -> RunConfig:
    """Returns a configuration with only the settings that a checkpoint may carry.

    Raises:
        ConfigError: if one of them is invalid.
    """
    return config_from(merge(*(nested(k, settings[k]) for k in _KEYS if k in settings)), at=at)


def for_other_site(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Returns carried settings without what is one site's own.

    Gray windows are common only with the units that they lead to.
    """
    common = {key: value for key, value in settings.items() if key not in OF_PATIENTS}
    if "site.units" not in common:
        plan = plan_of(common.pop("site.plan", ""))
        if plan and plan.plane:
            common["site.plan"] = str(ReadingPlan({}, plan.plane))
    return common


SHAPING: Final = {
    "size": "its size",
    "site.color": "its color",
    "model": "its model",
    "masks": "whether it makes masks",
    "mask_labels": "the labels of its masks",
    "train.conditional": "whether it has classes",
    "train.projection": "how it is told the classes",
}
"""The settings that shape the networks, each with the words for what it decides."""


def header_of_start(config: RunConfig) -> CheckpointHeader | None:
    """Returns the header of the checkpoint `start_from`, if that is set and can be read."""
    return about_of(Path(config.start_from).expanduser()) if config.start_from else None


def is_built_in(about: CheckpointHeader) -> bool:
    """Returns whether a checkpoint's header is enough to build a model that can go on with it."""
    kind = model_kind(about.model)
    return about.model in BUILT_IN or (kind.side > 0 and not kind.traits.is_private)


def earlier_config(checkpoint: str | Path | None) -> RunConfig | None:
    """Returns the settings that a checkpoint carries, or else those of the run that it lies in.

    Raises:
        ConfigError: if they are invalid.
    """
    path = Path(checkpoint or "").expanduser()
    if not checkpoint or (about := about_of(path)) is None:
        return None
    if about.settings:
        return carried_config(about.settings, str(path))
    run_toml = RunDirectory(path.resolve().parent.parent.parent).run_toml
    tables = read_tables(run_toml) if run_toml.is_file() else {}
    is_its_run = tables.get(RUN_TABLE, {}).get("name") == about.run
    return carried_config(flat(tables), str(run_toml)) if is_its_run else None


def inherited(earlier: RunConfig, config: RunConfig, given: Collection[str]) -> dict[str, Any]:
    """Returns the `earlier` run's settings that `config` takes, unless they are `given`."""
    keys = [*OF_CLASSES, *_changed(earlier, MASK_KEYS)]
    if earlier.site.aspect:  # that run has read users' images
        keys += ["site.fit", "site.aspect"]
        rest = {*COMMON_READING, *OF_PATIENTS} - {"site.together", *keys}
        if {*given} & {"site.window", "site.axis"}:  # the plan and the units follow from these
            rest -= {"site.plan", "site.units"}
        keys += _changed(earlier, sorted(rest))
    values = {key: value_of(earlier, key) for key in keys}
    return {key: [*one] if isinstance(one, tuple) else one for key, one in values.items()}


def _changed(config: RunConfig, keys: Iterable[str]) -> list[str]:
    return [key for key in keys if value_of(config, key) != value_of(RunConfig(), key)]


def cannot_change(what: str, at: str) -> ConfigError:
    """Returns the error for a change that no trained generator survives."""
    return ConfigError(
        message=f"a trained generator cannot change {what}",
        at=at,
        hint="leave that as it was, or begin a new generator: without `--from`, or in a group "
        "with `p2pgan overlay new GROUP --fresh`",
    )


def check_unchanged(before: Mapping[str, Any], now: Mapping[str, Any]) -> None:
    """Raises `ConfigError` if a setting that shapes the networks is in both, and differs."""
    for key, name in SHAPING.items():
        was, value = (_spelled(key, one.get(key)) for one in (before, now))
        if was and value and was != value:
            raise cannot_change(f"{name}: `{key}` was {was}, and is now {value}", key)


def _spelled(key: str, value: Any) -> str:
    """Returns a value as `--set` takes it, or "" if it leaves the choice open."""
    if value in (None, "auto"):
        return ""
    if key == "model" and (kind := model_kind(value)).side:  # slots and labels follow from the run
        return kind.with_slots(0).name.partition("-masks")[0]
    return ",".join(map(str, value)) if isinstance(value, list | tuple) else str(value).lower()


def check_fits(config: RunConfig, given: Collection[str]) -> None:
    """Raises `ConfigError` if the user asks for networks that `start_from` cannot become."""
    about = header_of_start(config)
    if about is None or not is_built_in(about):
        return
    channels, side, _ = model(about.model).image_shape
    before = {"model": about.model, "size": side, "site.color": "color" if channels > 1 else "gray"}
    earlier = earlier_config(config.start_from)
    if earlier and model(about.model).sites:
        before["train.conditional"] = earlier.train.conditional
        if len(earlier.mask_labels) != len(config.mask_labels):  # other values may mean the same
            before["mask_labels"] = earlier.mask_labels
    check_unchanged(before, {key: value_of(config, key) for key in before if key in given})


def renames_classes(config: RunConfig, known: Collection[str], named: Collection[str]) -> bool:
    """Returns whether `named` gives other names to the labels of a model that cannot add any."""
    is_fixed = not model_kind(config.model).traits.gathers_classes
    return is_fixed and len(named) == len(known) and {*named} != {*known}


def with_new_classes(config: RunConfig, known: tuple[str, ...], found: Iterable[str]) -> list[str]:
    """Returns the classes of a run that goes on with the `known` ones, which keep their labels.

    Raises:
        ConfigError: if some of those `found` are new, and the model cannot learn more.
    """
    added = [name for name in found if name not in known]
    if added and not model_kind(config.model).traits.gathers_classes:
        what = f"its classes unless it is a `joint-` model, and it lacks {names_text(added)}"
        raise cannot_change(what, "classes")
    return [*known, *added]


@dataclass(frozen=True)
class StartFile:
    """A checkpoint without its state for resuming, and with the settings that it needs."""

    header: CheckpointHeader
    networks: Checkpoint

    @classmethod
    def read(cls, path: Path) -> StartFile:
        """Reads a checkpoint of any model.

        Raises:
            P2PGanError: if it is damaged, has no generator, or has diverged.
        """
        saved, header = load(path, None), about_of(path)
        vectors = {**saved.vectors, "G": saved.generator}
        if header is None or not all(vector_P.isfinite().all() for vector_P in vectors.values()):
            message = "the checkpoint has diverged: its weights are not finite"
            raise CheckpointError(message=message, at=str(path))
        if earlier := earlier_config(path):
            header = msgspec.structs.replace(header, settings=carried_settings(earlier))
        bare = replace(saved, vectors=vectors, ema=None, kept={}, state=b"", rating=None)
        return cls(header, bare)

    @cached_property
    def fingerprint(self) -> str:
        return fingerprint_of(self.networks.generator)

    def after(self, earlier: int) -> StartFile:
        """Returns it with the iterations of `earlier` editions counted in, for sites that join."""
        networks = replace(self.networks, iterations=self.networks.iterations + earlier)
        return StartFile(self.header, networks)

    def content(self) -> bytes:
        return encode(self.networks, self.header)

    def for_neighbor(self, algorithm: str) -> StartFile:
        """Returns what may leave the site in a run of this algorithm.

        A discriminator does so only if both the earlier run and this one exchange theirs.
        """
        settings, vectors = self.header.settings or {}, {**self.networks.vectors}
        for name in (algorithm, settings.get("algorithm", "")):
            if name not in ALGORITHMS or "D" not in ALGORITHMS[name].mixed:
                vectors.pop("D", None)
        header = msgspec.structs.replace(self.header, settings=for_other_site(settings))
        told = {"outcome": "leak", "check": "attacks", "text": "has found a leak in it"}
        sites = (one.get("sites") or [self.header.node] for one in self.networks.findings)
        findings = tuple(told | {"sites": own} for own in sites)  # without their images' digests
        bare = replace(self.networks, vectors=vectors, local=b"", findings=findings)
        return StartFile(header, bare)


START_ITERATIONS: Final = "start_iterations"
"""The entry of the table `[run]` that says for how long an agreed start had been trained."""


def earlier_iterations(directory: RunDirectory, config: RunConfig) -> int:
    """Returns for how long the generator that a run has started from was trained, in all editions.

    A site that has joined late lacks the runs of the first editions. It was told their sum with the
    start, and has noted that in `run.toml`.
    """
    told: int = directory.read_run_toml().get(RUN_TABLE, {}).get(START_ITERATIONS, 0)
    return max(told, _iterations_at_site(directory, config))


def _iterations_at_site(directory: RunDirectory, config: RunConfig) -> int:
    """Adds up the iterations of the site's own runs that have led to a run's start."""
    home = directory.path.resolve()
    home = home.parent.parent if home.parent.name == EARLIER else home
    results: dict[str, tuple[int, RunDirectory]] = {}
    for run in earlier_runs(RunDirectory(home)) if config.start_fingerprint else ():
        for path in run.path.glob("nodes/*/checkpoint.safetensors"):
            with suppress(CheckpointError):
                saved = load(path, None)
                results[fingerprint_of(saved.generator)] = saved.iterations, run
    total, fingerprint = 0, config.start_fingerprint
    while fingerprint in results:
        iterations, directory = results.pop(fingerprint)
        total += iterations
        fingerprint = read_tables(directory.run_toml).get("start_fingerprint", "")
    # The path in a daemon's settings names the start of whichever edition is the latest.
    given = None if config.start_fingerprint else config.start_from
    start = about_of(Path(given).expanduser() if given else directory.start)
    return total + (start.iterations if start else 0)

"""Parses and checks the options that say where and how a comparison's jobs run."""

import re
from collections.abc import Mapping
from typing import Final, Literal, NamedTuple

from p2pgan.errors import ConfigError, unknown_name

EngineName = Literal["slurm", "local"]
ENGINES: Final[tuple[EngineName, ...]] = ("slurm", "local")

RESERVED: Final = {
    **dict.fromkeys(
        ("cpus-per-task", "cpus-per-gpu"), "use `--set engine.threads=N` for N cores per job"
    ),
    **dict.fromkeys(
        ("nodes", "ntasks", "ntasks-per-node", "ntasks-per-gpu"),
        "omit it; each run is a single task",
    ),
    **dict.fromkeys(("requeue", "no-requeue"), "omit it; jobs are requeued, and go on"),
    **dict.fromkeys(("output", "error", "open-mode"), "omit it; the logs go to `jobs/`"),
    "array": "use `--jobs` to limit how many jobs run at once",
    **dict.fromkeys(("job-name", "chdir", "signal", "clusters", "wrap"), ""),
    **dict.fromkeys(("wait", "parsable", "quiet", "test-only"), ""),
}
"""Options of `sbatch` that would break the jobs or their monitoring, each with a hint."""

_TIME: Final = re.compile(r"(\d+-)?\d+(:\d+){0,2}|(?i:infinite|unlimited)")


class Cluster(NamedTuple):
    """Where a comparison's jobs run (Slurm or local), how many at once, and `sbatch` options."""

    engine: EngineName
    jobs: int | None = None
    """The number of jobs that run at once; `None` leaves it to the engine."""
    sbatch: Mapping[str, str] = {}
    """Long options of `sbatch`, without their dashes; a flag's value is empty."""

    @property
    def asks_for_gpus(self) -> bool:
        counts = [value for key, value in self.sbatch.items() if key.startswith("gpus")]
        return any(count != "0" for count in counts) or "gpu" in self.sbatch.get("gres", "")

    def device_for(self, asked: str) -> str:
        """Returns the device on which a job will train, whatever the submitting machine has."""
        if asked != "auto":
            return asked
        return "cuda" if self.asks_for_gpus else "cpu"


def cluster_from(engine: object, jobs: object, sbatch: object) -> Cluster | None:
    """Validates the values of `--cluster`, `--jobs` and `--sbatch`, and combines them.

    Returns `None` if `--cluster` is not given, which means training in this process.

    Raises:
        ConfigError: for a value that is invalid or would have no effect.
    """
    if engine is not None and engine not in ENGINES:
        raise unknown_name(ConfigError, "an engine", str(engine), ENGINES, "--cluster")
    if sbatch is not None and not isinstance(sbatch, Mapping):
        raise ConfigError(expected="a dictionary of options", got=f"`{sbatch}`", at="--sbatch")
    if sbatch and engine != "slurm":
        raise ConfigError(message="`--sbatch` needs `--cluster slurm`", at="--sbatch")
    if jobs is not None and (type(jobs) is not int or jobs < 1):
        raise ConfigError(expected="a whole number of at least 1", got=f"`{jobs}`", at="--jobs")
    if engine is None:
        if jobs is not None:
            raise ConfigError(
                message="`--jobs` needs `--cluster local` or `--cluster slurm`", at="--jobs"
            )
        return None
    options: dict[str, str] = {}
    for given, value in (sbatch or {}).items():
        key = str(given).removeprefix("--").replace("_", "-")
        if key in options:
            raise ConfigError(message="this option is given twice", at=f"--sbatch {key}")
        options[key] = _checked(key, value)
    return Cluster("slurm" if engine == "slurm" else "local", jobs, options)


def _checked(key: str, value: object) -> str:
    """Validates one `sbatch` option, and returns its value as text (empty for a flag).

    It rejects only options and values that could break the batch script or the jobs.
    """
    at = f"--sbatch {key}"
    if not re.fullmatch(r"[a-z][a-z-]+", key):
        expected = "a long option of `sbatch`, such as `partition=gpu`"
        raise ConfigError(expected=expected, got=f"`{key}`", at="--sbatch")
    for name, hint in RESERVED.items():
        if name.startswith(key):  # `sbatch` takes abbreviations
            raise ConfigError(message=f"p2pgan reserves Slurm's option `{name}`", at=at, hint=hint)
    text = "" if value is True else str(value)
    is_plain = value is True or (type(value) in (str, int) and text != "")
    if not is_plain or not text.isprintable() or "'" in text:
        expected = "a number, or one line of text without single quotes"
        raise ConfigError(expected=expected, got=f"`{text}`" if text else "nothing", at=at)
    if key == "time" and not _TIME.fullmatch(text):
        raise ConfigError(expected="minutes, `H:MM:SS` or `DAYS-HOURS`", got=f"`{text}`", at=at)
    return text

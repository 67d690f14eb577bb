"""The networks that daemons start from, as a file that one site can hand to another."""

from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path

import msgspec

from p2pgan.config._inherited import carried_settings, for_other_site
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import read_tables
from p2pgan.errors import CheckpointError
from p2pgan.gan.checkpoint import Checkpoint, CheckpointHeader, about_of, encode, load
from p2pgan.mixing.algorithms import ALGORITHMS
from p2pgan.record._earlier import EARLIER, earlier_runs
from p2pgan.record.rundir import RunDirectory
from p2pgan.run._fingerprint import fingerprint_of
from p2pgan.run._inheritance import earlier_config


@dataclass(frozen=True)
class StartFile:
    """A checkpoint without its state for resuming, and with the settings that it needs."""

    header: CheckpointHeader
    networks: Checkpoint

    @classmethod
    def read(cls, path: Path) -> "StartFile":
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

    def content(self) -> bytes:
        return encode(self.networks, self.header)

    def for_neighbor(self, algorithm: str) -> "StartFile":
        """Returns what may leave the site in a run of this algorithm.

        A discriminator does so only if both the earlier run and this one exchange theirs.
        """
        settings, vectors = self.header.settings or {}, {**self.networks.vectors}
        for name in (algorithm, settings.get("algorithm", "")):
            if name not in ALGORITHMS or "D" not in ALGORITHMS[name].mixed:
                vectors.pop("D", None)
        header = msgspec.structs.replace(self.header, settings=for_other_site(settings))
        return StartFile(header, replace(self.networks, vectors=vectors, local=b""))


def earlier_iterations(directory: RunDirectory, config: RunConfig) -> int:
    """Returns for how long the generator that a run has started from was trained, in all editions.

    Of the editions before a site has joined, it knows at most the last one.
    """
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

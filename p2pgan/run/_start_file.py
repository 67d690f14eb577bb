"""The networks that daemons start from, as a file that one site can hand to another."""

from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path

import msgspec

from p2pgan.config._inherited import carried_settings, for_other_site
from p2pgan.errors import CheckpointError
from p2pgan.gan.checkpoint import Checkpoint, CheckpointHeader, about_of, encode, load
from p2pgan.mixing.algorithms import ALGORITHMS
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

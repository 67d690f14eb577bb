"""Names and lists the earlier results that a run directory of daemons keeps."""

from typing import Final

from p2pgan.config.run import RunConfig
from p2pgan.files import natural
from p2pgan.record.rundir import RunDirectory

EARLIER: Final = "earlier"
"""The folder of these results, each of which is a whole run directory."""

_UNTIL: Final = "-until-"


def earlier_name(edition: int, extended: RunConfig | None = None) -> str:
    """Names an edition's last result, or one whose run is then `extended` with `--resume`."""
    length = f"{_UNTIL}{extended.minutes or extended.iterations}" if extended else ""
    return f"edition-{edition}{length}"


def earlier_runs(directory: RunDirectory) -> list[RunDirectory]:
    """Returns the earlier results in a directory, the latest first."""

    def age(name: str) -> tuple[object, ...]:
        edition, _, length = name.partition(_UNTIL)
        return natural(edition), not length, natural(length)

    folders = (path.parent for path in directory.path.glob(f"{EARLIER}/[!.]*/run.toml"))
    return [*map(RunDirectory, sorted(folders, key=lambda path: age(path.name), reverse=True))]

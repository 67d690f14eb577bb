"""The options of a starting node that are not settings of its run."""

from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from p2pgan.types import Role

if TYPE_CHECKING:
    from p2pgan.config.run import RunConfig
    from p2pgan.record.rundir import RunDirectory


class NodeOptions(NamedTuple):
    """The options of `node start`, or the arguments of `Node`."""

    id: str | None
    role: Role
    address: str | None
    advertised: str | None
    run: str | None
    out: Path | None
    resume: bool
    http: str | None
    insecure: bool
    data: str | None = None

    def named(self, config: RunConfig) -> NodeOptions:
        """Returns a copy in which a missing `id` is taken from the folder `config.keys`.

        That works if the overlay lists exactly one of its keys, or it holds only one key pair.
        """
        from p2pgan.daemon.network.keys import id_by_key
        from p2pgan.overlay.group_file import listed_in

        if self.id is not None or self.role is Role.coordinator or config.keys in ("auto", "none"):
            return self
        return self._replace(id=id_by_key(Path(config.keys), listed_in(config.overlay)))

    def resumed(self, directory: RunDirectory) -> NodeOptions:
        """Returns a copy in which a missing `id` is taken from the run directory to resume.

        That works if exactly one node has a log there.
        """
        logs = [log for log in directory.event_files() if log != directory.events]
        if self.id is not None or len(logs) != 1:
            return self
        return self._replace(id=logs[0].parent.name)

    def local(self, config: RunConfig) -> RunConfig:
        """Returns `config` with the options `data` and `http` applied, where they are set."""
        from msgspec.structs import replace

        if self.data is not None:
            config = replace(config, data=self.data)
        if self.http is None:
            return config
        return replace(config, daemon=replace(config.daemon, http=self.http))

    def check_places(self, member: str | None) -> None:
        """Checks the syntax of `--address`, `--advertise` and the `--join` address `member`.

        Raises:
            OverlayError: for a malformed address, naming its option.
        """
        from p2pgan.overlay.addresses import check_address, check_place

        if self.address is not None:
            check_place(self.address, "--address")
        for other, option in ((self.advertised, "--advertise"), (member, "--join")):
            if other is not None:
                check_address(other, option)

"""What a daemon brings along when it starts: its edition, its keys and its earlier training."""

from collections.abc import Collection, Iterator
from dataclasses import dataclass, field
from pathlib import Path

from p2pgan.api.agreed_start import AgreedStart
from p2pgan.api.edition_at_site import EditionAtSite
from p2pgan.api.protection import Account, carried_account, write_account
from p2pgan.config.editions import edition_number
from p2pgan.config.run import RunConfig
from p2pgan.daemon.earlier import is_locked, keep_copy
from p2pgan.daemon.local import local_of
from p2pgan.daemon.network.keys import Keyring, earlier_key_files, folder_of, overridden
from p2pgan.data.images.sources import Survey
from p2pgan.data.types import Say
from p2pgan.errors import TransportError
from p2pgan.overlay.group_file import is_group, listed_in
from p2pgan.plan.experiment import Experiment
from p2pgan.plan.inheritance import earlier_config
from p2pgan.plan.resume import stored_config
from p2pgan.protocol.links.meeting import Meeting
from p2pgan.record.rundir import RunDirectory, earlier_name
from p2pgan.results.finished import is_result, stored_outcome
from p2pgan.text.escaping import printable
from p2pgan.text.wording import names_text


@dataclass(kw_only=True)
class Arrival:
    """One start of a node that the overlay lists. Nothing is written before `make_room`."""

    node: str
    waits: bool
    """Whether it stays in the meeting until all nodes are ready."""
    edition: EditionAtSite | None = None
    start: AgreedStart | None = None
    old_keys: dict[str, int] = field(default_factory=dict)
    """The key files that admit nobody, as `earlier_key_files` gives them."""
    start_choice: str = ""
    """The digest of the `--from` with which the node has begun this run."""
    extended: tuple[RunDirectory, str] | None = None
    """The finished run that `--resume` trains further, and the name under which it is kept."""
    account: Account = field(default_factory=dict)

    @classmethod
    def new(
        cls, config: RunConfig, node: str, edition: EditionAtSite | None, say: Say
    ) -> "Arrival":
        """Returns the first start of a node in a run."""
        arrival = cls(node=node, waits=config.daemon.start_wait_s > 0, edition=edition)
        if edition is not None:
            for line in edition.news(config):
                say(printable(line))
            if folder := _key_folder(config, edition.out):
                readers = config.daemon.readers
                arrival.old_keys = earlier_key_files(folder, edition.group, node, readers)
        is_free = "start_fingerprint" in config.daemon.may_differ and not arrival.continues
        if not is_free:
            arrival.start = AgreedStart(config, edition, say)
            arrival.start_choice = arrival.start.choice
        return arrival

    @classmethod
    def resumed(
        cls, config: RunConfig, node: str, run: RunDirectory, given: Collection[str]
    ) -> "Arrival":
        """Returns a later start. A node that only hands out its result waits for nobody."""
        stored, outcome = stored_config(run), stored_outcome(run, node)
        is_longer = (config.minutes, config.iterations) != (stored.minutes, stored.iterations)
        asked = outcome and (outcome.asked_s or outcome.iterations_asked)
        is_done = is_result(outcome) and asked == (60 * (config.minutes or 0) or config.iterations)
        has_own_wait = "daemon.wait_s" in given and "daemon.start_wait_s" not in given
        waits = config.daemon.start_wait_s > 0 and not (is_done or has_own_wait)
        local, name = local_of(run, node), earlier_name(edition_number(stored.edition) or 1, stored)
        return cls(
            node=node,
            waits=waits and not is_locked(run, node),
            old_keys=local.old_keys if local else {},
            start_choice=local.start_choice if local else "",
            extended=(run, name) if is_longer and is_result(outcome) else None,
        )

    @property
    def continues(self) -> bool:
        """Whether the node begins an edition that goes on with the group's generator."""
        return self.edition is not None and self.edition.history.continues

    @property
    def replaces_run(self) -> bool:
        return self.edition is not None and self.edition.replaces_run

    def key_lines(self, config: RunConfig, out: Path | None) -> Iterator[str]:
        """Yields lines that name everyone who may connect to a node of a group."""
        group, folder = listed_in(config.overlay), _key_folder(config, out)
        if group is None or not is_group(group) or folder is None:
            return
        keys = Keyring(folder, self.node, group.public_keys, old=self.old_keys)
        admitted = {*keys.nodes()} - {self.node}
        members, guests = admitted & {*group.nodes}, admitted - {*group.nodes}
        more = f"; by their key files also {names_text(guests, len(guests))}" if guests else ""
        yield f"may connect: {names_text(members, len(members)) or 'no site'}{more}"
        if shut_out := {*group.nodes} - {*keys.nodes()}:
            yield f"warning: {keys.folder} has no valid key file of {names_text(shut_out)}"
        if stale := overridden(keys, group):
            yield (
                f"warning: the files in {keys.folder} replace the group's keys of "
                f"{names_text(stale)}; delete those files unless they are newer"
            )
        if ignored := self.old_keys.keys() - {*guests, *stale}:
            yield (
                f"note: the key files of {names_text(ignored)} are from before this run, so they "
                "admit nobody; to let such a site join, write its file again while this node runs"
            )

    def review(self, experiment: Experiment, sites: Collection[Survey], say: Say) -> None:
        """Says how the `sites`' classes have changed, and checks the run's privacy budget."""
        config = experiment.config
        earlier = earlier_config(config.start_from) if self.start else None
        if earlier and earlier.classes and (added := {*config.classes} - {*earlier.classes}):
            say(f"new classes: {names_text(added)}")
        held = {name for site in sites for name in site.labels}
        if earlier and held and (lacking := {*earlier.classes} - held):
            say(f"classes that no site trains on now: {names_text(lacking)}")
        if self.edition is None or self.node not in experiment.shards:
            return
        past = [
            (one.directory.checkpoint(self.node).parent, one.config) for one in self.edition.past
        ]
        self.account = carried_account(experiment, self.node, past)
        self.edition.check_account(has_found_one=bool(self.account))
        if self.account and experiment.price.is_once:
            say(
                "note: this site's privacy budget is spent, so it sends its earlier statistics "
                "again, whatever has become of its images since"
            )

    def check_company(self, meeting: Meeting) -> None:
        """Raises `P2PGanError` if the wait has ended without nodes that this one can go on with."""
        if meeting.is_alone and self.waits and (self.continues or self.extended):
            raise TransportError(
                message="no other site has come, so the last result stays as it is",
                at=f"node `{self.node}`",
                hint="check that all sites have the same group file, and start again with them",
            )
        if self.start is not None:
            self.start.check_same(meeting.start)

    def make_room(self) -> None:
        """Keeps the result that the directory holds, before this start changes anything there."""
        if self.edition is not None:
            self.edition.make_room()
        if self.extended is not None:
            keep_copy(*self.extended)

    def move_in(self, directory: RunDirectory) -> None:
        write_account(self.account, directory.checkpoint(self.node).parent)


def _key_folder(config: RunConfig, out: Path | None) -> Path | None:
    """Returns the folder of a node's keys. A run without `--out` is new, and holds none."""
    if out is None and config.keys == "auto":
        return None
    return folder_of(config.keys, RunDirectory(out or Path()).keys)

"""What a daemon brings along when it starts: its edition, its keys and its earlier generator."""

import hashlib
import os
from collections.abc import Collection, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from p2pgan.api.edition_at_site import EditionAtSite, PastRun
from p2pgan.api.protection import Account, carried_account, write_account
from p2pgan.config.model_kind import model_kind
from p2pgan.config.run import RunConfig
from p2pgan.config.sites import edition_number
from p2pgan.daemon.earlier import is_locked, keep_copy
from p2pgan.daemon.local import local_of
from p2pgan.daemon.network.keys import Keyring, earlier_key_files, folder_of, overridden
from p2pgan.data.images.sources import Survey
from p2pgan.data.types import Say
from p2pgan.errors import CheckpointError, ConfigError, P2PGanError, TransportError
from p2pgan.files import write_atomic
from p2pgan.mixing.algorithms import algorithm
from p2pgan.overlay.group_file import is_group, listed_in
from p2pgan.plan.inheritance import StartFile, earlier_config
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.start import stored_config
from p2pgan.protocol.links.handover import Giver
from p2pgan.protocol.links.meeting import Meeting
from p2pgan.protocol.messages import Start
from p2pgan.record.rundir import RunDirectory, check_erased, earlier_name
from p2pgan.results.finished import is_result, stored_outcome
from p2pgan.temporary import temporary_folder
from p2pgan.text.escaping import printable
from p2pgan.text.wording import names_text
from p2pgan.types import COORDINATOR

_UNUSABLE: Final = {"diverged", "collapsed", "out_of_line"}
"""The problems after which a run's networks are worse to go on with than new ones."""


class AgreedStart:
    """What one node starts from. It begins as the node's own best generator, if it has any."""

    def __init__(self, config: RunConfig, edition: EditionAtSite | None, say: Say) -> None:
        """Raises `P2PGanError` if `--from` cannot be read, or contradicts the group file."""
        self._config, self._say = config, say
        self.continues = edition is not None and edition.history.continues
        self.file: StartFile | None = None
        self.offer: Start | None = None
        """What this node proposes to the others."""
        self._source, self._is_agreed = f"from {config.start_from}", False
        self._run: PastRun | None = None
        self._edition = edition
        self.choice = ""
        """A digest of what `--from` names, by which a next edition knows it again."""
        if config.start_from:
            self._take_named(Path(config.start_from).expanduser())
        elif edition and self.continues:
            self._find_own(edition)

    def _take_named(self, path: Path) -> None:
        """Offers the networks of `--from`, unless an earlier edition has gone on from them."""
        edition = self._edition
        if edition and edition.history.editions and not self.continues:
            message = "this edition of the group file begins a new generator"
            raise ConfigError(message=message, at="--from", hint="leave `--from` out")
        named = StartFile.read(path)
        self.choice = hashlib.sha256(os.fsencode(f"{named.fingerprint} {path}")).hexdigest()
        is_repeated = edition is not None and edition.has_begun_from(self.choice, path)
        if edition and is_repeated:
            self._say(
                "note: an earlier edition has begun with this `--from`, so the group goes on from "
                "its latest result; to begin there once more, name a copy of that checkpoint"
            )
            self._find_own(edition)
        if self.offer is None:
            self.file, self.offer = named, Start(not is_repeated, False, 0, 0, 0, named.fingerprint)

    def _find_own(self, edition: EditionAtSite) -> None:
        """Takes the site's latest result, or its latest networks if it has never had a result."""
        runs = edition.of_this_generator
        for run in runs:
            try:
                self._consider(run, edition.node)
            except P2PGanError as error:
                self._say(f"warning: the networks of edition {run.number} are unusable: {error}")
            if self.offer and self.offer.is_result:
                break
        latest = runs[0].directory.checkpoint(edition.node) if runs else None
        if self.offer and latest and latest.is_file() and runs[0] is not self._run:
            self._say(
                f"warning: this site's last training has no result, so it offers an earlier one; "
                f"to go on with that training, start again with `--from {printable(str(latest))}`"
            )

    def _consider(self, run: PastRun, node: str) -> None:
        path, config = run.directory.checkpoint(node), run.config
        is_worker = node != COORDINATOR and algorithm(config.algorithm).has_coordinator
        needs_none = node != COORDINATOR and algorithm(self._config.algorithm).is_split
        if needs_none or not path.is_file() or model_kind(config.model).traits.is_private:
            return
        check_erased(run.directory)
        outcome = stored_outcome(run.directory, node)
        if outcome and _UNUSABLE & {problem.code for problem in outcome.problems}:
            return
        file = StartFile.read(path)
        # A worker's checkpoint holds its own update instead of the result.
        has_ended = bool(file.header.outcome or file.networks.withdrawn_slots)
        is_whole = is_result(outcome) and has_ended and not is_worker
        length = round(60 * config.minutes) if config.minutes else config.iterations
        withdrawals = len(file.networks.withdrawn_slots)
        offer = Start(False, is_whole, run.number, withdrawals, length, file.fingerprint)
        if self.offer is None or offer.is_result:
            self.file, self.offer, self._run = file, offer, run
            state = "result" if is_whole else "unfinished training"
            self._source = f"the {state} of edition {run.number} in {run.directory}"

    @property
    def fingerprint(self) -> str:
        return self.file.fingerprint if self.file else ""

    def agree(self, fingerprint: str, unheard: Collection[str]) -> bool:
        """Takes what the nodes have agreed on, and returns whether this one must fetch it.

        Raises:
            P2PGanError: if that is not what `--from` names, or nobody has the group's generator.
        """
        self._is_agreed = True
        if self.offer and self.offer.is_chosen:
            self.check_same(fingerprint)
        if self.continues and not fingerprint and not self._is_fitted_anew:
            raise self._no_generator(unheard)
        if fingerprint == self.fingerprint:
            return False
        self.file, self._source = None, "from a neighbor"
        return True

    def _no_generator(self, unheard: Collection[str]) -> P2PGanError:
        if unheard:
            return TransportError(
                message=f"no site that has come has the group's generator, and "
                f"{names_text(unheard)} did not come",
                at=self._config.overlay,
                hint="start this node again when they can start theirs",
            )
        return ConfigError(
            message="this edition continues the group's generator, but no site has found it",
            at=self._config.overlay,
            hint="start again with the folder of the last edition as `--out`; if there is none, "
            "the organizer begins a new generator with `p2pgan overlay new GROUP --fresh`",
        )

    def warn_of(self, agreed: Start | None) -> None:
        """Warns if the proposal that has won is not the group's latest result."""
        if agreed is None or not self.continues:
            return
        if agreed.is_chosen and self.offer and self.offer.is_result:
            if agreed.fingerprint != self.fingerprint:
                self._say(
                    f"warning: the group does not go on from {self._source}, since another site "
                    "has named other networks with `--from`"
                )
        elif not (agreed.is_chosen or agreed.is_result):
            self._say(
                "warning: no site has found a result of an earlier edition, so the group goes on "
                "from one site's own networks"
            )

    @property
    def _is_fitted_anew(self) -> bool:
        """Whether the model is a mixture, which each edition puts together from its sites."""
        past = self._edition.of_this_generator if self._edition else []
        model = past[0].config.model if past else self._config.model
        return self._config.privacy.is_on and (not model or model_kind(model).traits.is_private)

    def check_same(self, fingerprint: str) -> None:
        """Raises `ConfigError` unless the other nodes start from what this one does."""
        if fingerprint != self.fingerprint and self._is_compared:
            ours, theirs = (
                f"the generator {one}" if one else "new networks"
                for one in (self.fingerprint, fingerprint)
            )
            raise ConfigError(
                message=f"this node would start from {ours}, but another starts from {theirs}",
                at="--from",
                hint="start all nodes again, with the same `--from` or with none",
            )

    @property
    def _is_compared(self) -> bool:
        """Whether all nodes need the same start. A coordinator otherwise sends its own."""
        return self._is_agreed or not algorithm(self._config.algorithm).has_coordinator

    def accept(self, content: bytes, fingerprint: str) -> bool:
        """Takes a neighbor's file, and returns `True`, if it is whole and has this generator."""
        path = _written(content)
        try:
            file = StartFile.read(path)
        except P2PGanError:
            return False
        finally:
            path.unlink()
        if file.fingerprint == fingerprint:
            # The neighbor has no say in how this site protects its patients.
            self.file = file.for_neighbor(self._config.algorithm)
        return self.file is not None

    def giver(self, nodes: Collection[str]) -> Giver:
        content = self.file.for_neighbor(self._config.algorithm).content() if self.file else b""
        return Giver(nodes, self._config.edition, self.fingerprint, content)

    def settings(self) -> dict[str, Any]:
        """Says what the node starts from, and returns the settings for that."""
        if self.file is None and self.continues and not self._is_fitted_anew:
            raise self._no_generator(())
        if self.file is None or not self._is_compared:
            return {"start_fingerprint": ""}
        self._say(printable(f"start: the generator {self.fingerprint}, {self._source}"))
        path = _written(self.file.content())
        return {"start_fingerprint": self.fingerprint, "start_from": str(path)}


def _written(content: bytes) -> Path:
    """Returns a file that lasts as long as the process, whatever becomes of its directory."""
    path = temporary_folder() / "start.safetensors"
    write_atomic(path, content, CheckpointError)
    return path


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

    def review(self, plan: LoadedPlan, sites: Collection[Survey], say: Say) -> None:
        """Says how the `sites`' classes have changed, and checks the run's privacy budget."""
        config = plan.config
        earlier = earlier_config(config.start_from) if self.start else None
        if earlier and earlier.classes and (added := {*config.classes} - {*earlier.classes}):
            say(f"new classes: {names_text(added)}")
        held = {name for site in sites for name in site.labels}
        if earlier and held and (lacking := {*earlier.classes} - held):
            say(f"classes that no site trains on now: {names_text(lacking)}")
        if self.edition is None or self.node not in plan.shards:
            return
        past = [
            (one.directory.checkpoint(self.node).parent, one.config) for one in self.edition.past
        ]
        self.account = carried_account(plan, self.node, past)
        self.edition.check_account(has_found_one=bool(self.account))
        if self.account and plan.price.is_once:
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

"""What a daemon brings along when it starts: its edition, its keys and the runs before it."""

import hashlib
import os
from collections.abc import Collection, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, NamedTuple

from p2pgan.config.model_kind import model_kind
from p2pgan.config.run import RunConfig
from p2pgan.config.sites import edition_number
from p2pgan.config.toml import config_from, value_of
from p2pgan.daemon.directory import local_of, node_settings
from p2pgan.daemon.earlier import check_stopped, is_locked, keep_copy, set_aside
from p2pgan.daemon.network.keys import Keyring, earlier_key_files, folder_of, overridden
from p2pgan.daemon.start.protection import (
    Account,
    Note,
    carried_account,
    check_agreed,
    check_still_private,
    has_account,
    write_account,
)
from p2pgan.data.surveys import Survey
from p2pgan.errors import CheckpointError, ConfigError, P2PGanError, RecordError, TransportError
from p2pgan.files import write_atomic
from p2pgan.mixing.algorithms import algorithm
from p2pgan.overlay.graph import Overlay
from p2pgan.overlay.group_file import (
    changes,
    code_of,
    edition_text,
    history_of,
    is_group,
    listed_in,
)
from p2pgan.paths import remembered
from p2pgan.plan.extending import stored_config
from p2pgan.plan.findings import start_file
from p2pgan.plan.inheritance import OF_PATIENTS, StartFile, earlier_config, earlier_iterations
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.protocol.links.charter import Giver
from p2pgan.protocol.links.meeting import Meeting
from p2pgan.protocol.messages import Start
from p2pgan.record.parts import is_there
from p2pgan.record.rundir import RunDirectory, check_erased, earlier_name, earlier_runs
from p2pgan.results.finished import is_result, stored_outcome
from p2pgan.stored.groups import edition_in, is_unmarked_first, names_start
from p2pgan.temporary import temporary_folder
from p2pgan.text.escaping import printable, shell_word
from p2pgan.text.notes import Say
from p2pgan.text.wording import names_text
from p2pgan.types import COORDINATOR


class PastRun(NamedTuple):
    """A run of an earlier edition in which this site has taken part."""

    directory: RunDirectory
    number: int
    config: RunConfig


class EditionAtSite:
    """Finds a node's earlier runs in its `--out`, beside that folder, and under `runs`.

    It also looks where the node has last trained with differential privacy.
    """

    def __init__(self, group: Overlay, node: str, out: Path | None) -> None:
        self.group, self.node, self.out = group, node, out
        self.code, self.history = code_of(group), history_of(group)
        self._home = None if out is None else RunDirectory(out)
        first = (*self.history.editions, self.code)[0]
        self._account_note = Note("accounts", first, node)
        noted = self._account_note.read()
        self._account_home = RunDirectory(Path(noted)) if noted else None
        self.past = sorted(self._past_runs(), key=lambda one: -one.number)
        """The latest edition comes first, and of one edition the run in `--out`."""

    @classmethod
    def of(cls, config: RunConfig, node: str, out: Path | None) -> EditionAtSite | None:
        """Returns the edition of a node's group file, or `None` if the run has none."""
        group = listed_in(config.overlay)
        if group is None or not is_group(group) or node not in group.nodes:
            return None
        return cls(group, node, out)

    def _past_runs(self) -> Iterator[PastRun]:
        if not self.history.editions:
            return
        own = [] if self._home is None else [self._home]
        folders = [Path("runs"), *(one.path.parent for one in own)]
        beside = sorted({path for one in folders for path in one.glob("*")}, reverse=True)
        seen = set()
        for top in filter(None, (*own, *map(RunDirectory, beside), self._account_home)):
            with suppress(OSError):  # it may be another user's
                for run in (top, *earlier_runs(top)):
                    is_ours = run.run_toml.is_file() and is_there(run.node_events(self.node))
                    is_new = is_ours and run.path.resolve() not in seen
                    if is_new and (number := self._number_of(run, is_own=top in own)):
                        seen.add(run.path.resolve())
                        settings = node_settings(run, self.node)
                        yield PastRun(run, number, config_from(settings, at=str(run.run_toml)))

    def _number_of(self, run: RunDirectory, *, is_own: bool = True) -> int:
        """Returns which earlier edition a directory holds, or 0 for none."""
        group, editions = _edition_in(run), self.history.editions
        if group is None or not editions:
            return 0
        if code_of(group) in editions:
            return edition_number(code_of(group))
        return int(is_own and is_unmarked_first(run, group, editions[0]))

    @property
    def of_this_generator(self) -> list[PastRun]:
        """The past runs since the last edition that has begun a new generator."""
        return [one for one in self.past if one.number >= self.history.generator_since]

    def has_begun_from(self, choice: str, path: Path) -> bool:
        """Returns whether this node was given the same `--from` in one of those runs."""
        for run in self.of_this_generator:
            local = local_of(run.directory, self.node)
            if names_start(run.config, path) or (local and local.start_choice == choice):
                return True
        return False

    def follows(self, run: RunDirectory | None) -> bool:
        """Returns whether a directory holds an earlier edition of this group."""
        return run is not None and self._number_of(run) > 0

    @property
    def replaces_run(self) -> bool:
        """Whether `--out` holds an earlier edition, which this one takes the place of."""
        return self.follows(self._home)

    def check_folder(self, run: RunDirectory | None, *, resumes: bool) -> None:
        """Raises `RecordError` if this edition can neither begin nor resume in a directory."""
        if run is None or (group := _edition_in(run)) is None:
            return
        code = code_of(group)
        if self.follows(run):
            check_stopped(run)
            return
        ours, theirs = self.history.number, edition_number(code)
        if code == self.code and not resumes and is_there(run.node_events(self.node)):
            message = f"the directory already holds a log of node `{self.node}` in edition {ours}"
            hint = "continue that run with `--resume`, or get the next edition from the organizer"
        elif self.code in history_of(group).editions:
            message = f"the group file is edition {ours}, but this site has begun edition {theirs}"
            hint = "start the node with the latest file"
        elif code != self.code and max(ours, theirs) > 1:
            message = "the directory holds a run from whose group file this one was not made"
            hint = (
                f"to keep its training, let the organizer make the next edition from "
                f"{run.overlay_json}; otherwise choose another directory with `--out`"
            )
        else:
            return
        raise RecordError(message=message, at=str(run), hint=hint)

    def make_room(self) -> None:
        """Moves an earlier edition's run in `--out` into its folder `earlier`."""
        if self._home is not None and (number := self._number_of(self._home)):
            set_aside(self._home, earlier_name(number), lambda: self.replaces_run)

    def held_settings(self, given: Collection[str]) -> dict[str, Any]:
        """Returns the settings of the site's last run that hold on, since they are not `given`."""
        if not self.past:
            return {}
        last, keys = self.past[0].config, [*OF_PATIENTS]
        if model_kind(last.model).traits.is_private:  # its statistics are sent again as they are
            keys.append("classes")
        values = {key: value_of(last, key) for key in keys if key not in given}
        return {key: value for key, value in values.items() if value != value_of(RunConfig(), key)}

    def news(self, config: RunConfig) -> Iterator[str]:
        """Yields lines on this edition, and on all that differs from the site's last run."""
        if self.history.editions:
            yield edition_text(self.group)
        if not self.past:
            return
        last = self.past[0]
        lines = [*changes(_edition_in(last.directory) or self.group, self.group)]
        before = remembered(last.directory.path, self.node)
        if before and config.data and Path(before) != Path(config.data).expanduser().absolute():
            lines.append(f"this site's images are in {config.data}, and were in {before}")
        yield from (f"since edition {last.number}: {line}" for line in lines)

    def check_protection(self, config: RunConfig, excused: Collection[str]) -> None:
        """Raises `ConfigError` if the site is less protected than in its last run.

        The `excused` settings may be weaker, such as those that the site has given itself.
        """
        if not self.past:
            return
        if any(has_account(one.directory, self.node) for one in self.past):
            check_still_private(config)
        last = self.past[0]
        check_agreed(last.config, config, excused, f"in edition {last.number}")

    def check_account(self, *, has_found_one: bool) -> None:
        """Raises `RecordError` if a new run would spend a privacy budget for the second time."""
        home, past = self._account_home, {one.directory.path.resolve() for one in self.past}
        if home is None or home.path in past:
            return
        if not (home.run_toml.is_file() or earlier_runs(home)):
            if has_found_one:  # the folder was moved
                return
            message = "this site's privacy account for this group is lost with this folder"
            hint = (
                "give the folder's new place or a backup as `--out`; to spend the budget once "
                f"more, which adds to the ε that is spent, delete {self._account_note.path}"
            )
        elif has_account(home, self.node) and not (self.out and self.out.resolve() == home.path):
            message = "this site has spent its privacy budget for this group in another folder"
            hint = f"go on there, with `--out {shell_word(home.path)} --resume`"
        else:
            return
        raise RecordError(message=message, at=str(home), hint=hint)

    def note_account(self, run: RunDirectory) -> None:
        """Remembers where the site's privacy account is. Raises `RecordError` if that fails."""
        try:
            self._account_note.write(str(run.path.resolve()))
        except RecordError as error:
            hint = "it guards the privacy budget, so set `XDG_STATE_HOME` to a folder that lasts"
            raise error.changed(hint=hint) from None


def _edition_in(run: RunDirectory) -> Overlay | None:
    with suppress(P2PGanError):
        return edition_in(run)
    return None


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
        named = start_file(path, edition.node if edition else "")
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
        file = start_file(path, node).after(earlier_iterations(run.directory, config))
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
class NodeStart:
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
    ) -> NodeStart:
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
    ) -> NodeStart:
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

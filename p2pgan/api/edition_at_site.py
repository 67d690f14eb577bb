"""One edition of a group at one site: the runs that came before it, and what holds on from them."""

from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

from p2pgan.api.protection import Note, check_agreed, check_still_private, has_account
from p2pgan.config.inherited import OF_PATIENTS
from p2pgan.config.model_kind import model_kind
from p2pgan.config.run import RunConfig
from p2pgan.config.sites import edition_number
from p2pgan.config.toml import config_from, value_of
from p2pgan.daemon.earlier import check_stopped, set_aside
from p2pgan.daemon.local import local_of, node_settings
from p2pgan.data.images.cache import remembered
from p2pgan.errors import P2PGanError, RecordError
from p2pgan.overlay.graph import Overlay
from p2pgan.overlay.group_file import (
    changes,
    code_of,
    edition_text,
    history_of,
    is_group,
    listed_in,
)
from p2pgan.record.parts import is_there
from p2pgan.record.rundir import RunDirectory, earlier_name, earlier_runs
from p2pgan.stored.groups import edition_in, is_unmarked_first, names_start
from p2pgan.text.escaping import shell_word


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
    def of(cls, config: RunConfig, node: str, out: Path | None) -> "EditionAtSite | None":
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

"""One run in lockstep, from its configuration to its run directory, and its snapshots.

A snapshot is an uncompressed ZIP archive, written and read piece by piece: `head`, and
`RANK/NUMBER` for the pieces of every process (`p2pgan.gan.serialisation`).
"""

import hashlib
import itertools
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, nullcontext
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, Literal
from zipfile import ZIP_STORED, BadZipFile, ZipFile, ZipInfo

import msgspec
import numpy as np

from p2pgan.config.run import RunConfig
from p2pgan.config.scorers import titles_of
from p2pgan.config.toml import RUN_TABLE
from p2pgan.errors import CheckpointError, ConfigError, RankLostError
from p2pgan.files import is_file, made_whole, remove_parts, with_room, write_atomic
from p2pgan.gan.serialisation import current_piece
from p2pgan.mixing.algorithms import SystemName
from p2pgan.plan import extending
from p2pgan.plan.components import Clock
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.prepare import prepare_all
from p2pgan.plan.promise import recorded
from p2pgan.plan.reading import has_secrets
from p2pgan.plan.start import begin, first_record, versions
from p2pgan.plan.validation import check_own_draw
from p2pgan.protocol.stopping import SAVING_SHARE, Chore
from p2pgan.record.rundir import RunDirectory, to_json
from p2pgan.record.schema import Problem, RunOutcome
from p2pgan.record.writer import exclusive, rewind
from p2pgan.results.scoring_step import keep_before_divergence
from p2pgan.results.summary import Outcome, summary
from p2pgan.seeds import EVERYONE, stream
from p2pgan.sim.lockstep.gossip import Lockstep, check_size
from p2pgan.sim.lockstep.md_gan import JointLockstep, MdGanLockstep
from p2pgan.sim.lockstep.simulation import Simulation
from p2pgan.sim.output import Finished, open_log
from p2pgan.sim.parallel.ranks import Alone, RankNodes, Ranks
from p2pgan.stored.splits import other_cause, resumes_with_any_split
from p2pgan.system.signals import Interrupt, terminable
from p2pgan.text.notes import Say, unheard
from p2pgan.text.wording import count_text


class StateHead(msgspec.Struct, frozen=True, kw_only=True):
    """The metadata in a simulation's saved state, used to validate it and to resume from it.

    It says which log records and sample images existed when the state was saved.
    """

    format: Literal[1] = 1
    ranks: int
    data: str
    """`data_digest` of the run."""
    records: int
    """Number of records in the log."""
    wall_s: float
    samples: list[str]
    """The result of `sample_files` at the time of the snapshot."""


def data_digest(plan: LoadedPlan) -> str:
    """Returns a digest of the training images, the shards and the overlay."""
    digest = hashlib.sha256(repr(plan.overlay.neighbor_indices()).encode())
    data = plan.dataset
    for array in (*plan.shards.values(), data.images, data.labels):
        digest.update(np.ascontiguousarray(array).data)
    return digest.hexdigest()


def sample_files(directory: RunDirectory) -> list[str]:
    """Returns the paths of the sample images saved so far, relative to the run directory."""
    paths = directory.path.glob("nodes/*/samples/[0-9]*.png")
    return sorted(path.relative_to(directory.path).as_posix() for path in paths)


def write(directory: RunDirectory, head: StateHead, pieces: Iterable[tuple[str, bytes]]) -> None:
    """Atomically writes the file that a simulation resumes from: metadata and named byte strings.

    Raises:
        CheckpointError: if the file cannot be written.
    """
    with made_whole(directory.state, CheckpointError) as part, ZipFile(part, "w") as archive:
        for name, data in itertools.chain([("head", msgspec.json.encode(head))], pieces):
            archive.writestr(ZipInfo(name), data)


@contextmanager
def opened(
    directory: RunDirectory, plan: LoadedPlan, rank: int, ranks: int
) -> Iterator[tuple[StateHead, Iterator[bytes]]]:
    """Opens a simulation's saved state; yields its metadata and one process's byte strings.

    `rank` is the number of that process, and `ranks` the number of processes.

    Raises:
        CheckpointError: if the state is missing, damaged or from another run. Decoding errors
            inside the `with` block are converted too.
    """
    at = str(directory.state)
    way_out = "to start a new run from the saved networks, use `--from CHECKPOINT`"
    if not is_file(directory.state):
        raise CheckpointError(
            message="cannot resume: the run has no saved state to continue from",
            at=at,
            hint=way_out,
        )
    try:
        with ZipFile(directory.state) as archive:
            if any(entry.compress_type != ZIP_STORED for entry in archive.infolist()):
                raise BadZipFile("compressed entries")
            head = msgspec.json.decode(archive.read("head"), type=StateHead)
            if head.ranks != ranks:
                message = f"cannot resume with {ranks} process(es): the run used {head.ranks}"
                raise CheckpointError(message=message, at=at, hint="start as many as the run used")
            is_same = head.data == data_digest(plan)
            if not (is_same or resumes_with_any_split(directory, plan.config)):
                message = (
                    "cannot resume: the images, their split among nodes or the overlay changed"
                    + other_cause(directory)
                )
                raise CheckpointError(message=message, at=at, hint=way_out)
            pieces = (archive.read(f"{rank}/{number}") for number in itertools.count())
            yield head, (current_piece(piece, plan.model) for piece in pieces)
    except (
        BadZipFile,
        OSError,
        EOFError,
        LookupError,
        ValueError,
        TypeError,
        RuntimeError,
        msgspec.DecodeError,
    ) as error:
        raise CheckpointError(
            message=f"cannot resume: the saved state is unreadable ({error})", at=at, hint=way_out
        ) from None


# Counts the steps of DP-SGD that a simulation has taken on private images, over all its starts.
#
# A run resumes from a state that may be older than its last scores, samples and networks. It takes
# the steps since then again, with new secret noise, so they spend ε once more.

_NAME: Final = "private-steps.json"


def book_next_round(simulation: Simulation) -> None:
    """Records the next round's steps before they run. Raises `CheckpointError` if that fails."""
    plan = simulation.plan
    if has_secrets(plan.config) and not plan.price.is_once:
        steps = min(simulation.iterations + plan.exchange_every, simulation.length.iterations)
        content = msgspec.json.encode(simulation.repeated + steps)
        write_atomic(simulation.directory.path / _NAME, content, CheckpointError)


def repeated_steps(simulation: Simulation) -> int:
    """Returns how many of the booked steps a restored simulation has lost.

    Raises:
        CheckpointError: if their record cannot be read.
    """
    path = simulation.directory.path / _NAME
    if not is_file(path):
        return 0
    try:
        return max(0, msgspec.json.decode(path.read_bytes(), type=int) - simulation.iterations)
    except (OSError, msgspec.DecodeError) as error:
        raise CheckpointError(
            message=f"cannot read the record of the spent privacy budget: {error}",
            at=str(path),
            hint="restore the file from a backup",
        ) from None


def _split(plan: LoadedPlan, *arguments: Any) -> Simulation:
    if plan.model.kind.is_joint:
        return JointLockstep(plan, *arguments)
    return MdGanLockstep(plan, *arguments)


ENGINES: Final[Mapping[SystemName, Callable[..., Simulation]]] = {
    "peers": Lockstep,
    "federated": Lockstep,
    "split": _split,
}


def simulate(
    config: RunConfig | LoadedPlan,
    data_dir: Path,
    out: Path | RunDirectory | None,
    on_round: Callable[[Simulation], None],
    on_interrupt: Callable[[], None] = lambda: None,
    ranks: Ranks | None = None,
) -> Finished:
    """Runs a synchronous simulation of `config`, and saves the networks even after an interrupt.

    The first interrupt (Ctrl-C) waits for the end of the round; a second one does not. A run with
    only its last measurement or saving left counts as complete. If the simulation has several
    processes, each calls this with the same settings. An interrupt of one stops all, and a second
    interrupt ends that process without saving.

    Args:
        out: the path of the run directory; `None` creates one under `runs/`. Pass a `RunDirectory`
            to resume the run in it.
        on_round: called after every round; may raise `KeyboardInterrupt` to end the run.
        on_interrupt: called when an interrupt has to wait for the end of the round.
        ranks: the processes that share the simulation; `None` if this is the only one.
    Raises:
        P2PGanError: the same error in every process, unless it is a `RankLostError`.
    """
    ranks = ranks or Ranks(Alone())
    run = _Run(ranks, time.monotonic(), on_round, Interrupt(on_interrupt))
    try:
        with nullcontext() if ranks.is_alone else terminable(ranks.link.rank):
            return run(config, data_dir, out)
    except RankLostError as lost:
        at = f"{lost.at}, {run.progress()}"
        hint = "; ".join(filter(None, (run.saved(), lost.hint)))
        raise lost.changed(at=at, hint=hint) from None


@dataclass
class _Run:
    """The part of a run that one rank (process) executes."""

    ranks: Ranks
    start_s: float
    on_round: Callable[[Simulation], None]
    interrupt: Interrupt
    simulation: Simulation | None = None
    is_agreed: bool = False
    """Whether all ranks have agreed on an interrupt at the end of the same round."""
    data_digest: str = ""
    earlier_records: int = 0
    """Records in the log before the run resumed."""
    began_s: float = field(default_factory=time.monotonic)
    saves: Chore | None = None
    """When the timed checkpoints are due."""

    def __call__(
        self, config: RunConfig | LoadedPlan, data_dir: Path, out: Path | RunDirectory | None
    ) -> Finished:
        ranks = self.ranks
        plan, rank = ranks.everywhere(lambda: self._prepare(config, data_dir))
        if not ranks.is_alone:
            ranks.check_same(fingerprint(plan))
        if isinstance(out, RunDirectory):
            directory = out
        else:
            path = ranks.from_first(lambda: str(begin(plan, out, plan.overlay).path))
            directory = RunDirectory(Path(path))
        with ExitStack() as stack:
            ranks.from_first(lambda: stack.enter_context(exclusive(directory.path)) or "")
            simulation = ENGINES[plan.algorithm.system](
                plan, rank, directory, None, time.monotonic, self._after_round
            )
            stack.callback(simulation.close)
            if plan.config.engine.resumable:
                simulation.on_state = self._save_state
            self.simulation, has_new_settings = simulation, True
            if directory is out:
                head = ranks.everywhere(lambda: self._restore(simulation))
                simulation.repeated = ranks.everywhere(lambda: repeated_steps(simulation))
                extending.check_budget(plan, directory, repeated=simulation.repeated)
                has_new_settings = ranks.everywhere(
                    lambda: ranks.is_first and _rewind(simulation, head)
                )
            if ranks.is_first:
                name = directory.read_run_toml()[RUN_TABLE]["name"]
                log = open_log(plan.config, directory, name, self._elapsed_s)
                simulation.records = stack.enter_context(log)
                if has_new_settings:
                    simulation.records.write(first_record(plan))
                book_next_round(simulation)
            with self.interrupt:  # a first interrupt must not break off the saving
                try:
                    interrupted = self._play(simulation)
                finally:
                    simulation.close()
                if simulation.is_diverged and ranks.is_first:
                    keep_before_divergence(plan, directory)
                simulation.save("interrupted" if interrupted else "finished")
                result = self._close(simulation, interrupted)
        is_stop_wanted = interrupted or self.is_agreed or self.interrupt.is_noted
        return Finished(directory, result, is_stop_wanted)

    def _elapsed_s(self) -> float:
        return time.monotonic() - self.start_s

    def _save_state(self, simulation: Simulation) -> None:
        if self.ranks.is_alone:  # other ranks would not send their pieces again
            return with_room(lambda: self._write_state(simulation))
        return self._write_state(simulation)

    def _write_state(self, simulation: Simulation) -> None:
        pieces = simulation.rank.collect_bytes(simulation.state())
        if simulation.records is None:
            list(pieces)  # sends them to the first process
            return
        self.data_digest = self.data_digest or data_digest(simulation.plan)
        head = StateHead(
            ranks=self.ranks.link.count,
            data=self.data_digest,
            records=self.earlier_records + simulation.records.mark(),
            wall_s=self._elapsed_s(),
            samples=sample_files(simulation.directory),
        )
        write(simulation.directory, head, pieces)

    def _restore(self, simulation: Simulation) -> StateHead:
        """Checks the saved state of a run to resume, loads it, and returns its metadata.

        It does not change the run directory.
        """
        plan, directory, link = simulation.plan, simulation.directory, self.ranks.link
        engine = directory.read_run_toml().get("engine", {})
        saves_by_time = engine.get("resumable") and engine.get("checkpoint_s")
        saved = (directory.state, directory.summary, *map(directory.checkpoint, plan.nodes))
        if saves_by_time and not any(is_file(path) for path in saved):
            # The run ended before its first checkpoint, so it starts over.
            return StateHead(ranks=link.count, data="", records=0, wall_s=0, samples=[])
        with opened(directory, plan, link.rank, link.count) as (head, pieces):
            simulation.restore(pieces)
        is_longer = plan.config.iterations > extending.stored_config(directory).iterations
        if simulation.patience.is_over and is_longer:
            raise ConfigError(
                message=f"cannot extend a run that stopped after {simulation.patience.waited} "
                f"evaluations without improvement (the limit is {simulation.patience.limit})",
                at="score.patience",
                hint="raise `score.patience`, or turn it off with `--set score.patience=0`",
            )
        self.start_s -= head.wall_s
        self.earlier_records = head.records
        return head

    def progress(self) -> str:
        """Returns a phrase such as "after 3 rounds", for the error when another process dies."""
        done = self.simulation.round if self.simulation else 0
        return f"after {count_text(done, 'round')}"

    def saved(self) -> str:
        """Says in words which networks are on disk, for the error when a process dies."""
        if self.simulation is None or self.simulation.saved_iterations is None:
            return "nothing was saved yet"
        nodes, iterations = (
            self.simulation.directory.path / "nodes",
            self.simulation.saved_iterations,
        )
        return f"every node's networks after {iterations} iterations or later are in {nodes}"

    def _prepare(
        self, config: RunConfig | LoadedPlan, data_dir: Path
    ) -> tuple[LoadedPlan, RankNodes]:
        plan = prepared(config, data_dir, "lockstep" if self.ranks.is_alone else "torchrun")
        check_size(plan)
        return plan, RankNodes(self.ranks, len(plan.nodes))

    def _play(self, simulation: Simulation) -> bool:
        """Runs all rounds; returns whether an interrupt cut them short."""
        try:
            simulation.run()
        except KeyboardInterrupt:
            if not self.ranks.is_alone and not self.is_agreed:
                raise  # the other ranks cannot be notified in the middle of a round
            if simulation._unite() or simulation.scored_round != simulation.round:
                simulation.score()
            return not (self.is_agreed and _is_whole(simulation))
        return False

    def _after_round(self, simulation: Simulation) -> None:
        wanted = False
        try:
            self.on_round(simulation)
            self.interrupt.check()
        except KeyboardInterrupt:
            wanted = True
        self.is_agreed = self.ranks.agree(wanted)
        if self.is_agreed:
            simulation.offer_state()
            raise KeyboardInterrupt
        if self.ranks.is_first and not simulation.patience.is_over:
            book_next_round(simulation)
        engine, now_s = simulation.plan.config.engine, time.monotonic()
        self.saves = self.saves or Chore(engine.checkpoint_s, SAVING_SHARE, self.began_s)
        is_due = self.saves.is_due(now_s)
        if engine.resumable and engine.checkpoint_s and self.ranks.agree(is_due):
            simulation.checkpoint()
            self.saves.done(now_s, time.monotonic())

    def _close(self, simulation: Simulation, interrupted: bool) -> dict[str, Any]:
        """Writes the run's summary file, and returns the summary in every process."""
        outcome = Outcome(
            rounds=simulation.round,
            iterations=simulation.iterations,
            node_iterations=simulation.iterations * simulation.plan.round_nodes,
            standing=simulation.standing(measured=not interrupted),
            last_step=simulation.last_step,
            messages=simulation.messages,
            bytes_total=simulation.bytes_total,
            wall_s=self._elapsed_s(),
            busy_s=simulation.busy_s,
            interrupted=interrupted,
            costs=simulation.costs,
            epsilon=simulation.epsilon,
            kinds=simulation.kinds,
            planned=simulation.length.iterations,
            problems=[
                *(Problem(code="ended_early", text=text) for text in _early_ends(simulation)),
                *(Problem(code="apart", nodes=[node]) for node in simulation._apart),
            ],
        )

        def write() -> str:
            if simulation.records is not None:  # the verdict is read from the log
                simulation.records.flush()
            result = summary(simulation.directory, simulation.plan, outcome)
            simulation._record(msgspec.convert(result["outcome"], RunOutcome))
            if simulation.records is not None:
                simulation.records.flush()
            simulation.directory.write_summary(result)
            return to_json(result)

        result: dict[str, Any] = msgspec.json.decode(self.ranks.from_first(write))
        return result


def _early_ends(simulation: Simulation) -> Iterator[str]:
    """Yields the reason why a simulation has ended before its last round, if it has."""
    if simulation.is_diverged:
        iterations = count_text(simulation.iterations, "iteration")
        yield f"stopped after {iterations}, because no generator is finite"
    if simulation.patience.is_over and simulation.round < simulation.length.rounds:
        waited = count_text(simulation.patience.waited, "score")
        title = titles_of(simulation.plan.scorer_name)["fid"]
        yield f"ended early: {waited} without a lower mean {title}"


def _rewind(simulation: Simulation, head: StateHead) -> bool:
    """Removes the log records and files written after the state being resumed was saved.

    `head` is that state's metadata. Returns whether the settings must be logged again, because they
    have changed or the log starts over.
    """
    directory = simulation.directory
    if head.records:
        rewind(directory.events, head.records)
    if not head.records:
        for path in [*directory.path.glob("events*.jsonl*")]:
            path.unlink()
    directory.summary.unlink(missing_ok=True)
    remove_parts(directory.path)
    for name in {*sample_files(directory)} - {*head.samples}:
        (directory.path / name).unlink()
    recorded(simulation.plan, None, directory)
    keys = (*extending.KEYS, "score.patience", "engine.checkpoint_every", "engine.checkpoint_s")
    return extending.store(simulation.plan.config, directory, keys) or not head.records


def prepared(
    config: RunConfig | LoadedPlan, data_dir: Path, clock: Clock = "lockstep", say: Say = unheard
) -> LoadedPlan:
    """Loads the data and builds the overlay and model for a synchronous simulation of `config`.

    A plan is returned as it is.

    Raises:
        P2PGanError: if the configuration cannot be simulated in synchronous rounds.
    """
    if isinstance(config, LoadedPlan):
        return config
    plan = prepare_all(config, data_dir, say, clock)
    _check_draw(plan)
    check_own_draw(plan)
    return plan


def fingerprint(plan: LoadedPlan) -> str:
    """Hashes the settings, overlay, data and library versions, which all processes must share."""
    config, overlay = plan.config, plan.overlay
    common = msgspec.structs.replace(
        config,
        overlay="",  # may be a local path; the edges count
        engine=msgspec.structs.replace(config.engine, threads=None, block_nodes=None),
    )
    parts = (common, overlay.nodes, data_digest(plan), versions())
    return hashlib.blake2b(msgspec.json.encode(parts, enc_hook=str), digest_size=16).hexdigest()


def _is_whole(simulation: Simulation) -> bool:
    """Returns whether all rounds are done and no final measurement, vote or averaging follows."""
    plan = simulation.plan
    more = plan.config.score.final_samples or plan.config.final != "none"
    return simulation.round == simulation.length.rounds and not more


def _check_draw(plan: LoadedPlan) -> None:
    """Chooses receivers once as a test, to reject an unsuitable overlay before writing files."""
    if plan.algorithm.reads("exchange.draw") or plan.config.final != "none":
        draw = plan.algorithm.draw(plan.config.exchange, lockstep=True)
        rng = stream(plan.config.seed, EVERYONE, "draws")
        draw(plan.overlay.neighbor_indices(), rng)

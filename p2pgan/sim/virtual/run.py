"""One run in virtual time, from its configuration to its run directory."""

import math
import time
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Final

import msgspec
import torch
from torch import Tensor

from p2pgan.config.run import RunConfig
from p2pgan.config.virtual import KEY as SCENARIO
from p2pgan.config.virtual import changes
from p2pgan.errors import ConfigError
from p2pgan.files import natural
from p2pgan.gan.checkpoint import Checkpoint, load
from p2pgan.gan.cohort import Trainees
from p2pgan.mixing.averaging import distances_from_mean
from p2pgan.node.machine_inputs import neighbors_of, timing_of
from p2pgan.node.results import Simulated, sum_up
from p2pgan.node.roles import whole_overlay
from p2pgan.node.saving import write_checkpoint
from p2pgan.node.work.scoring import recognition_of
from p2pgan.overlay.graph import Overlay
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.plan import Plan
from p2pgan.plan.prepare import prepare_all
from p2pgan.plan.scoring import spread_out
from p2pgan.plan.start import attacks, begin, first_record
from p2pgan.plan.validation import check_own_draw
from p2pgan.protocol import instructions as do
from p2pgan.record import schema
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.scores import mean_fid
from p2pgan.record.writer import RecordWriter, exclusive
from p2pgan.results.gaps import sites_compared, warn_of
from p2pgan.results.scoring_step import keep_best, record_of
from p2pgan.results.summary import consensus_record
from p2pgan.seeds import EVERYONE, stream
from p2pgan.sim.output import Finished, open_log, save_node_samples, with_relative_path
from p2pgan.sim.parallel.workers import WorkerPool, trainees
from p2pgan.sim.virtual.checks.checkers import Checkers, invariants_of
from p2pgan.sim.virtual.checks.invariant import EventHash
from p2pgan.sim.virtual.checks.nodes import has_views
from p2pgan.sim.virtual.connected import FEW_NODES
from p2pgan.sim.virtual.faults import Outage, outages, planned_outages
from p2pgan.sim.virtual.hardware import Disk, iterations_s, speeds
from p2pgan.sim.virtual.links import HELD_ROUNDS, Links
from p2pgan.sim.virtual.roles import CohortNodes
from p2pgan.sim.virtual.standin import StandIn, StandInCohort, rare_collections, stand_in
from p2pgan.sim.virtual.worker import TrainingQueue, one_by_one, together
from p2pgan.sim.virtual.world import MachineStep, Observers, Physics, Watch, World
from p2pgan.system.signals import Interrupt
from p2pgan.text.escaping import shell_word
from p2pgan.text.notes import Say, note, unheard
from p2pgan.types import COORDINATOR, NETS, Net

LOOKS_PER_RUN: Final = 10
"""The number of scorings during a run, unless `virtual.score_every_s` is set."""

PROGRESS_EVERY_S: Final = 0.2
"""Real seconds between two reports of progress."""


@dataclass(frozen=True, kw_only=True)
class Progress:
    """The progress of a run, as passed to `on_progress`."""

    virtual_s: float
    horizon_s: float
    """The virtual time at which the run is expected to end."""
    living: int
    nodes: int
    iterations: int
    """The iterations finished, summed over all nodes."""
    events: int
    fid: float | None
    """The mean FID of the latest scoring, if there was one."""
    scores: tuple[schema.Scores, ...] = ()
    """Scores that are new since the last report."""
    share: float = 0.0
    """The fraction of the run that is done."""
    directory: RunDirectory | None = None


def simulate(
    config: RunConfig | Plan,
    data_dir: Path,
    out: Path | None,
    on_progress: Callable[[Progress], None] = lambda progress: None,
    on_interrupt: Callable[[], None] = lambda: None,
    name: str | None = None,
) -> Finished:
    """Runs `config` as a discrete-event simulation. On Ctrl-C, all nodes save and stop.

    Args:
        out: the run directory; `None`: a new one under `runs/`.
        on_progress: called a few times a second.
        on_interrupt: called when an interrupt has to wait.
        name: the run's name; `None` uses the name of its directory.
    Raises:
        P2PGanError: for bad settings or files, and for a violated invariant.
    """
    return run_to_end(new_run(config, data_dir, out, name), on_progress, on_interrupt)


def new_run(
    config: RunConfig | Plan, data_dir: Path, out: Path | None, name: str | None
) -> VirtualRun:
    """Makes the run directory, and a simulation in which no node has started yet."""
    start_s = time.monotonic()
    plan = prepared(config, data_dir)
    overlay = whole_overlay(plan)
    physics = physics_of(plan, overlay)
    named = {} if name is None else {"name": name}
    directory = begin(plan, out, overlay, clock="virtual", **named)
    return VirtualRun(
        plan=plan,
        overlay=overlay,
        physics=physics,
        directory=directory,
        name=name or directory.path.name,
        replay=f"p2pgan simulate --replay {shell_word(directory.path)}",
        start_s=start_s,
    )


def run_to_end(
    run: VirtualRun, on_progress: Callable[[Progress], None], on_interrupt: Callable[[], None]
) -> Finished:
    """Plays a new run, and writes its log and its summary."""
    plan, directory = run.plan, run.directory
    records = run.records = open_log(
        plan.config, directory, run.name, lambda: run.world.timeline.now
    )
    try:
        with (
            exclusive(directory.path),
            records,
            Interrupt(on_interrupt) as interrupt,
            rare_collections(plan),
        ):
            records.write(first_record(plan, "virtual"))
            is_interrupted = run.play(interrupt, on_progress)
            records.flush()
            summary = sum_up(
                plan,
                directory,
                wall_s=time.monotonic() - run.start_s,
                interrupted=is_interrupted,
                simulated=Simulated(run.busy_s, run.survivors),
            )
            records.write(msgspec.convert(summary["outcome"], schema.RunOutcome))
    finally:
        run.close()
    summary["virtual"] = run.told()
    directory.write_summary(summary)
    return Finished(directory=directory, summary=summary)


def prepared(
    config: RunConfig | Plan, data_dir: Path, say: Say = unheard, given: Collection[str] = ()
) -> Plan:
    """Prepares `config` for a discrete-event simulation.

    A plan is returned as it is. `virtual.preset` leaves the keys in `given` as they are.

    Raises:
        P2PGanError: if it cannot run in virtual time.
    """
    if isinstance(config, Plan):
        return config
    plan: Plan
    if config.virtual.train != "networks":
        plan = stand_in(config, given)
    else:
        plan = prepare_all(config, data_dir, say, "virtual", given)
        check_own_draw(plan)
    if config.minutes and 0 < config.virtual.duration_s <= plan.limit_s:
        raise ConfigError(
            expected=f"more than `minutes` ({plan.limit_s:g} s)",
            got=f"`{config.virtual.duration_s:g}`",
            at="virtual.duration_s",
            hint="it would stop the nodes before their last step; set it to 0",
        )
    length_s = plan.limit_s if config.minutes else config.virtual.duration_s
    if config.virtual.calm_s and config.virtual.calm_s >= length_s:
        key = "minutes" if config.minutes else "virtual.duration_s"
        raise ConfigError(
            expected=f"less than `{key}` ({length_s:g} s)",
            got=f"`{config.virtual.calm_s:g}`",
            at="virtual.calm_s",
            hint="shorten this fault-free period at the end of the run, or lengthen the run",
        )
    return plan


def physics_of(plan: Plan, overlay: Overlay) -> Physics:
    """Builds a run's simulated environment: machine speeds, network links and planned faults.

    `overlay` must include the coordinator, if there is one.

    Raises:
        ConfigError, OverlayError: for a bad scenario, file of speeds or sessions, or edge.
    """
    config, seed, names = plan.config.virtual, plan.config.seed, overlay.nodes
    round_s = plan.exchange_every * config.iteration_s
    machines = speeds(config, names, stream(seed, EVERYONE, "machines"), overlay)
    each_s = iterations_s(config, machines)
    random = outages(config, names, horizon_s(plan, each_s), each_s, seed)
    beside = plan.system.coordinator_beside() if config.scenario else None
    planned = planned_outages(config.scenario, overlay, beside)
    faults = sorted([*random, *planned], key=lambda outage: outage.from_s)
    links = Links(config, overlay, seed=seed, round_s=round_s)
    is_calm_start = links.are_ideal and all(one.from_s > 0 and one.kind != "late" for one in faults)
    return Physics(
        links=links,
        outages=faults,
        iteration_s=each_s,
        chunk_bytes=plan.config.daemon.chunk_bytes,
        rng=stream(seed, EVERYONE, "network"),
        forgets=has_views(plan),
        starts_connected=is_calm_start and _has_idle_handshakes(plan),
    )


def _has_idle_handshakes(plan: Plan) -> bool:
    """Returns whether the overlay is large and complete, and its handshakes start nothing else."""
    nodes, has_members = len(plan.nodes), timing_of(plan.config.membership, "off") is not None
    if nodes <= FEW_NODES or plan.system.hubs or has_members or plan.sums_bytes:
        return False
    return all(len(neighbors_of(plan, plan.overlay, node)) == nodes - 1 for node in plan.nodes)


def horizon_s(plan: Plan, iteration_s: Mapping[str, float]) -> float:
    """Returns the simulated time at which a run is expected to end.

    Without a limit of time, it is the time that the slowest node needs for all iterations, given
    each node's seconds per iteration in `iteration_s`.
    """
    if (limit_s := _limit_s(plan)) < math.inf:
        return limit_s
    return plan.config.iterations * max(iteration_s.values())


def _limit_s(plan: Plan) -> float:
    """Returns the earlier of `minutes` and `virtual.duration_s`; infinite if neither is set."""
    return min(plan.limit_s, plan.config.virtual.duration_s or math.inf)


@dataclass(eq=False)
class VirtualRun:
    """A discrete-event simulation of a run: its nodes, invariant checks, scoring and log."""

    plan: Plan
    overlay: Overlay
    """The overlay, including the coordinator if there is one."""
    physics: Physics
    directory: RunDirectory
    name: str
    replay: str
    """The command that replays the run, shown when a check fails."""
    records: RecordWriter | None = None
    start_s: float = field(default_factory=time.monotonic)
    """The wall-clock time at which its preparation began."""
    busy_s: float = 0.0
    """The wall-clock seconds that the run took, without scoring."""
    faults: dict[str, int] = field(default_factory=dict)
    """Outages that have begun, by kind."""

    def __post_init__(self) -> None:
        plan = self.plan
        cohort = self._cohort = self._new_cohort()
        factory = CohortNodes(
            plan, cohort, self.directory, self.name, starts_connected=self.physics.starts_connected
        )
        # Under a time limit, a coordinator may cut a worker's round at any moment.
        is_uncertain = plan.algorithm.has_coordinator and plan.config.minutes
        self._trainings = TrainingQueue(
            one_by_one if cohort is None else together(cohort),
            -math.inf if is_uncertain else _limit_s(plan),
            block_nodes=plan.config.engine.block_nodes,
        )
        self.world = World(
            {node: neighbors_of(plan, self.overlay, node) for node in self.overlay.nodes},
            factory,
            self.physics,
            self._trainings,
            Disk(self._store),
            Observers(
                record=self._record,
                watch=self._watch,
                injected=self._injected,
                failed=self._failed,
            ),
        )
        self.trace = EventHash()
        self.watchers: list[Watch] = [self.trace.add]
        """Called in this order with every step of every state machine."""
        self.checkers = self._checked(cohort) if plan.config.virtual.check else None
        if self.checkers is not None:
            self.checkers.attach(self.world)
            self.watchers.append(self.checkers.watch)
        self._fid: float | None = None
        self._scores: dict[str, schema.Scores] = {}
        self._latest: dict[str, schema.Scores] = {}
        self._is_scored = False
        """Whether `_scores` are complete, and wait for the next report."""
        self._made: dict[str, int] = {}
        """The iterations that each node has finished."""
        self._looked_s = 0.0

    def _new_cohort(self) -> Trainees | None:
        """Returns the batched trainer that the nodes share; `None` for MD-GAN's workers."""
        plan = self.plan
        if isinstance(plan, StandIn):
            return StandInCohort(plan)
        assert isinstance(plan, LoadedPlan)
        return None if plan.algorithm.is_split else trainees(plan, plan.nodes)

    def _checked(self, cohort: Trainees | None) -> Checkers | None:
        """Builds the invariant checks of a gossip run; `None` if the run has a coordinator."""
        if cohort is None or self.plan.system.hubs:
            return None
        return Checkers(
            self.plan,
            replay=self.replay,
            calm_s=self._calm_from_s(),
            followed=spread_out(list(self.plan.nodes), self.plan.config.virtual.check_nodes),
            invariants=invariants_of(self.plan, cohort, self.directory),
        )

    def _calm_from_s(self) -> float:
        """Returns the time from which links are fault-free and no delayed message is left."""
        plan, config = self.plan, self.plan.config.virtual
        faults = (config.loss, config.duplication, config.reordering, config.corruption)
        if not (any(faults) or config.delay_rounds):
            return 0.0
        if not config.calm_s:
            return math.inf
        round_s = plan.exchange_every * config.iteration_s
        late_s = (config.delay_rounds + HELD_ROUNDS) * round_s
        return self.horizon_s - config.calm_s + late_s

    # -- running -----------------------------------------------------------------------------------

    @property
    def horizon_s(self) -> float:
        """When the run is expected to end."""
        return horizon_s(self.plan, self.physics.iteration_s)

    def schedule(self) -> None:
        """Schedules the periodic scoring, the time at which link faults stop, and the run's end."""
        config, timeline = self.plan.config.virtual, self.world.timeline
        self._plan_look()
        if config.calm_s:
            timeline.at(self.horizon_s - config.calm_s, self.physics.links.be_calm)
        if config.duration_s:
            timeline.at(config.duration_s, self.world.stop)

    def play(self, interrupt: Interrupt, on_progress: Callable[[Progress], None]) -> bool:
        """Runs to the end. Returns whether an interrupt cut the run short.

        Raises:
            CheckFailed: if an invariant is violated.
        """
        begun_s = shown_s = time.monotonic()
        for node in sorted(self.plan.attackers):
            self._write(attacks(self.plan.config), node)
        self.schedule()
        is_interrupted = False
        while not self.world.is_over and self.world.step():
            if interrupt.is_noted and not is_interrupted:
                is_interrupted = True
                self.world.stop()
            if self._is_scored or time.monotonic() - shown_s > PROGRESS_EVERY_S:
                shown_s = time.monotonic()
                on_progress(self.progress())
                if self._is_scored:
                    self._scores, self._is_scored = {}, False
        if self.checkers is not None:
            self.checkers.finish()
        if not is_interrupted:
            self._note_unplayed()
        self._look_at_end()
        if self._scores:  # nodes that ended early count too
            self._scores = {n: self._latest[n] for n in self.survivors if n in self._latest}
        self._is_scored = True
        on_progress(replace(self.progress(), share=1.0, living=len(self.survivors)))
        self.busy_s = time.monotonic() - begun_s - self._looked_s
        return is_interrupted

    def _note_unplayed(self) -> None:
        """Says if the run has ended before its scenario. Links and faults decide when it ends."""
        config = self.plan.config.virtual
        end_s = min(self.world.timeline.now, config.duration_s or math.inf)
        if late := [change.text for change in changes(config.scenario) if change.at_s > end_s]:
            later = " and all later entries" if late[1:] else ""
            note(
                f"run `{self.name}` ended after {end_s:.3g} s of virtual time, without `{late[0]}`"
                f"{later} (hint: give earlier times, or raise `virtual.iteration_s`)",
                SCENARIO,
            )

    def progress(self) -> Progress:
        world = self.world
        return Progress(
            virtual_s=world.timeline.now,
            horizon_s=self.horizon_s,
            living=sum(not world.is_suspended(node) for node in world.living),
            nodes=len(self.overlay.nodes),
            iterations=self._trainings.trained,
            events=self.trace.events,
            fid=self._fid,
            scores=tuple(self._scores.values()) if self._is_scored else (),
            share=self._share(),
            directory=self.directory,
        )

    def _share(self) -> float:
        """Returns the finished fraction of the run.

        It counts the coordinator's iterations or the mean over the nodes, or the virtual time if
        that is further along.
        """
        config, iterations = self.plan.config, self._made
        done = iterations.get(COORDINATOR, sum(iterations.values()) / len(self.plan.nodes))
        by_time = self.world.timeline.now / _limit_s(self.plan)
        return min(1.0, max(done / config.iterations, by_time))

    def close(self) -> None:
        """Ends the worker processes, if any."""
        if isinstance(self._cohort, WorkerPool):
            self._cohort.close()

    @property
    def survivors(self) -> list[str]:
        """The nodes that have shut down cleanly."""
        return [node for node, member in self.world.members.items() if member.ended is not None]

    def told(self) -> dict[str, Any]:
        """Returns simulation statistics, such as faults and lost messages, for the summary."""
        world = self.world
        return {
            "duration_s": world.timeline.now,
            "events": world.events,
            "batched_calls": self._trainings.calls,
            "trainings": self._trainings.trainings,
            "messages_lost": world.network.messages_lost,
            "faults": dict(sorted(self.faults.items())),
            "survivors": len(self.survivors),
            "trace": self.trace.digest(),
        }

    # -- scoring -----------------------------------------------------------------------------------

    def _plan_look(self) -> None:
        """Schedules the next scoring of the nodes' generators, unless a coordinator scores its own.

        Lost messages can prolong a run without bound. So once the run is past its expected end, the
        default interval doubles each time.
        """
        now, every_s = self.world.timeline.now, self.plan.config.virtual.score_every_s
        if every_s is None:
            every_s = self.horizon_s / LOOKS_PER_RUN
            if now + every_s > self.horizon_s * (1 + 1e-9):  # allow for rounding
                every_s = max(now, every_s)
        if every_s and not self.plan.system.hubs:
            self.world.timeline.look(every_s, self._look_again)

    def _look_again(self) -> None:
        self.look()
        self._plan_look()

    def look(self) -> None:
        """Logs the scores of some nodes' generators, and how far all nodes' weights are apart."""
        begun_s = time.monotonic()
        networks_of = self._honest_networks()
        scored = self._with_running_means(networks_of)
        fids = []
        for node in spread_out(list(networks_of), self.plan.config.virtual.score_nodes):
            fids.append(self._score(node, scored[node]))
            self._recognise(node, networks_of[node])
        self._fid = mean_fid(fids)
        self._is_scored = True
        self._save_samples(scored)
        self._write_consensus(networks_of)
        if self.records is not None:
            self.records.flush()  # for live readers
        self._looked_s += time.monotonic() - begun_s

    def _look_at_end(self) -> None:
        """Scores the checkpoints of nodes that stopped early, and logs how far nodes disagree."""
        begun_s, plan = time.monotonic(), self.plan
        has_hub = bool(plan.system.hubs)
        networks_of = {} if has_hub else self._honest_networks()
        if self.records is not None:
            for node in filter(self._is_cut_short, self.survivors):
                saved = load(self.directory.checkpoint(node), plan.model)
                self._score(node, {**saved.vectors, "G": saved.generator})
                self._save_samples({node: {"G": saved.generator}})
                if not has_hub:
                    networks_of[node] = dict(saved.vectors)
                    self._recognise(node, saved.vectors)
        self._write_consensus(
            {node: networks_of[node] for node in plan.nodes if node in networks_of}
        )
        self._looked_s += time.monotonic() - begun_s

    def _is_cut_short(self, node: str) -> bool:
        """Returns whether a node stopped early and saved a generator that should be scored."""
        plan, ended = self.plan, self.world.members[node].ended
        counts = plan.system.is_owner(node) and node not in plan.attackers
        is_early = ended is not None and ended.reason != "finished"
        return counts and is_early and self.directory.checkpoint(node).is_file()

    def _score(self, node: str, vectors: Mapping[Net, Tensor]) -> float | None:
        """Logs the scores of a node's networks and returns their FID."""
        machine, state = self.world.members[node].machine, self.world.members[node].position
        totals = machine.totals() if machine is not None else ()
        shared = self.plan.everybody((len(one.nodes), one.data) for one in totals)
        epsilon = self.plan.epsilon(state.iterations, None if node == COORDINATOR else node)
        networks = Checkpoint(
            vectors=vectors,
            run=self.name,
            node=node,
            iterations=state.iterations,
            local=self.plan.local_state(node),
        )
        body = record_of(self.plan, networks, shared, epsilon)
        keep_best(self.plan, self.directory.checkpoint(node), networks, body, has_tests=True)
        self._write(msgspec.structs.replace(body, round=state.round), node, state.clock)
        if compared := sites_compared(self.plan, vectors["G"], state.iterations):
            self._write(compared, node, state.clock)
        return body.fid

    def _recognise(self, node: str, vectors: Mapping[Net, Tensor]) -> None:
        state = self.world.members[node].position
        recognition = recognition_of(self.plan, vectors, node, state.iterations)
        if recognition is not None:
            self._write(recognition, node, state.clock)

    def _save_samples(self, networks_of: Mapping[str, Mapping[Net, Tensor]]) -> None:
        if isinstance(self.plan, StandIn):  # stand-ins have no images
            return
        for node, vectors in networks_of.items():
            state = self.world.members[node].position
            saved = save_node_samples(
                self.plan, self.directory, node, vectors["G"], state.iterations
            )
            if saved is not None:
                self._write(saved, node, state.clock)

    def _honest_networks(self) -> dict[str, dict[Net, Tensor]]:
        """Returns the current weights by node, leaving out attackers and crashed or unstarted
        nodes."""
        members = {node: self.world.members[node] for node in self.plan.honest}
        networks = {node: member.vectors(self.plan) for node, member in members.items()}
        return {node: vectors for node, vectors in networks.items() if vectors}

    def _with_running_means(
        self, networks_of: dict[str, dict[Net, Tensor]]
    ) -> dict[str, dict[Net, Tensor]]:
        """Returns `networks_of` with each generator replaced by its EMA, if `train.ema` is on."""
        config, cohort = self.plan.config, self._cohort
        if cohort is None or not config.train.ema:
            return networks_of
        before = self._trainings.means_before
        return {
            node: {**networks_of[node], "G": before.get(row, cohort.scored[row].detach()).cpu()}
            for row, node in enumerate(self.plan.nodes)
            if node in networks_of
        }

    def _write_consensus(self, networks_of: Mapping[str, Mapping[Net, Tensor]]) -> None:
        if not networks_of:
            return
        distances = {
            net: distances_from_mean(
                torch.stack([vectors[net] for vectors in networks_of.values()])
            )
            for net in NETS
        }
        rounds = max(self.world.members[node].position.round for node in networks_of)
        self._write(consensus_record(tuple(networks_of), distances, rounds))

    # -- writing -----------------------------------------------------------------------------------

    def _store(self, path: Path, data: bytes) -> None:
        if isinstance(self.plan, StandIn):  # not worth an fsync
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(data)
        else:
            write_checkpoint(path, data)

    def _record(self, node: str, record: do.Record) -> None:
        if self.records is not None:
            self._write(with_relative_path(record.body, self.directory), node, record.clock)

    def _watch(self, step: MachineStep) -> None:
        for watch in self.watchers:
            watch(step)

    def _failed(self, step: MachineStep, error: Exception) -> None:
        if self.checkers is not None:
            self.checkers.failed(step, error)

    def _injected(self, outage: Outage, what: str) -> None:
        if self.checkers is not None:
            self.checkers.injected(outage, what)
        if what != "ends":
            self.faults[outage.kind] = self.faults.get(outage.kind, 0) + 1
        nodes, fault = sorted(outage.nodes, key=natural), outage.kind
        if fault == "partition":
            sizes = f"{len(nodes)} of {len(self.overlay.nodes)} nodes on one side"
            self._write(schema.FaultInjected(fault=fault, nodes=nodes, detail=f"{what}: {sizes}"))
        elif fault == "cut":
            self._write(schema.FaultInjected(fault=fault, peer=nodes[1], detail=what), nodes[0])
        else:
            detail = f"{what}: speed {outage.speed:g}" if fault == "speed" else what
            for node in nodes:
                self._write(schema.FaultInjected(fault=fault, detail=detail), node)

    def _write(self, body: schema.Body, node: str = EVERYONE, clock: int = 0) -> None:
        if self.records is None:
            return
        self.records.write(body, node=node, clock=clock)
        if isinstance(body, schema.RoundFinished):
            self._made[node] = body.iterations
        elif isinstance(body, schema.SitesCompared):
            warn_of(body, self.directory)
        elif isinstance(body, schema.Scores):
            if node not in self.plan.attackers:
                self._scores[node] = self._latest[node] = body
            if node == COORDINATOR:
                self._is_scored = True
                self.records.flush()

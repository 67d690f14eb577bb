"""Modules of earlier releases under the names that programs import them by.

`import p2pgan.runs` gives a module whose names are those of `p2pgan.run.summary`, with a warning
that says so. A module that still exists answers to the names that have left it. Nothing in the
package itself uses an old name, and the type checker knows none.
"""

import importlib
import sys
import warnings
from collections.abc import Callable, Sequence
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from types import ModuleType
from typing import Any, Final, cast

PACKAGE: Final = "p2pgan"

MOVED: Final = {
    "checks": "run.checks",
    "cli.doctor": "cli.machine",
    "cli.grid_progress": "library.grid_progress",
    "cli.lines": "cli.terminal",
    "cli.members": "cli.dashboard",
    "cli.node": "cli.start",
    "cli.paths": "cli.options",
    "codec": "config.exchange",
    "comparisons": "comparison.results",
    "compression.sender": "compression.codec",
    "config": "config.run config.training config.exchange config.coordinator config.toml",
    "daemon.auth": "daemon.network.auth",
    "daemon.children": "daemon.up.children",
    "daemon.conversation": "daemon.network.conversation",
    "daemon.descriptors": "daemon.network.sockets",
    "daemon.exposure": "daemon.network.keys",
    "daemon.family": "daemon.up.family",
    "daemon.forks": "daemon.up.forks",
    "daemon.intake": "daemon.network.intake",
    "daemon.keys": "daemon.network.keys",
    "daemon.librarian": "daemon.remote_logs",
    "daemon.node": "daemon.loop",
    "daemon.notify": "daemon.watchers",
    "daemon.ports": "daemon.up.supervisor",
    "daemon.process": "daemon.directory",
    "daemon.restarts": "daemon.up.restarts",
    "daemon.resuming": "daemon.up.supervisor",
    "daemon.sockets": "daemon.network.sockets",
    "daemon.supervisor": "daemon.up.supervisor",
    "daemon.tcp": "daemon.network.sockets",
    "daemon.transport": "daemon.network.transport daemon.network.dialer",
    "daemons": "config.daemon",
    "dashboard.guard": "dashboard.server",
    "dashboard.moment": "dashboard.moment",
    "dashboard.node": "dashboard.nodes",
    "dashboard.places": "dashboard.watched",
    "dashboard.player": "dashboard.watched",
    "dashboard.serving": "dashboard.server",
    "dashboard.standing": "inspect.standing",
    "data.poison": "data.partition",
    "data.sheet": "data.picture",
    "data.verify": "data.download",
    "design": "run.plan",
    "distributions": "config.distributions",
    "experiment": "run.experiment run.batches run.prepare",
    "gan.accountant": "gan.privacy",
    "gan.adam": "gan.players",
    "gan.blocks": "gan.blocks",
    "gan.dpsgd": "gan.privacy",
    "gan.manifold": "gan.scoring.quality",
    "gan.memory": "gan.checkpoint",
    "gan.merits": "gan.scoring.glance",
    "gan.nearest": "gan.scoring.quality",
    "gan.plan": "gan.machine",
    "gan.precision": "gan.machine",
    "gan.quality": "gan.scoring.quality",
    "gan.random_features": "gan.scoring.scorer",
    "gan.recognition": "gan.scoring.glance",
    "gan.reminding": "gan.judges",
    "gan.sampling": "gan.latents",
    "gan.scorer": "gan.scoring.scorer",
    "gan.scores": "gan.scoring.scores",
    "gan.split": "gan.md_gan",
    "gan.staleness": "gan.players",
    "gate": "config.exchange",
    "grid": "comparison.grid",
    "inspect.clock": "inspect.text",
    "inspect.comparison": "comparison.read",
    "inspect.comparison_costs": "comparison.costs",
    "inspect.comparison_curves": "comparison.curves",
    "inspect.comparison_frontier": "comparison.pictures",
    "inspect.comparison_panels": "comparison.panels",
    "inspect.comparison_pictures": "comparison.pictures",
    "inspect.comparison_tables": "comparison.tables",
    "inspect.drawing.axis": "inspect.drawing.svg",
    "inspect.drawing.bars": "inspect.drawing.charts",
    "inspect.drawing.chart": "inspect.drawing.charts",
    "inspect.drawing.heatmap": "inspect.drawing.charts",
    "inspect.drawing.levels": "inspect.drawing.svg",
    "inspect.drawing.sheet": "inspect.drawing.charts",
    "inspect.lineage": "inspect.remix",
    "inspect.mixing_text": "inspect.mixing",
    "inspect.report.curves": "inspect.report.figures",
    "inspect.report.lanes": "inspect.report.figures",
    "inspect.report.samples": "inspect.report.collected",
    "inspect.report.settings": "inspect.report.page",
    "inspect.report.tiles": "inspect.report.page",
    "inspect.report.who": "inspect.report.figures",
    "inspect.spread": "inspect.mixing",
    "judges": "config.training",
    "logs": "config.daemon",
    "mixing.agreement": "mixing.last_step",
    "mixing.askings": "mixing.draws",
    "mixing.federated": "mixing.fl_gan",
    "mixing.fixed_point": "mixing.secure_keys",
    "mixing.masking": "mixing.secure_sum",
    "mixing.merging": "mixing.weights",
    "mixing.movement": "mixing.drift",
    "mixing.moves": "mixing.md_gan",
    "mixing.norms": "mixing.norms",
    "mixing.rehearsal": "mixing.last_step",
    "mixing.sealing": "mixing.secure_keys",
    "mixing.sharing": "mixing.secure_keys",
    "mixing.tours": "mixing.draws",
    "mixing.tracking": "mixing.drift",
    "node.around": "node.members",
    "node.connection": "node.sending",
    "node.federated_work": "node.work.fl_gan",
    "node.flow": "node.sending",
    "node.frames": "node.tape",
    "node.host": "node.host",
    "node.incoming": "node.receiving",
    "node.inspection": "node.receiving",
    "node.kept": "node.saving",
    "node.ledger": "node.saving",
    "node.masked_work": "node.work.fl_gan",
    "node.outbox": "node.sending",
    "node.outgoing": "node.sending",
    "node.roles": "node.roles",
    "node.samples": "node.saving",
    "node.seat": "node.saving",
    "node.speaking": "node.attacker",
    "node.split_work": "node.work.md_gan",
    "node.tallies": "node.sending",
    "node.work": "node.work.gossip",
    "node.writing": "node.receiving",
    "overlay.spec": "overlay.generate",
    "overlay.stress": "overlay.layout",
    "parties": "run.md_gan",
    "payloads": "run.md_gan",
    "predictions": "run.predictions",
    "privacy": "config.training",
    "private_data": "run.private_data",
    "protocol.alarms": "protocol.timers",
    "protocol.attachment": "protocol.links.attachment",
    "protocol.charter": "protocol.links.charter",
    "protocol.chunks": "protocol.frames protocol.vectors.gate",
    "protocol.coordinator": "protocol.coordinator.coordinator",
    "protocol.core": "protocol.settings",
    "protocol.deadline": "protocol.timers",
    "protocol.decisions": "protocol.vectors.receipts",
    "protocol.doubts": "protocol.vectors.repeats",
    "protocol.exchanges": "protocol.vectors.exchanges",
    "protocol.federated_coordinator": "protocol.coordinator.fl_gan",
    "protocol.federated_worker": "protocol.coordinator.fl_gan",
    "protocol.gifts": "protocol.gossip.gifts",
    "protocol.greetings": "protocol.links.neighborhood",
    "protocol.keeping": "protocol.saves",
    "protocol.last_step": "protocol.gossip.last_step",
    "protocol.links": "protocol.links.links",
    "protocol.machines": "protocol.build",
    "protocol.masked_coordinator": "protocol.coordinator.fl_gan_masked",
    "protocol.masked_worker": "protocol.coordinator.fl_gan_masked",
    "protocol.mass": "protocol.gossip.push_sum",
    "protocol.membership.health": "protocol.membership.probes",
    "protocol.membership.settings": "protocol.settings",
    "protocol.membership.suspicion": "protocol.membership.table",
    "protocol.membership.timing": "protocol.settings",
    "protocol.membership.voice": "protocol.membership.table",
    "protocol.moments": "protocol.hooks",
    "protocol.neighborhood": "protocol.links.neighborhood",
    "protocol.pairing": "protocol.gossip.pairs",
    "protocol.peer": "protocol.gossip.peer",
    "protocol.placement": "protocol.coordinator.md_gan",
    "protocol.roles": "protocol.coordinator.settings protocol.timers",
    "protocol.split_coordinator": "protocol.coordinator.md_gan",
    "protocol.split_worker": "protocol.coordinator.md_gan_worker",
    "protocol.swapping": "protocol.gossip.swaps",
    "protocol.trading": "protocol.gossip.trades",
    "protocol.traffic": "protocol.statistics",
    "protocol.views": "protocol.settings",
    "protocol.windows": "protocol.vectors.receipts",
    "protocol.wire": "protocol.frames",
    "protocol.worker": "protocol.coordinator.worker",
    "ranges": "config.values",
    "recipes": "comparison.recipes",
    "record.behind": "record.writer",
    "record.comparison": "comparison.directory",
    "record.logfile": "record.writer",
    "replays": "config.training",
    "robust": "config.robust",
    "runs": "run.summary run.saved",
    "samples": "config.training",
    "sim.askings": "sim.lockstep.exchange_log",
    "sim.compare": "comparison.play",
    "sim.crew": "sim.parallel.workers",
    "sim.election": "sim.lockstep.last_step",
    "sim.exchange_log": "sim.lockstep.exchange_log",
    "sim.federation": "sim.lockstep.fl_gan",
    "sim.lockstep": "sim.lockstep.gossip",
    "sim.one_by_one": "sim.lockstep.hostile",
    "sim.panels": "sim.lockstep.md_gan",
    "sim.processes": "sim.parallel.ranks",
    "sim.ranks": "sim.parallel.ranks",
    "sim.shares": "sim.parallel.shares",
    "sim.simulation": "sim.lockstep.simulation",
    "sim.split": "sim.lockstep.md_gan",
    "sim.telling": "sim.parallel.shares",
    "sim.virtual.checkers": "sim.virtual.checks.checkers",
    "sim.virtual.connections": "sim.virtual.links",
    "sim.virtual.disk": "sim.virtual.machines",
    "sim.virtual.hardware": "sim.virtual.machines",
    "sim.virtual.invariants.ground": "sim.virtual.checks.ground",
    "sim.virtual.invariants.mass": "sim.virtual.checks.sums",
    "sim.virtual.invariants.members": "sim.virtual.checks.members",
    "sim.virtual.invariants.memory": "sim.virtual.checks.nodes",
    "sim.virtual.invariants.mixtures": "sim.virtual.checks.sums",
    "sim.virtual.invariants.saved": "sim.virtual.checks.nodes",
    "sim.virtual.invariants.swaps": "sim.virtual.checks.nodes",
    "sim.virtual.invariants.vectors": "sim.virtual.checks.vectors",
    "sim.virtual.invariants.views": "sim.virtual.checks.members",
    "sim.virtual.invariants.waiting": "sim.virtual.checks.nodes",
    "sim.virtual.invariants.weather": "sim.virtual.checks.ground",
    "sim.virtual.network": "sim.virtual.network",
    "sim.virtual.outages": "sim.virtual.faults",
    "sim.virtual.presets": "sim.virtual.faults",
    "sim.virtual.run": "sim.virtual.run",
    "sim.virtual.story": "sim.virtual.checks.story",
    "sim.virtual.tables": "sim.virtual.machines",
    "sim.virtual.worker": "sim.virtual.worker",
    "sim.virtual.world": "sim.virtual.world",
    "swaps": "config.exchange",
    "threats": "config.robust",
    "virtual": "config.virtual",
}
"""Old modules, and the new ones that have their names, separated by spaces."""

RENAMED: Final = {
    "dashboard.moment.Moment": "Frame",
    "design.Design": "RunPlan",
    "gan.blocks.Judged": "Logits",
    "gan.random_features.FEATURES": "RANDOM_FEATURES",
    "mixing.norms.Part": "Segment",
    "mixing.tours.T": "Neighbor",
    "node.around.Company": "KnownMembers",
    "node.host.Network": "Wire",
    "node.roles.Part": "NodeParts",
    "node.roles.Told": "MachineInputs",
    "node.seat.Seat": "NodePlace",
    "node.tallies.Frames": "CountedFrames",
    "node.work.Part": "MixedArrival",
    "protocol.moments.Moments": "Hooks",
    "protocol.swapping.Network": "Travelling",
    "runs.Together": "Ensemble",
    "samples.IMAGES_MAX": "SAMPLED_MAX",
    "sim.crew.Crew": "WorkerPool",
    "sim.panels.Part": "PanelBlock",
    "sim.shares.Part": "PartialSums",
    "sim.telling.Telling": "LossyExchange",
    "sim.virtual.network.Network": "SimulatedWire",
    "sim.virtual.run.Stage": "VirtualRun",
    "sim.virtual.worker.Together": "TrainingQueue",
    "sim.virtual.world.Moment": "MachineStep",
}
"""Old names, each behind its old module, and what they are called now."""

FOLDERS: Final = {name.rpartition(".")[0] for name in MOVED}


def names_of(module: str) -> Callable[[str], Any]:
    """The `__getattr__` of the module with this full name."""
    old = module.removeprefix(f"{PACKAGE}.")

    def find(name: str) -> Any:
        if not name.startswith("__"):
            wanted = RENAMED.get(f"{old}.{name}", name)
            if wanted in (own := vars(sys.modules[module])):
                return own[wanted]
            for place in MOVED[old].split():
                names = vars(importlib.import_module(f"{PACKAGE}.{place}"))
                if wanted in names:
                    return names[wanted]
        raise AttributeError(f"module `{module}` has no attribute `{name}`", name=name, obj=old)

    return find


class WithOldNames(SourceFileLoader):
    """Loads a module that names have left."""

    def exec_module(self, module: ModuleType) -> None:
        super().exec_module(module)
        vars(module).setdefault("__getattr__", names_of(module.__name__))


class OldModules:
    """Finds the modules of `MOVED`, and stands in for those that are gone."""

    def find_spec(
        self, fullname: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        old = fullname.removeprefix(f"{PACKAGE}.")
        if fullname == old or not (old in MOVED or old in FOLDERS):
            return None
        spec = PathFinder.find_spec(fullname, path)
        if spec is None or spec.origin is None:
            # `importlib.abc.Loader` as a base would cost every command 15 ms.
            return ModuleSpec(fullname, cast(Any, self), is_package=old in FOLDERS)
        if old in MOVED and isinstance(spec.loader, SourceFileLoader):
            spec.loader = WithOldNames(fullname, spec.origin)
        return spec

    def create_module(self, spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        name = module.__name__
        places = MOVED.get(name.removeprefix(f"{PACKAGE}."), "").split()
        if not places:  # a folder of old modules
            return
        told = " and ".join(f"{PACKAGE}.{place}" for place in places)
        warnings.warn(f"`{name}` is in `{told}` now", DeprecationWarning, stacklevel=2)
        module.__getattr__ = names_of(name)  # type: ignore[method-assign]


def install() -> None:
    """Lets programs import old modules; once is enough."""
    if not any(isinstance(finder, OldModules) for finder in sys.meta_path):
        sys.meta_path.insert(0, OldModules())

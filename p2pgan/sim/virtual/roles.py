"""Assembles the nodes of virtual time as daemons do, and decides what a restart resumes from."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Final

from p2pgan.gan.checkpoint import Checkpoint, encode
from p2pgan.gan.cohort import Trainees
from p2pgan.gan.model import Model
from p2pgan.node.machine_inputs import KnownMembers, Views, timing_of
from p2pgan.node.roles import assemble, whole_overlay
from p2pgan.node.saving import NodePlace, Resumption, SealedState, positions
from p2pgan.node.work.gossip import CohortRow, CohortWork
from p2pgan.plan.plan import Plan
from p2pgan.protocol.settings import NodeSettings, PeerSettings
from p2pgan.record.rundir import RunDirectory
from p2pgan.seeds import stream
from p2pgan.sim.virtual.connected import first_routes
from p2pgan.sim.virtual.world import SimulatedRole, Write

PORTS: Final = 65_535


def addresses_of(nodes: Iterable[str]) -> dict[str, str]:
    """Returns a made-up TCP address for each node, so that messages have realistic sizes."""
    return {
        node: f"tcp://10.0.0.{1 + number // PORTS}:{1 + number % PORTS}"
        for number, node in enumerate(nodes)
    }


class CohortNodes:
    """Builds the simulated nodes of a run. Those that train whole GANs are rows of one `cohort`.

    The cohort outlives a node's crash. So a restart resets the node's weights, random generators
    and optimizers to its checkpoint, or to their initial state if it has none. A worker always
    begins anew.
    """

    def __init__(
        self,
        plan: Plan,
        cohort: Trainees | None,
        directory: RunDirectory,
        run: str,
        *,
        starts_connected: bool = False,
    ) -> None:
        self._first_routes = first_routes(plan.nodes) if starts_connected else None
        self._plan, self._directory, self._run = plan, directory, run
        self._overlay = whole_overlay(plan)
        self._rows = {node: CohortRow(cohort, at) for at, node in enumerate(plan.nodes) if cohort}
        self._members = None if plan.system.hubs else _known_members(plan)
        self._initial: dict[str, Resumption] = {}

    def role(self, node: str, boot: str, write: Write) -> SimulatedRole:
        plan, path = self._plan, self._directory.checkpoint(node)
        initial, saved = self._initial.get(node), None
        if plan.system.is_owner(node) and (initial or node not in self._rows):
            saved = Resumption.newest(path, plan.model)
        place = _Place(
            node=node,
            run=self._run,
            checkpoint=path,
            boot=boot,
            resumption=saved or initial,
            random=stream(plan.config.seed, node, "masks").bytes,  # repeatable, and no secret
            write_soon=write,
            has_copies=node in self._rows,
        )
        simulated = partial(_simulated, self._first_routes if initial is None else None)
        row = self._rows.get(node)
        parts = assemble(plan, self._overlay, place, self._members, simulated, row=row)
        role = SimulatedRole.of(replace(parts, restored=saved))
        if initial is None and isinstance(role.work, CohortWork):
            state = role.seal(b"") or SealedState(machine=b"", draws=positions([])).encode()
            self._initial[node] = Resumption.of(path, role.work.checkpoint(state))
        return role


@dataclass(frozen=True, kw_only=True)
class _Place(NodePlace):
    """A place on a simulated disk, which encodes only the checkpoints that it must write."""

    write_soon: Write
    has_copies: bool
    """Whether the node's checkpoints keep their values while it trains on."""

    def save(self, checkpoint: Checkpoint, model: Model) -> Path:
        content = partial(encode, checkpoint, model)
        self.write_soon(self.checkpoint, content if self.has_copies else content())
        return self.checkpoint


def _known_members(plan: Plan) -> KnownMembers | None:
    """Returns the initial member list that all peers share; `None` if failure detection is off."""
    config = plan.config.membership
    if timing_of(config, "off") is None:
        return None
    base = plan.overlay.with_addresses(addresses_of(plan.nodes))
    return KnownMembers(base=base, views=Views(base, mend=config.mend))


def _simulated(routes: Mapping[str, bytes] | None, settings: NodeSettings) -> NodeSettings:
    """Turns off a node's own scoring, which the simulator does for it, and timed checkpoints."""
    if not isinstance(settings, PeerSettings):
        return settings
    return replace(
        settings,
        is_scored=lambda round_: False,
        timed_scores=0,
        checkpoint_s=0.0,
        first_routes=routes,
    )

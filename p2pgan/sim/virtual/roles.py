"""Assembles the nodes of virtual time as daemons do, and decides what a restart resumes from."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

from p2pgan.gan.cohort import Trainees
from p2pgan.node.machine_inputs import KnownMembers, Views, timing_of
from p2pgan.node.roles import assemble
from p2pgan.node.saving import NodePlace, Resumption
from p2pgan.node.work.gossip import CohortWork, Row
from p2pgan.overlay.graph import Overlay
from p2pgan.plan.plan import Plan
from p2pgan.protocol.settings import NodeSettings, PeerSettings
from p2pgan.record.rundir import RunDirectory
from p2pgan.seeds import stream
from p2pgan.sim.virtual.connected import first_routes
from p2pgan.sim.virtual.world import Role
from p2pgan.types import COORDINATOR

Write = Callable[[Path, bytes], None]

PORTS: Final = 65_535


def addresses_of(nodes: Iterable[str]) -> dict[str, str]:
    """Returns a made-up TCP address for each node, so that messages have realistic sizes."""
    return {
        node: f"tcp://10.0.0.{1 + number // PORTS}:{1 + number % PORTS}"
        for number, node in enumerate(nodes)
    }


class CohortNodes:
    """Builds the simulated nodes of a gossip run, whose networks are all in one batched trainer.

    That trainer (`cohort`) outlives a node's crash. So a restart resets the node's weights, random
    generators and optimizers to its checkpoint, or to their initial state if it has none.
    """

    def __init__(
        self,
        plan: Plan,
        cohort: Trainees,
        directory: RunDirectory,
        run: str,
        *,
        starts_connected: bool = False,
    ) -> None:
        self._first_routes = first_routes(plan.nodes) if starts_connected else None
        self._plan, self._directory, self._run = plan, directory, run
        self._rows = {node: Row(cohort, index) for index, node in enumerate(plan.nodes)}
        self._members = _known_members(plan)
        self._initial: dict[str, Resumption] = {}

    def role(self, node: str, boot: str, write: Write) -> Role:
        plan, path = self._plan, self._directory.checkpoint(node)
        initial = self._initial.get(node)
        saved = None if initial is None else Resumption.newest(path, plan.model)
        place = NodePlace(
            node=node,
            run=self._run,
            checkpoint=path,
            boot=boot,
            resumption=saved or initial,
            random=stream(plan.config.seed, node, "masks").bytes,  # repeatable, and no secret
            write=write,
        )
        simulated = partial(_simulated, self._first_routes if initial is None else None)
        parts = assemble(plan, plan.overlay, place, self._members, simulated, row=self._rows[node])
        role = Role.of(replace(parts, restored=saved))
        if initial is None:
            assert isinstance(role.work, CohortWork)
            self._initial[node] = Resumption.of(path, role.work.checkpoint(role.seal(b"")))
        return role


def _known_members(plan: Plan) -> KnownMembers | None:
    """Returns the initial member list that all peers share; `None` if failure detection is off."""
    config = plan.config.membership
    if timing_of(config, "off") is None:
        return None
    base = plan.overlay.with_addresses(addresses_of(plan.nodes))
    return KnownMembers(base=base, views=Views(base, mend=config.mend))


def _simulated(routes: Mapping[str, bytes] | None, settings: NodeSettings) -> NodeSettings:
    """Turns off a node's own scoring, which the simulator does for it, and timed checkpoints."""
    assert isinstance(settings, PeerSettings)
    return replace(
        settings,
        is_scored=lambda round_: False,
        timed_scores=0,
        checkpoint_s=0.0,
        first_routes=routes,
    )


class CoordinatedNodes:
    """Builds a simulated coordinator and its workers, each of which holds its own networks.

    A worker that restarts begins anew; the coordinator resumes from its checkpoint.
    """

    def __init__(self, plan: Plan, overlay: Overlay, directory: RunDirectory, run: str) -> None:
        self._plan, self._overlay = plan, overlay
        self._directory, self._run = directory, run

    def role(self, node: str, boot: str, write: Write) -> Role:
        path = self._directory.checkpoint(node)
        resumes = node == COORDINATOR and path.is_file()
        saved = Resumption.read(path, self._plan.model) if resumes else None
        place = NodePlace(
            node=node, run=self._run, checkpoint=path, boot=boot, resumption=saved, write=write
        )
        return Role.of(assemble(self._plan, self._overlay, place))

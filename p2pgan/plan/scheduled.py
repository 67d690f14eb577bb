"""Gossip whose partners and mixing weights an overlay's schedule prescribes."""

from collections.abc import Sequence
from dataclasses import replace

import msgspec
from torch import Tensor

from p2pgan.config.run import RunConfig
from p2pgan.errors import ConfigError
from p2pgan.mixing import own
from p2pgan.mixing.algorithms import Algorithm
from p2pgan.mixing.own_calls import OwnCode
from p2pgan.overlay.graph import Overlay
from p2pgan.overlay.schedules import Schedule, schedule_of
from p2pgan.plan import compatibility
from p2pgan.plan.compatibility import of_schedule
from p2pgan.plan.components import Choices


class ScheduledGossip:
    """Gossip in which the overlay's schedule fixes each round's partners and mixing weights."""

    def __init__(self, schedule: Schedule, overlay: Overlay) -> None:
        self._schedule, self._nodes, self._graph = schedule, overlay.nodes, overlay.graph
        self._place = {node: index for index, node in enumerate(overlay.nodes)}

    def draw(self, at: own.Exchange) -> list[str]:
        """Returns the ids of the peers that the node `at.node` sends to in round `at.round`.

        They are the scheduled ones. In addition, a neighbor that the schedule does not know, such
        as a node that joined late, is included with probability 1 / number of neighbors.
        """
        due = self._schedule.at(at.round).get(self._place.get(at.node, -1), ())
        new = [peer for peer in at.neighbors if not self._graph.has_edge(at.node, peer)]
        drawn = (peer for peer in new if at.rng.random() * len(at.neighbors) < 1)
        return [*(self._nodes[index] for index in due), *drawn]

    def mix(self, at: own.Exchange, own_P: Tensor, arrivals: Sequence[own.Arrival]) -> Tensor:
        """Returns the weighted average of a node's parameters (`own_P`) and the received ones.

        Each received network gets the mixing weight that the schedule gives for the round in which
        it was sent. If these sum to more than 1, because rounds overlap, they are rescaled to 1.
        """
        shares = [self._share(at.node, arrival) for arrival in arrivals]
        mixed_P, total = own_P.clone(), max(1.0, sum(shares))
        for share, arrival in zip(shares, arrivals, strict=True):
            mixed_P.add_(arrival.vector - own_P, alpha=share / total)
        return mixed_P

    def _share(self, node: str, arrival: own.Arrival) -> float:
        shares = self._schedule.at(arrival.round).get(self._place.get(arrival.sender, -1), {})
        return shares.get(self._place.get(node, -1), arrival.weight)


def with_schedule(
    config: RunConfig, chosen: Algorithm, overlay: Overlay
) -> tuple[RunConfig, Algorithm]:
    """Adapts the settings and algorithm to an overlay that prescribes each round's partners.

    Both are returned unchanged if the overlay has no such schedule or the run does not use it.

    Raises:
        ConfigError, OverlayError: if the settings conflict with the schedule, or it is missing or
            invalid.
    """
    draw = config.exchange.draw
    if draw not in ("auto", "schedule") or not chosen.reads("overlay"):
        return config, chosen
    schedule = schedule_of(overlay, config.seed)
    if schedule is None:
        if draw == "schedule":
            expected = "an overlay with a schedule of partners, such as `one-peer-exponential`"
            raise ConfigError(expected=expected, got=f"`{overlay.name}`", at="exchange.draw")
        return config, chosen
    exchange = msgspec.structs.replace(config.exchange, draw="schedule")
    config = msgspec.structs.replace(config, exchange=exchange)
    run = Choices(config, chosen)
    compatibility.refuse(of_schedule(run, has_shares=schedule.has_shares), run)
    gossip = ScheduledGossip(schedule, overlay)
    code = own.Algorithm(gossip.draw, gossip.mix if schedule.has_shares else None)
    return config, replace(chosen, own=OwnCode(code, f"the schedule of `{overlay.name}`"))
